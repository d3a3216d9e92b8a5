import { CONFIG_KEY } from '../../kube/objects.ts';
import { DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { toToml } from '../render/render-config.ts';
import { printable } from '../render/text.ts';
import type { Tables } from './types.ts';
import { isMapping } from './warnings.ts';

/** Renders imported tables as TOML. Input strings are quoted, or kept on one line in comments, so they cannot inject keys. */
export function renderTables(title: string, { local, virtual, pool, bgp }: Tables): string {
  const { peer = [], advertise = [], ...bgpKeys } = bgp ?? {};
  const blocks = [
    [`# From ${title}. Run "lbctl check" to see its effect on this host.`],
    ...renderTable('[local]', local),
    ...renderTable('[virtual]', virtual),
    ...pool.flatMap((table) => renderTable('[[pool]]', table)),
    ...renderTable('[bgp]', bgp && bgpKeys),
    ...peer.flatMap(({ password_secret: _onlyForHelm, ...table }) => renderTable('[[bgp.peer]]', table)),
    ...advertise.flatMap((table) => renderTable('[[bgp.advertise]]', table)),
  ];
  return blocks.map((lines) => `${lines.join('\n')}\n`).join('\n');
}

/** Renders the imported configuration as a ConfigMap. A ConfigMap cannot name password files, so a `[bgp]` with any is commented out. */
export function renderConfigMap(title: string, tables: Tables): string {
  const { bgp, ...others } = tables;
  const hasPasswords = bgp?.peer.some((peer) => peer.password_file !== undefined) === true;
  const text = renderTables(title, hasPasswords ? others : tables);
  const [namespace, name] = DEFAULT_CONFIG_MAP.split('/');
  const hostFileText = hasPasswords ? renderTables(title, { pool: [], bgp }) : '';
  return [
    '# Check this with "lbctl config check -f FILE", then apply it to all hosts with "kubectl apply -f FILE".',
    ...(hasPasswords
      ? ['# BGP passwords are files on the hosts, so put this in /etc/lbd.d/bgp.toml on each host:']
      : []),
    ...indentLines(hostFileText, '#   '),
    'apiVersion: v1',
    'kind: ConfigMap',
    'metadata:',
    `  namespace: ${namespace}`,
    `  name: ${name}`,
    'data:',
    `  ${CONFIG_KEY}: |`,
    ...indentLines(text, '    '),
    '',
  ].join('\n');
}

function indentLines(text: string, prefix: string): readonly string[] {
  const lines = text === '' ? [] : text.trimEnd().split('\n');
  return lines.map((line) => `${prefix}${line}`.trimEnd());
}

type Table = Readonly<Record<string, unknown>> & { readonly origin?: string };

/** Renders one table, followed by its nested tables. Renders nothing for a table without keys. */
export function renderTable(header: string, table: Table | undefined): readonly (readonly string[])[] {
  // In `[pool.node_interfaces]`, "origin" may be the name of a Node.
  const origin = typeof table?.origin === 'string' ? table.origin : undefined;
  const setEntries = Object.entries(table ?? {}).filter(
    ([key, value]) => value !== undefined && (key !== 'origin' || origin === undefined),
  );
  const nestedTables = setEntries.filter(([, value]) => isMapping(value));
  const ownKeys = setEntries.filter(([, value]) => !isMapping(value));
  if (setEntries.length === 0) return [];
  const name = header.replaceAll(/[[\]]/g, '');
  return [
    [
      ...(origin === undefined ? [] : [`# ${printable(origin)}`]),
      header,
      ...ownKeys.map(([key, value]) => renderAssignment(key, value as TomlValue)),
      ...nestedTables.flatMap(([key, value]) => renderTable(`[${name}.${key}]`, value as Table).flat()),
    ],
  ];
}

type TomlValue = Parameters<typeof toToml>[0];

/** Arrays that exceed this line width get one line per element. */
const MAX_LINE_WIDTH = 110;

function renderAssignment(key: string, value: TomlValue): string {
  const prefix = `${/^[\w-]+$/.test(key) ? key : toToml(key)} = `;
  const line = `${prefix}${toToml(value)}`;
  if (typeof value !== 'object' || line.length <= MAX_LINE_WIDTH) return line;
  return `${prefix}[\n${value.map((element) => `  ${toToml(element)},\n`).join('')}]`;
}
