import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EventReporter, UNADVERTISED_AFTER_MS } from '../../../../src/daemon/controllers/event-reporter.ts';
import { wantedConditions } from '../../../../src/daemon/status/conditions.ts';
import { unadvertisedIn, unadvertisedProblems } from '../../../../src/daemon/status/unadvertised.ts';
import { whereIs } from '../../../../src/daemon/status/vip-location.ts';
import { ANNOUNCED, type Condition } from '../../../../src/kube/types.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import type { PeerReach } from '../../../../src/placement/types.ts';
import { Cluster } from './routed-cluster.ts';

/** What hosts say of a routed VIP whose route no router gets. */

const NO_PEER = (): PeerReach => ({ peers: 'none', isUp: true });
const PEER = (): PeerReach => ({ peers: 'all', isUp: true });
const NO_NEXT_HOP = (): PeerReach => ({ peers: 'none', isUp: true, isBlocked: true });

/** Three hosts without BGP, before and after `change`. */
function planned(change: (cluster: Cluster) => void = () => {}): Cluster {
  const cluster = new Cluster({ name: 'default' }, new Map());
  for (const host of cluster.hosts) host.reach = NO_PEER;
  change(cluster);
  cluster.run(1_000);
  return cluster;
}

function verdicts({ hosts }: Cluster): string {
  const all = hosts.map(({ plan }) => {
    const { isUnadvertised, outage } = plan?.addresses[0] ?? {};
    return outage === undefined ? (isUnadvertised ? 'warning' : 'ok') : 'outage';
  });
  return all.join(' ');
}

