/** Builds the entries of the status ConfigMap, within its size limit. */

import { eachInSteps, mapInSteps, type Steps } from '../../../lib/steps.ts';
import { printableJson } from '../../../lib/text/printable.ts';
import { renderClusterStatus, renderOmitted } from './render-text.ts';
import { withoutHosts } from './routed-hosts.ts';
import {
  CLUSTER_STATUS_VERSION,
  type ClusterHost,
  type ClusterProblem,
  type ClusterState,
  type ClusterStatus,
  JSON_ENTRY,
  type OmittedCounts,
  TEXT_ENTRY,
} from './types.ts';

/** The limit on both entries together, in bytes of UTF-8. The API server accepts 1 MiB, including entries that others add. */
export const MAX_DATA_BYTES = 900 * 1_024;
/** Room for the document's keys, times and counts of omitted entries, in both entries. */
const FRAME_BYTES = 2_048;

export function* entriesOf(
  state: ClusterState,
  times: Pick<ClusterStatus, 'updatedAt' | 'staleAt'>,
): Steps<Readonly<Record<string, string>>> {
  const status: ClusterStatus = { version: CLUSTER_STATUS_VERSION, ...times, ...state };
  const text = renderClusterStatus(status);
  const fixedBytes = FRAME_BYTES + Buffer.byteLength(text + jsonOf(state.migration ?? ''));
  const budget = new Budget(MAX_DATA_BYTES - fixedBytes, state.omitted);
  // The order is the priority. A list in the middle gets at most half of what is left, so that it cannot displace all later ones.
  const hosts = yield* budget.fit(
    'hosts',
    state.hosts.map((host) => ({ ...host, problems: [] })),
    1,
  );
  const rejectedConfigs = yield* budget.fit('rejectedConfigs', state.rejectedConfigs);
  const problems = yield* budget.fit('problems', state.problems);
  const hostProblems = yield* fitProblems(budget, state.hosts.slice(0, hosts.length));
  const pools = yield* budget.fit('pools', state.pools);
  const nodesWithoutLbd = yield* budget.fit('nodesWithoutLbd', state.nodesWithoutLbd);
  const bgpSessions = yield* budget.fit('bgpSessions', state.bgpSessions);
  const pending = yield* budget.fit('pending', state.pending);
  const bareVips = yield* budget.fit('vips', yield* mapInSteps(state.vips, withoutHosts), 1);
  // The names of a routed VIP's hosts displace no VIP.
  const vips = yield* mapInSteps(bareVips, (bare, index) => budget.extend(bare, state.vips[index] ?? bare));
  const { omitted } = budget;
  const document: ClusterStatus = {
    version: CLUSTER_STATUS_VERSION,
    ...times,
    allocator: state.allocator,
    kubernetes: state.kubernetes,
    ...(state.migration && { migration: state.migration }),
    ...(omitted && { omitted }),
    problems,
    hosts: hosts.map((host, index) => ({ ...host, problems: hostProblems[index] ?? [] })),
    nodesWithoutLbd,
    rejectedConfigs,
    pools,
    bgpSessions,
    pending,
    vips,
  };
  yield;
  return {
    [TEXT_ENTRY]: omitted ? `${text}${renderOmitted(omitted)}` : text,
    [JSON_ENTRY]: `${jsonOf(document)}\n`,
  };
}

/** Returns the problems that fit, for each host. Each host's first problem comes before any host's second. */
function* fitProblems(budget: Budget, hosts: readonly ClusterHost[]): Steps<readonly ClusterProblem[][]> {
  const kept = hosts.map((): ClusterProblem[] => []);
  const ranked = hosts
    .flatMap(({ problems }, index) => problems.map((problem, rank) => ({ problem, rank, index })))
    .sort((one, other) => one.rank - other.rank);
  const fitting = yield* budget.fit(
    'hostProblems',
    ranked.map(({ problem }) => problem),
  );
  for (const { problem, index } of ranked.slice(0, fitting.length)) kept[index]?.push(problem);
  return kept;
}

function jsonOf(value: unknown): string {
  return printableJson(JSON.stringify(value));
}

/** The bytes that are left for the document's lists, and what did not fit. */
class Budget {
  #leftBytes: number;
  readonly #omitted: Record<string, number>;

  constructor(bytes: number, omitted: OmittedCounts = {}) {
    this.#leftBytes = bytes;
    this.#omitted = { ...omitted };
  }

  get omitted(): OmittedCounts | undefined {
    const counts = Object.entries(this.#omitted).filter(([, count]) => count > 0);
    return counts.length === 0 ? undefined : Object.fromEntries(counts);
  }

  /** Returns `full` if there is room for it in place of `bare`, which has been counted. Otherwise returns `bare`. */
  extend<Item>(bare: Item, full: Item): Item {
    if (full === bare) return bare;
    const extraBytes = Buffer.byteLength(jsonOf(full)) - Buffer.byteLength(jsonOf(bare));
    if (extraBytes > this.#leftBytes) return bare;
    this.#leftBytes -= extraBytes;
    return full;
  }

  /** Returns the first items that fit into `share` of the remaining bytes. */
  *fit<Item>(list: keyof OmittedCounts, items: readonly Item[], share = 0.5): Steps<readonly Item[]> {
    const reservedBytes = this.#leftBytes * (1 - share);
    let count = 0;
    yield* eachInSteps(items, (item, index) => {
      if (index > count) return;
      const leftBytes = this.#leftBytes - Buffer.byteLength(jsonOf(item)) - ','.length;
      if (leftBytes < reservedBytes) return;
      this.#leftBytes = leftBytes;
      count += 1;
    });
    this.#omitted[list] = (this.#omitted[list] ?? 0) + items.length - count;
    return items.slice(0, count);
  }
}
