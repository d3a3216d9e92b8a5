/** Runs every short sequence of events in small clusters with a routed pool that has `prefer_nodes`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IS_TEST_ALL } from '../../../support/level.ts';
import { NO_RELEASED } from '../../../support/released.ts';
import {
  CURRENT,
  type Flaw,
  type Host,
  RoutedCluster,
  releasedVersion,
  type Version,
  type Vip,
} from './small-routed-clusters.ts';

const FLAWS: readonly Flaw[] = [
  'not-ready',
  'test-failed',
  ...(IS_TEST_ALL ? (['kube-proxy-down'] as const) : []),
];

/** The second occurrence of an event undoes it, except for `restart`. `down`: lbd stays down. `session`: BGP does. */
const HOST_EVENTS = [...FLAWS, 'drain', 'failing', 'down', 'session', 'restart'] as const;
type Event =
  | { readonly kind: (typeof HOST_EVENTS)[number]; readonly host: string }
  | { readonly kind: 'new-vip'; readonly pods: string | undefined };

/** The cluster has one `Cluster` Service, and a `Local` one for each entry of `pods`. */
type Layout = { readonly ranks: readonly number[]; readonly pods: readonly string[] };
type Case = Layout & { readonly events: readonly Event[] };

const TWO_HOSTS = [[], ['b'], ['a', 'b', 'ab']].map((pods) => ({ ranks: [0, 1], pods }));
const THREE_HOSTS = [
  [0, 1, 1],
  [0, 0, 1],
  [0, 1, 2],
].flatMap((ranks) =>
  [['b', 'ac', 'bc'], ...(IS_TEST_ALL ? [[], ['c']] : [])].map((pods) => ({ ranks, pods })),
);

function* sequencesOf(events: readonly Event[], length: number): Iterable<readonly Event[]> {
  if (length === 0) return yield [];
  for (const first of events) for (const rest of sequencesOf(events, length - 1)) yield [first, ...rest];
}

/** All sequences of `length` events that create a Service or happen to one of the `hosts`. */
function casesOf(layouts: readonly Layout[], hosts: string, length: number): readonly Case[] {
  return layouts.flatMap((layout) => {
    const events: readonly Event[] = [
      ...[...hosts].flatMap((host) => HOST_EVENTS.map((kind) => ({ kind, host }))),
      ...[undefined, 'abc'.slice(0, layout.ranks.length)].map((pods) => ({ kind: 'new-vip', pods }) as const),
    ];
    return Array.from(sequencesOf(events, length), (sequence) => ({ ...layout, events: sequence }));
  });
}

function apply(event: Event, cluster: RoutedCluster): void {
  if (event.kind === 'new-vip') return void cluster.addVip(event.pods);
  const host = cluster.host(event.host);
  if (event.kind === 'drain') host.isDrained = !host.isDrained;
  else if (event.kind === 'failing') host.isFailing = !host.isFailing;
  else if (event.kind === 'session') host.hasSession = !host.hasSession;
  else if (event.kind === 'down' && host.isUp) host.isUp = false;
  else if (event.kind === 'down' || event.kind === 'restart') host.start(cluster.now);
  else if (!host.flaws.delete(event.kind)) host.flaws.add(event.kind);
}

// --- the oracle -----------------------------------------------------------------------------------------------------

const isCandidate = (host: Host, { pods }: Vip) =>
  host.isUp && host.hasSession && (pods?.includes(host.name) ?? true);
const isDead = (host: Host, { pods }: Vip) => host.isFailing && pods === undefined;
const flawsOf = (host: Host, { pods }: Vip) =>
  [...host.flaws].filter((flaw) => flaw !== 'test-failed' || pods === undefined);
const mustLeave = (host: Host, vip: Vip) => isDead(host, vip) || host.isDrained;
const isSound = (host: Host, vip: Vip) =>
  isCandidate(host, vip) && !mustLeave(host, vip) && flawsOf(host, vip).length === 0;

function isBetter(other: Host, host: Host, vip: Vip): boolean {
  if (isDead(other, vip)) return false;
  if (other.isDrained !== host.isDrained) return host.isDrained;
  return other.rank < host.rank || flawsOf(host, vip).some((flaw) => !other.flaws.has(flaw));
}

/** Whether the event is no reason to change the VIP's next hops. A flaw of a standby may open the gate for a preferred host. */
function isHarmless(event: Event, cluster: RoutedCluster, vip: Vip): boolean {
  if (event.kind === 'new-vip') return true;
  const host = cluster.host(event.host);
  if (event.kind === 'restart') return host.isUp;
  const isNewFlaw = FLAWS.some((flaw) => flaw === event.kind && !host.flaws.has(flaw));
  const isServedByBest = cluster.hosts.every(
    (each) => !isCandidate(each, vip) || each.advertises(vip) === isFirstChoice(each, cluster, vip),
  );
  return isNewFlaw && isServedByBest;
}

function isFirstChoice(host: Host, { hosts }: RoutedCluster, vip: Vip): boolean {
  const costOf = (each: Host) => 100 * Number(isDead(each, vip)) + 10 * Number(each.isDrained) + each.rank;
  return hosts.every((other) => !isCandidate(other, vip) || costOf(other) >= costOf(host));
}

