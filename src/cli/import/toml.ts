import { CONFIG_KEY } from '../../kube/objects.ts';
import { DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { toToml } from '../render/render-config.ts';
import { printable } from '../render/text.ts';
import type { Tables } from './types.ts';

/** Renders imported tables as TOML. Input strings are quoted, or kept on one line in comments, so they cannot inject keys. */
export function renderTables(title: string, { local, virtual, pool, bgp }: Tables): string {
  const { peer = [], advertise = [], ...session } = bgp ?? {};
  const blocks = [
    [`# From ${title}. Run "lbctl check" to see its effect on this host.`],
    ...tableOf('[local]', local),
    ...tableOf('[virtual]', virtual),
    ...pool.flatMap((table) => tableOf('[[pool]]', table)),
    ...tableOf('[bgp]', bgp && session),
    ...peer.flatMap((table) => tableOf('[[bgp.peer]]', table)),
    ...advertise.flatMap((table) => tableOf('[[bgp.advertise]]', table)),
  ];
  return blocks.map((lines) => `${lines.join('\n')}\n`).join('\n');
}

/** Renders imported tables as a ConfigMap. It cannot refer to password files, so `[bgp]` with passwords goes in a comment instead. */
export function renderConfigMap(title: string, tables: Tables): string {
  const { bgp, ...others } = tables;
  const isForHosts = bgp?.peer.some((peer) => peer.password_file !== undefined) === true;
  const text = renderTables(title, isForHosts ? others : tables);
  const [namespace, name] = DEFAULT_CONFIG_MAP.split('/');
  const forHosts = isForHosts ? renderTables(title, { pool: [], bgp }) : '';
  return [
    '# Check this with "lbctl config check -f FILE", then apply it to all hosts with "kubectl apply -f FILE".',
    ...(isForHosts
      ? ['# BGP passwords are files on the hosts, so put this in /etc/lbd.d/bgp.toml on each host:']
      : []),
    ...indented(forHosts, '#   '),
    'apiVersion: v1',
    'kind: ConfigMap',
    'metadata:',
    `  namespace: ${namespace}`,
    `  name: ${name}`,
    'data:',
    `  ${CONFIG_KEY}: |`,
    ...indented(text, '    '),
    '',
  ].join('\n');
}

function indented(text: string, start: string): readonly string[] {
  return text === ''
    ? []
    : text
        .trimEnd()
        .split('\n')
        .map((line) => `${start}${line}`.trimEnd());
}

type Table = Readonly<Record<string, unknown>> & { readonly origin?: string };

/** Renders one table, followed by its nested tables. Renders nothing for a table without keys. */
function tableOf(header: string, table: Table | undefined): readonly (readonly string[])[] {
  const { origin, ...values } = table ?? {};
  const set = Object.entries(values).filter(([, value]) => value !== undefined);
  const [inner, own] = [
    set.filter(([, value]) => isTable(value)),
    set.filter(([, value]) => !isTable(value)),
  ];
  if (set.length === 0) return [];
  const name = header.replaceAll(/[[\]]/g, '');
  return [
    [
      ...(origin === undefined ? [] : [`# ${printable(origin)}`]),
      header,
      ...own.map(([key, value]) => assignment(key, value as TomlValue)),
      ...inner.flatMap(([key, value]) => tableOf(`[${name}.${key}]`, value as Table).flat()),
    ],
  ];
}

type TomlValue = Parameters<typeof toToml>[0];

/** Arrays that exceed this line width get one line per element. */
const WIDEST_ARRAY = 110;

function isTable(value: unknown): value is Table {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function assignment(key: string, value: TomlValue): string {
  const start = `${/^[\w-]+$/.test(key) ? key : toToml(key)} = `;
  const line = `${start}${toToml(value)}`;
  if (typeof value !== 'object' || line.length <= WIDEST_ARRAY) return line;
  return `${start}[\n${value.map((element) => `  ${toToml(element)},\n`).join('')}]`;
}
