import { CONFIG_MAP_TABLES } from '../../src/config/config-map.ts';
import { MAX_CONFIG_BYTES, MAX_DROP_INS } from '../../src/config/io/load.ts';
import { MAX_PROBLEMS } from '../../src/config/problem.ts';
import { RELOADABLE_KEYS, RESTART_ONLY_TABLES } from '../../src/daemon/run/fixed-tables.ts';
import { type JsonSchema, type SchemaTable, schemaTables, tomlKey } from './schema-tables.ts';

/** docs/reference/configuration.md: the rules of the file format, then every table and key of the schema. */
export function configurationPage(): string {
  const tables = schemaTables();
  return [introduction(tables), ...tables.map(section)].join('\n');
}

function introduction(tables: readonly SchemaTable[]): string {
  const headers = (names: readonly string[]): string =>
    tables
      .filter(({ path }) => names.includes(path.join('.')))
      .map(({ header }) => `\`${header}\``)
      .join(', ');
  return `# Configuration reference

lbd reads \`/etc/lbd.toml\` ([TOML 1.1](https://toml.io)) and its drop-ins. To give Services a VIP, you only need a \`[[pool]]\` with
\`addresses\`. The installed file, [lbd.toml.example](../../etc/lbd.toml.example), lists every key as a comment. If you have not edited it,
\`lbctl setup\` replaces it with a short one, and the example stays in \`/usr/share/lbd/lbd.toml\`. You can append the manual's snippets to
either file unless they say otherwise: lbd ignores the header of an empty table, so \`[metrics]\` may appear a second time.

## Check and apply a change

\`\`\`sh
lbctl check              # validate the files, and show their effect on this host
lbctl check --services   # also show which Services would keep, get or lose a VIP
lbctl reload             # apply the files, and print the warnings that the change has caused
lbctl config show        # print the running configuration, with the file and line of each value
\`\`\`

Every message names the file, line and key. An **error**, such as an unknown key, rejects the whole configuration, and lbd keeps running
with the previous one. A **warning** marks a setting that is risky or has no effect, but may be meant. It does not block the reload.

Whether a file is valid depends only on its text, so \`lbctl config check\` finds the same errors in CI and on a host. The checks use the
host's name for an error only if \`[host]\` sets it. \`lbctl check\` adds what depends on the host, such as its subnets and secrets.

Changes to these tables take effect only after \`systemctl restart lbd\`. Until then, \`lbctl status\` and \`lbctl config show\` report them:
${headers(RESTART_ONLY_TABLES)}. A reload does apply these of their keys:
${RELOADABLE_KEYS.map((key) => `\`${key}\``).join(', ')}.

## Errors that lbd starts with

