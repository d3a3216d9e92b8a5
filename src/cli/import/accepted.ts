import { parseConfig } from '../../config/parse.ts';
import type { ConfigProblem } from '../../config/types.ts';
import type { Prefix } from '../../lib/ip.ts';
import { WITHHOLD_ALL_RULE } from './bgp-rules.ts';
import { withoutDeadEntries, withoutDeadRules } from './dead-entries.ts';
import { disablePool } from './serving.ts';
import { renderTables } from './toml.ts';
import type { Tables } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

/** The most pools that an lbd configuration may have. The limits here copy `config/schema/schema.ts` and `config/io/load.ts`. */
const MAX_POOLS = 1_000;
export const MAX_CONFIG_BYTES = 1 << 20;
const WIDEST_PROJECT_TITLE = 'kube-vip';
/** No real host name resembles this one, so the parser suspects no typo. */
const HOST_NAME = 'lbctl-import';
/** Stands in for the pools of another file, without which the parser does not finish its checks. */
const OTHER_POOL = '[[pool]]\naddresses = ["192.0.2.1"]\n';

/**
 * Validates the imported configuration with lbd's parser. Warns about each TOML table that it rejects, and drops or restricts it. If that
 * is a BGP rule, all routes are withheld.
 */
export function validateTables(
  tables: Tables,
  nodeSubnets: readonly Prefix[],
  warnings: ImportWarnings,
): Tables {
  for (const { origin } of tables.pool.slice(MAX_POOLS))
    warnings.add(origin, '', `left out, because lbd accepts at most ${MAX_POOLS} pools`);
  let validTables: Tables = { ...tables, pool: tables.pool.slice(0, MAX_POOLS) };
  // Drop rejected tables and parse again until none is rejected, because the parser reports only a limited number of errors at a time.
  for (;;) {
    validTables = withoutDeadEntries(validTables);
    const text = renderTables(WIDEST_PROJECT_TITLE, validTables);
    if (Buffer.byteLength(text) > MAX_CONFIG_BYTES) {
      validTables = shrinkTables(validTables, warnings);
      continue;
    }
    const wholeText = validTables.pool.length > 0 ? text : text + OTHER_POOL;
    const parsed = parseConfig(wholeText, 'import', { hostName: HOST_NAME, hostSubnets: () => nodeSubnets });
    // lbd starts with some errors, but `lbctl check` and a reload refuse those too.
    const problems = parsed.ok ? parsed.value.warnings : parsed.error;
    const errors = problems.filter(({ severity }) => severity === 'error');
    const reducedTables =
      (parsed.ok ? withoutDeadRules(validTables, problems) : undefined) ??
      withoutSharedAggregates(validTables, errors, warnings) ??
      withoutRejected(validTables, errors, warnings);
    if (reducedTables === undefined) {
      if (parsed.ok) passOnWarnings(validTables, parsed.value.warnings, warnings);
      return validTables;
    }
    validTables = reducedTables;
  }
}

/** Adds the configuration parser's warnings to the import's, for example that a BGP aggregate will be replaced by host routes. */
function passOnWarnings(
  { pool, bgp }: Tables,
  problems: readonly ConfigProblem[],
  warnings: ImportWarnings,
): void {
  const lists = { pool, 'bgp.peer': bgp?.peer, 'bgp.advertise': bgp?.advertise };
  for (const { key, message } of problems) {
    const [, list, index, keyName] = /^(pool|bgp\.peer|bgp\.advertise)\[(\d+)\]\.?(.*)/.exec(key) ?? [];
    const table = lists[list as keyof typeof lists]?.[Number(index)];
    // Skip the warning that `prefer_nodes` needs `[gossip]`: an import never has that table, which belongs in each host's own file.
    if (table !== undefined && keyName !== 'prefer_nodes')
      warnings.add(table.origin, '', `lbd warns: ${keyName || 'table'}: ${stripLineNumbers(message)}`);
  }
}

/** Strips line numbers from a message, because they refer to an intermediate text that the user never sees. */
function stripLineNumbers(message: string): string {
  return message.replaceAll(/ on line \d+/g, '');
}

