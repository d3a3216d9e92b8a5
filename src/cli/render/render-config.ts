import type { ConfigListing, ConfigValue } from '../../config/types.ts';
import { printableJson } from '../../lib/text/printable.ts';
import type { Paint } from '../../lib/text/table.ts';
import { printable } from './text.ts';

/** `lbctl config show` aligns its `# file:line` comments in a column. Lines longer than this do not widen the column. */
const MAX_ALIGNED_WIDTH = 60;

/** The key for the routed VIPs' interface, which lbd names itself if unset. Its default is commented out, so a copy does not pin it. */
const AUTO_NAMED_KEY = 'virtual.interface';

/** Renders a configuration as TOML, with each value's origin in a comment: `# /etc/lbd.toml:3` or `# default`. */
export function renderConfig(listing: ConfigListing, paint: Paint): string {
  const [main = '', ...dropIns] = listing.files;
  const { configMap } = listing;
  const header = [
    `# ${main} (digest ${listing.digest})`,
    ...dropIns.map((file) => `# with ${file}`),
    ...(configMap === undefined
      ? []
      : [`# merged over ConfigMap ${configMap.name} (revision ${configMap.revision})`]),
  ];
  const blocks = [
    header.map((line) => paint('dim', printable(line))),
    ...groupByTable(listing.values).map((values) => renderTable(values, listing.waiting, paint)),
  ];
  return blocks.map((lines) => `${lines.join('\n')}\n`).join('\n');
}

function groupByTable(values: readonly ConfigValue[]): readonly (readonly ConfigValue[])[] {
  return [...Map.groupBy(values, ({ path }) => path.slice(0, -1).join('.')).values()];
}

function renderTable(
  values: readonly ConfigValue[],
  tablesAwaitingRestart: readonly string[],
  paint: Paint,
): readonly string[] {
  const path = values[0]?.path ?? [];
  const name = String(path[0]);
  const table = path.slice(0, -1);
  const isList = typeof table.at(-1) === 'number';
  const names = table.filter((part) => typeof part === 'string').join('.');
  const header = paint('bold', isList ? `[[${names}]]` : `[${names}]`);
  const note = '# changed: restart lbd to apply it';
  const lines = values.map(assignmentLine);
  const alignedLengths = lines.map((line) => line.length).filter((length) => length <= MAX_ALIGNED_WIDTH);
  const width = Math.max(0, ...alignedLengths);
  return [
    header,
    ...(tablesAwaitingRestart.includes(name) ? [paint('yellow', note)] : []),
    ...values.map((value, index) => {
      const line = lines[index] ?? '';
      if (value.value === undefined) return paint('dim', line);
      return `${line.padEnd(width)}  ${paint('dim', printable(`# ${originText(value)}`))}`;
    }),
  ];
}

function assignmentLine({ path, value, origin }: ConfigValue): string {
  const key = tomlKey(String(path.at(-1)));
  if (value === undefined) return `# ${key} is not set`;
  const isAutoNamed = origin === undefined && path.join('.') === AUTO_NAMED_KEY;
  return `${isAutoNamed ? '# ' : ''}${key} = ${toToml(value)}`;
}

function tomlKey(key: string): string {
  return /^[\w-]+$/.test(key) ? key : tomlString(key);
}

function originText({ origin }: ConfigValue): string {
  if (origin === undefined) return 'default';
  return origin.line === undefined ? origin.file : `${origin.file}:${origin.line}`;
}

export function toToml(value: NonNullable<ConfigValue['value']>): string {
  if (typeof value === 'string') return tomlString(value);
  if (typeof value === 'object') return `[${value.map(tomlString).join(', ')}]`;
  return String(value);
}

/** Quotes a TOML basic string. JSON's escapes are also valid in TOML. */
function tomlString(text: string): string {
  return printableJson(JSON.stringify(text));
}