test('all hosts warn about a routed VIP that none advertises, with and without gossip', () => {
  assert.equal(verdicts(planned()), 'warning warning warning');
  assert.equal(
    verdicts(planned((cluster) => Object.assign(cluster, { gossips: false }))),
    'warning warning warning',
  );
  const [problem, ...others] = unadvertisedProblems(planned().a.plan);
  assert.deepEqual([problem?.severity, problem?.code, others], ['warning', 'not-advertised', []]);
  assert.match(problem?.text ?? '', /203\.0\.113\.9 is outside the hosts' subnets.*external_routing = true/);
});

test('no host warns if one of them may advertise the VIP', () => {
  const changes: Readonly<Record<string, (cluster: Cluster) => void>> = {
    'it has a peer': ({ c }) => Object.assign(c, { reach: PEER }),
    'it runs a routing daemon': ({ c }) => Object.assign(c, { hasExternalRouting: true }),
    'it does not say': ({ c }) => Object.assign(c, { reach: undefined }),
    'it has just started': ({ c }) => Object.assign(c, { isUnsure: true }),
    'without gossip, the peers are for other Nodes': (cluster) =>
      Object.assign(cluster, { gossips: false, hasBgpPeers: true }),
  };
  for (const [title, change] of Object.entries(changes))
    assert.equal(verdicts(planned(change)), 'ok ok ok', title);
});

test('a dead host without BGP does not hide the warning', () => {
  const cluster = planned(({ c }) => Object.assign(c, { isUp: false }));
  assert.match(verdicts(cluster), /^warning warning/);
});

test('a route that no session can carry is an outage, also for hosts without BGP', () => {
  const blocked = ({ c }: Cluster) => Object.assign(c, { reach: NO_NEXT_HOP });
  assert.equal(verdicts(planned(blocked)), 'outage outage outage');
  for (const fields of [{ reach: PEER }, { hasExternalRouting: true }])
    assert.equal(
      verdicts(planned((cluster) => [blocked(cluster), Object.assign(cluster.b, fields)])),
      'ok ok ok',
    );
});

test('Announced is False for a VIP that nothing advertises, and True once a host has external routing', () => {
  for (const gossips of [true, false]) {
    const announced = (hasExternalRouting: boolean) => {
      const { a, service } = planned((cluster) => {
        Object.assign(cluster, { gossips });
        Object.assign(cluster.a, { hasExternalRouting });
      });
      const address = a.plan?.addresses[0] ?? assert.fail();
      const { ip } = address;
      const where = whereIs(ip, service.key, {
        host: 'a',
        planned: new Map([[ip, address]]),
        addresses: new Map([[ip, { state: 'held', reason: undefined } as const]]),
        owners: gossips ? new Map() : undefined,
        unserved: [],
      });
      const settled = {
        kind: 'settled',
        service: service.key,
        addresses: [ip],
        foreign: [],
        unmet: undefined,
        explain: '',
      } as const;
      const known = { ...service, ingress: [{ ip, hostname: undefined, ipMode: undefined }] };
      const condition = wantedConditions(known, settled, () => where)?.[ANNOUNCED];
      return `${condition?.status} ${condition?.reason}`;
    };
    assert.deepEqual([announced(false), announced(true)], ['False NoRoute', 'True Announced']);
  }
});

test('Announced does not stay True for a route that the allocator cannot send', () => {
  const { a, service } = planned((cluster) => Object.assign(cluster.a, { reach: PEER }));
  const address = a.plan?.addresses[0] ?? assert.fail();
  const { ip } = address;
  const TRUE: Condition = { status: 'True', reason: 'Announced', message: `${ip} by routing` };
  const announced = (others: 'none' | 'serve' | 'unknown', isOverLimit: boolean) => {
    const facts = {
      host: 'a',
      planned: new Map([[ip, { ...address, others }]]),
      addresses: new Map([[ip, { state: 'held', reason: undefined } as const]]),
      owners: others === 'unknown' ? undefined : new Map(),
      unserved: [],
      whyUnsent: () => ({ reason: 'not sent', isOverLimit }),
    };
    const settled = {
      kind: 'settled',
      service: service.key,
      addresses: [ip],
      foreign: [],
      unmet: undefined,
      explain: '',
    } as const;
    const known = {
      ...service,
      ingress: [{ ip, hostname: undefined, ipMode: undefined }],
      conditions: { [ANNOUNCED]: TRUE },
    };
    return wantedConditions(known, settled, () => whereIs(ip, service.key, facts))?.[ANNOUNCED]?.status;
  };
  assert.equal(announced('none', true), 'False');
  assert.equal(announced('serve', true), 'Unknown');
  assert.equal(announced('unknown', false), 'Unknown');
  assert.equal(announced('serve', false), 'True', 'gossip says that another host has a next hop');
});

test("neither another program's BGP session nor its replies for other VIPs show that a VIP is served", () => {
  const { a, service } = planned((cluster) => Object.assign(cluster.a, { reach: PEER }));
  const address = a.plan?.addresses[0] ?? assert.fail();
  const { ip } = address;
  const addresses = new Map([[ip, { state: 'held', reason: undefined } as const]]);
  const sources = { host: 'a', planned: new Map(), addresses, owners: new Map(), unserved: [] };
  const routed = (areAllWaiting: boolean) =>
    whereIs(ip, service.key, {
      ...sources,
      planned: new Map([[ip, { ...address, waitingHosts: 'a', areAllWaiting }]]),
    });
  const layer2 = (state: 'unlisted' | 'unknown-machine') =>
    whereIs(ip, service.key, { ...sources, predecessorAt: () => ({ name: 'MetalLB', state }) });
  assert.partialDeepStrictEqual(routed(false), { location: 'by routing' });
  for (const where of [routed(true), layer2('unlisted'), layer2('unknown-machine')]) {
    assert.ok((where.kind === 'unknown' || where.kind === 'unsent') && where.problem === undefined);
    assert.doesNotMatch(where.reason, /served by/);
  }
});

test('a host that waits for its subnets does not assume that others have the VIP', () => {
  const others = (isUnsure: boolean) =>
    planned(({ a, hosts }) => {
      a.isDrained = true;
      for (const host of hosts) Object.assign(host, { isUnsure, reach: undefined });
    }).a.plan?.addresses[0]?.others;
  assert.deepEqual([others(false), others(true)], ['serve', 'unknown']);
});

test('the Event is written once, and only when the warning has lasted', () => {
  const { a, service } = planned();
  const reasons: string[] = [];
  const reporter = new EventReporter(({ type, reason }) => void reasons.push(`${type} ${reason}`), 'a');
  const at = (ms: number, plan: typeof a.plan) =>
    runAllSteps(
      reporter.emitUnadvertised(unadvertisedIn(plan), new Map([[service.key, service]]), instant(ms)),
    );
  assert.equal(at(0, a.plan), UNADVERTISED_AFTER_MS);
  assert.equal(at(1, undefined), NEVER);
  const dueAt = at(UNADVERTISED_AFTER_MS, a.plan);
  assert.deepEqual(reasons, []);
  for (const ms of [dueAt, dueAt + 1]) assert.equal(at(ms, a.plan), NEVER);
  assert.deepEqual(reasons, ['Warning NotAdvertised']);
});