/** Shrinks a configuration that is too large by one step. The BGP rules go first, then half of the pools, and last the peers. */
function shrinkTables(tables: Tables, warnings: ImportWarnings): Tables {
  const { pool, bgp } = tables;
  const reason = `because lbd reads at most ${MAX_CONFIG_BYTES >> 20} MiB of configuration`;
  if (bgp?.advertise.some((rule) => rule !== WITHHOLD_ALL_RULE)) {
    warnings.add('[[bgp.advertise]]', '', `all routes are withheld, ${reason}`);
    return { ...tables, bgp: { ...bgp, advertise: [WITHHOLD_ALL_RULE] } };
  }
  const keptCount = pool.length >> 1;
  const droppedTables = pool.length > 0 ? pool.slice(keptCount) : (bgp?.peer ?? []);
  for (const { origin } of droppedTables) warnings.add(origin, '', `left out, ${reason}`);
  return pool.length > 0 ? { ...tables, pool: pool.slice(0, keptCount) } : { pool };
}

/** lbd refuses a rule that restricts only some pools of one aggregate. Host routes for its pools keep the restriction. */
function withoutSharedAggregates(
  tables: Tables,
  errors: readonly ConfigProblem[],
  warnings: ImportWarnings,
): Tables | undefined {
  const keys = new Set(errors.map(({ key }) => key));
  const names = new Set(
    tables.bgp?.advertise.flatMap(({ pools = [] }, index) =>
      keys.has(`bgp.advertise[${index}].pools`) ? pools : [],
    ),
  );
  const sharing = new Set(
    tables.pool.filter(({ name, aggregate }) => names.has(name) && aggregate !== undefined),
  );
  if (sharing.size === 0) return undefined;
  for (const { origin } of sharing)
    warnings.add(
      origin,
      '',
      'pools with different advertisements share an aggregate, so lbd advertises each VIP of this pool instead',
    );
  return {
    ...tables,
    pool: tables.pool.map((pool) => (sharing.has(pool) ? { ...pool, aggregate: undefined } : pool)),
  };
}

/** Removes the TOML tables that lbd's parser rejected. Returns undefined if no error concerns a table. */
function withoutRejected(
  { local, virtual, pool, bgp }: Tables,
  errors: readonly { readonly key: string; readonly message: string }[],
  warnings: ImportWarnings,
): Tables | undefined {
  let isChanged = false;
  const isAccepted = (path: string, origin: string, consequence: string): boolean => {
    const error = errors.find(({ key }) => key === path || key.startsWith(`${path}.`));
    if (error === undefined) return true;
    const message = stripLineNumbers(error.message);
    const text = `${consequence}, because lbd refuses it: ${error.key.slice(path.length + 1) || 'table'}: ${message}`;
    warnings.add(origin, '', text);
    isChanged = true;
    return false;
  };
  const pools = pool.filter(({ origin }, index) => isAccepted(`pool[${index}]`, origin, 'left out'));
  const isLocalValid = local === undefined || isAccepted('local', '[local]', 'left out');
  const isVirtualValid = virtual === undefined || isAccepted('virtual', '[virtual]', 'left out');
  const peer =
    bgp?.peer.filter(({ origin }, index) => isAccepted(`bgp.peer[${index}]`, origin, 'left out')) ?? [];
  const areRulesValid = bgp?.advertise.every(({ origin }, index) =>
    isAccepted(`bgp.advertise[${index}]`, origin, 'all routes are withheld'),
  );
  if (!isChanged) return undefined;
  return {
    local: isLocalValid ? local : undefined,
    virtual: isVirtualValid ? virtual : undefined,
    pool: isLocalValid
      ? pools
      : pools.map((table) => disablePool(table, 'its interfaces are left out', warnings)),
    bgp:
      bgp && peer.length > 0
        ? { ...bgp, peer, advertise: areRulesValid ? bgp.advertise : [WITHHOLD_ALL_RULE] }
        : undefined,
  };
}