/** The rule that a host breaks, which has just added or removed a route. `nextHops` are those from before the event. */
function faultOfChange(host: Host, { hosts }: RoutedCluster, vip: Vip, nextHops: string): string | undefined {
  if (!isCandidate(host, vip)) return undefined;
  const others = hosts.filter((other) => other !== host && other.advertises(vip));
  if (host.advertises(vip)) {
    const isServingStandby = (other: Host) => nextHops.includes(other.name) && other.rank > host.rank;
    const isUngated =
      !isSound(host, vip) && others.some((other) => isServingStandby(other) && isSound(other, vip));
    return isUngated ? `in spite of a flaw, ${host.name} takes back` : undefined;
  }
  const mayWithdraw = isDead(host, vip) || others.some((other) => isBetter(other, host, vip));
  return mayWithdraw ? undefined : `without a better host, ${host.name} withdraws`;
}

/** The rules that a cluster at rest breaks. A preferred host ends a failback only when it can take all VIPs of the pool. */
function* faultsAtRest(cluster: RoutedCluster, vip: Vip): Iterable<string> {
  const candidates = cluster.hosts.filter((host) => isCandidate(host, vip));
  const sound = candidates.filter((host) => isSound(host, vip));
  const flawless = sound.filter(({ flaws, isFailing }) => flaws.size === 0 && !isFailing);
  if (candidates.length > 0 && cluster.nextHops(vip) === '') yield 'no host advertises';
  for (const host of candidates.filter((each) => each.advertises(vip))) {
    if (mustLeave(host, vip) && sound.length > 0) yield `${host.name} does not give up`;
    else if (flawless.some(({ rank }) => rank < host.rank)) yield `${host.name} does not fail back`;
  }
}

/** Runs a case until the cluster breaks a rule. `history` has the next hops of all VIPs before each event. */
function run({ ranks, pods, events }: Case, versions: readonly Version[] = []) {
  const cluster = new RoutedCluster(ranks, versions);
  for (const each of [undefined, ...pods]) cluster.addVip(each);
  cluster.settle();
  const history: string[] = [];
  for (const [index, event] of events.entries()) {
    const faults: string[] = [];
    const report = (vip: Vip, fault: string) => faults.push(`${fault} ${vip.ip} (${vip.pods ?? 'Cluster'})`);
    const nextHops = new Map(cluster.vips.map((vip) => [vip, cluster.nextHops(vip)]));
    history.push([...nextHops.values()].join());
    const steady = cluster.vips.filter((vip) => isHarmless(event, cluster, vip));
    cluster.onChange = (host, vip) => {
      const before = nextHops.get(vip);
      const fault = before === undefined ? undefined : faultOfChange(host, cluster, vip, before);
      if (fault !== undefined) report(vip, fault);
      else if (steady.includes(vip) && host.hasSession) report(vip, 'a harmless event moves');
    };
    apply(event, cluster);
    cluster.settle();
    for (const vip of cluster.vips) for (const fault of faultsAtRest(cluster, vip)) report(vip, fault);
    if (faults.length > 0) return { history, fault: `at event ${index + 1}, ${faults[0]}` };
  }
  return { history, fault: undefined };
}

function nameOf({ ranks, pods, events }: Case): string {
  const names = events.map(
    (event) => `${event.kind} ${'host' in event ? event.host : (event.pods ?? 'Cluster')}`,
  );
  return `ranks ${ranks}, Local pods on [${pods}]: ${names.join(', ')}`;
}

function assertNoFaults(cases: readonly Case[], check: (each: Case) => string | undefined): void {
  const failed = cases.flatMap((each) => {
    const fault = check(each);
    return fault === undefined ? [] : `${nameOf(each)}: ${fault}`;
  });
  assert.equal(
    failed.length,
    0,
    `${failed.length} of ${cases.length} cases fail:\n${failed.slice(0, 10).join('\n')}`,
  );
}

const PAIRS = [...casesOf(TWO_HOSTS, 'ab', 2), ...casesOf(THREE_HOSTS, 'abc', 2)];
const TRIPLES = IS_TEST_ALL
  ? [...casesOf(TWO_HOSTS, 'ab', 3), ...casesOf(THREE_HOSTS, 'a', 3)]
  : casesOf(TWO_HOSTS, 'a', 3);

test('in small clusters, only a better host replaces a route, harmless events move nothing, and drains and failbacks end', () => {
  assertNoFaults([...PAIRS, ...TRIPLES], (each) => run(each).fault);
});

test('hosts of the released version in either role break no rule that a cluster of only such hosts keeps', {
  skip: NO_RELEASED,
}, async () => {
  const released = await releasedVersion();
  const mixes = [
    [CURRENT, released, released],
    [released, CURRENT, CURRENT],
  ];
  const cases = IS_TEST_ALL ? [...PAIRS, ...TRIPLES] : casesOf(TWO_HOSTS, 'ab', 2);
  assertNoFaults(cases, (each) => {
    const failed = mixes.map((versions) => run(each, versions)).filter(({ fault }) => fault !== undefined);
    if (failed.length === 0) return undefined;
    const pure = run(each, [released, released, released]);
    // The clusters are comparable only at an event before which they have the same next hops.
    const isWorse = ({ history }: typeof pure) =>
      history.at(-1) === pure.history[history.length - 1] &&
      (pure.fault === undefined || pure.history.length > history.length);
    return failed.find(isWorse)?.fault;
  });
});