Some text is valid, but cannot mean what lbd would do: a BGP rule for a pool that does not exist, or settings in a
drop-in that lbd does not read. The checks, a reload and a new ConfigMap revision refuse it like any error. A start does not, so that VIPs
stay up. \`lbctl status\` then shows [\`config-misread\`](problems.md#config-misread) until you fix it, and:

- Pools that the text may have been meant to restrict are suspended. A new Service waits instead of getting a VIP from such a pool.
- Of these pools, the host advertises only the Services that had a VIP at that start. A new host advertises none.
- The host's last BGP rules without such an error come first for these pools, so a route that was withheld stays withheld.
- A reload still applies gossip keys and changes to other files, but exits with 1.

A pattern for pools that do not exist yet is only a warning. So is a rule for another host's peer, if the rule has \`hosts\` or
\`node_selector\`, or if this host's peers are in another file. A mistake in \`[bgp]\` suspends layer 2 pools only if a rule has \`local\`.
A list of pools to advertise without a final \`withhold\` rule is an error if it leaves out a pool with \`layer2 = false\` or an aggregate.
Otherwise it is a warning, and lbd also advertises the routed VIPs of the other pools.

## Drop-ins

lbd merges the files \`/etc/lbd.d/*.toml\` over \`/etc/lbd.toml\` in the order of their names, so that each team or tool can own a file. The
directory is named after the main file: \`edge.toml\` uses \`edge.d\`.

- Tables merge key by key, and the later file wins.
- Arrays of tables are appended: a \`[[pool]]\` in a drop-in adds a pool. \`pool = []\` removes all earlier pools.
- Other arrays, such as \`interfaces\`, are replaced as a whole.

lbd does not read files with another extension, such as \`10-site.conf\`, or a directory such as \`/etc/lbd.toml.d\`. That is an error
if they contain settings. It is only a warning otherwise, and for a name such as \`*.toml.prev\` or \`*.md\`. lbd silently ignores backups and
disabled files, such as \`*~\`, \`*.bak\`, \`*.disabled\` and \`*.dpkg-old\`.

Messages count tables per file: the first pool of a drop-in is its \`pool[0]\`. The digest in \`lbctl check\` and \`lbctl status\` covers the main
file and all drop-ins, so hosts with the same digest have identical files.

## Shared and per-host settings

Keep the configuration the same on all hosts. \`[host]\` holds the names of one host, and the keys \`hosts\` and \`node_selector\` restrict a
shared table to some hosts.

A [ConfigMap](../config-map.md) can hold ${headers(CONFIG_MAP_TABLES)}, except for keys that name
a file. lbd reads it first, and merges the main file and the drop-ins over it.

## Value formats

- **Durations** are strings in whole seconds, such as \`"30s"\`, \`"1m30s"\` or \`"2h"\`. \`[gossip.timing]\` and \`bfd\` also accept fractions and
  milliseconds, such as \`"1.5s"\` or \`"50ms"\`.
- **Numbers** are whole, without dots, commas or leading zeros. TOML reads \`1.000\` as 1, so that is an error. Write an ASN as one
  number: 65546, not \`1.10\` (asdot).
- **Prefixes** have a length, not a netmask: \`"10.0.0.192/27"\`.
- **Seeds** name one host each. A range is an error.
- **Patterns** use \`*\` for any number of characters and \`?\` for one. They are case-sensitive, and are not regular expressions.
- **Empty filter lists** do not restrict anything: \`hosts = []\` means all hosts, not none.
- **Paths** are absolute. lbd does not expand \`~\` or variables in any value.
- **Files** are in UTF-8, or in UTF-16 with a byte order mark. That also applies to kubeconfigs, keys, passwords and tokens.

[IP pools](../pools.md) has examples for the keys of \`[[pool]]\`, and [Services](../services.md) describes the annotations.

## Limits

A file or ConfigMap can have up to ${MAX_CONFIG_BYTES >> 20} MiB, and there can be up to ${MAX_DROP_INS} drop-ins. lbd reports up to ${MAX_PROBLEMS} problems at a time.
The limits of individual tables and lists are given below.

## Tables
`;
}

function section({ header, schema, keys }: SchemaTable): string {
  const { required = [] } = schema.items ?? schema;
  const rows = keys.map(([key, value]) => {
    // The schema allows a [[pool]] without any key, as the packaged file has.
    const isRequired = required.includes(key) || (header === '[[pool]]' && key === 'addresses');
    const [meaning = '', derived] = (value.description ?? '').split(' Default: ');
    const fallback = isRequired ? 'required' : markdown(derived?.replace(/\.$/, '') ?? 'none');
    const shown = value.default === undefined ? fallback : `\`${JSON.stringify(value.default)}\``;
    return `| \`${tomlKey(key)}\` | ${typeOf(value)} | ${shown} | ${markdown(meaning)} |`;
  });
  const limit = schema.maxItems === undefined ? '' : ` Up to ${schema.maxItems} tables.`;
  return [
    `### \`${header}\``,
    '',
    wrapped(`${markdown(schema.description ?? '')}${limit}`),
    '',
    '| Key | Type | Default | Description |',
    '|---|---|---|---|',
    ...rows,
    '',
  ].join('\n');
}

/** Breaks lines at 140 columns. */
function wrapped(paragraph: string): string {
  return paragraph.replaceAll(/(.{1,140})(?: |$)/g, '$1\n').trimEnd();
}

function typeOf(schema: JsonSchema): string {
  if (schema.anyOf !== undefined) return schema.anyOf.map(typeOf).join(' or ');
  if (schema.const !== undefined) return `\`${JSON.stringify(schema.const)}\``;
  if (schema.type !== 'array') return [schema.type].flat().join(' or ');
  return schema.maxItems === undefined ? 'list' : `list (up to ${schema.maxItems})`;
}

/** What a description quotes, and its tables, wildcards, keys and annotations. */
const LITERAL =
  /\[{1,2}"?[\w.]*"?\]{1,2}|"[^"]+"|(?<= )[*?](?=[ .,])|\blbd\.io\/[\w-]+|\b[a-z]+(?:_[a-z]+)+(?:=\d)?|\bhost\.name\b/g;

/** Descriptions are plain text, because the shipped file, the manual page and editors show them too. */
function markdown(description: string): string {
  return description
    .replaceAll(LITERAL, (text) => `\`${text.replace(/^"((?:lbctl|kubectl) .*)"$/, '$1')}\``)
    .replaceAll(/\bdocs\/([\w/-]+\.md)/g, '[$1](../$1)');
}
