import assert from 'node:assert/strict';
import { test } from 'node:test';
import { REASON_TIMEOUT_MS } from '../../../src/election/ownership/move-reports.ts';
import type { Wanted } from '../../../src/election/types.ts';
import { type MoveReason, moveReasonText, NODE_FAULT_REASONS } from '../../../src/lib/text/move-reasons.ts';
import { NODE_FAULTS, type NodeFault } from '../../../src/lib/text/node-faults.ts';
import { nodeRulesOf } from '../../../src/placement/node-rules.ts';
import { gossiped } from '../../support/gossip-meta.ts';
import {
  ALL_UNREADY,
  address,
  Cluster,
  type Host,
  SEGMENT,
  SETTINGS,
  wantedOf,
} from './ownership-cluster.ts';

const IP = address(0);

type Scene = { readonly cluster: Cluster; readonly owner: Host; readonly others: readonly Host[] };

/** A `Local` Service with endpoints on these hosts. */
function local(hosts: readonly Host[], changes: Partial<Wanted> = {}): Wanted {
  const nodes = new Set(hosts.map(({ meta }) => meta.node));
  return wantedOf([], { addresses: new Map([[IP, { ip: IP, nodes }]]), ...changes });
}

function settled(): Scene {
  const cluster = new Cluster({ hosts: 3 });
  cluster.want(local(cluster.hosts));
  cluster.run(SETTINGS.settleMs + 1_000);
  const owner = cluster.hostNamed(cluster.serving(IP)[0]);
  return { cluster, owner, others: cluster.hosts.filter((host) => host !== owner) };
}

/** The VIP is on a host that does not rank highest for it, which is `best`. */
function misplaced(): Scene & { readonly best: Host } {
  const { cluster, owner: best, others } = settled();
  cluster.want(local(others));
  cluster.run(2_000);
  cluster.want(local(cluster.hosts));
  for (const host of cluster.hosts) host.reports.length = 0;
  const owner = cluster.hostNamed(cluster.serving(IP)[0]);
  return { cluster, owner, best, others: cluster.hosts.filter((host) => host !== owner) };
}

function reasonsOf({ reports }: Host): readonly MoveReason[] {
  return reports.flatMap((report) => (report.kind === 'moved' ? report.moves.map(({ why }) => why) : []));
}

function assertReasons({ cluster, owner, others }: Scene, own: MoveReason, seen = own): void {
  cluster.run(10_000);
  assert.deepEqual([owner, ...others].map(reasonsOf), [[own], [seen], [seen]]);
}

const CAUSES: readonly (readonly [string, (scene: Scene) => void, own: MoveReason, seen?: MoveReason])[] = [
  ['its pod moves', ({ cluster, others }) => cluster.want(local(others)), 'no-endpoint'],
  [
    'its pod exits minutes before the next one is ready',
    ({ cluster, others }) => {
      cluster.want(local([]));
      cluster.run(300_000);
      cluster.want(local(others.slice(0, 1)));
    },
    'no-endpoint',
  ],
  [
    'its pod moves, which the other hosts learn later',
    ({ cluster, owner, others }) => {
      cluster.want(local(others), [owner]);
      cluster.run(REASON_TIMEOUT_MS / 2);
      cluster.want(local(others), others);
    },
    'no-endpoint',
  ],
  [
    'its pod moves, which the other hosts never learn',
    ({ cluster, owner, others }) => {
      cluster.want(local(cluster.hosts, { isFresh: false }), others);
      cluster.want(local(others), [owner]);
    },
    'no-endpoint',
    'unknown',
  ],
  [
    'kube-proxy is unhealthy',
    ({ cluster, owner }) => cluster.setMeta(owner, { facts: ALL_UNREADY }),
    'not-ready',
  ],
  [
    'its Node is excluded',
    ({ cluster, owner }) =>
      cluster.want(local(cluster.hosts, { nodeRules: nodeRulesOf({ isExcluded: [owner.meta.node] }) })),
    'excluded',
  ],
  [
    'its Node is deleted',
    ({ cluster, owner }) =>
      cluster.want(
        local(cluster.hosts, {
          nodeRules: nodeRulesOf({ faults: new Map([[owner.meta.node, 'was deleted']]) }),
        }),
      ),
    'yielding',
  ],
  [
    'it is drained, which the other hosts learn after the hand-over',
    ({ cluster, owner }) => {
      cluster.do(owner, () => owner.ownership.command('drain', cluster.now));
      cluster.run(REASON_TIMEOUT_MS / 2);
      cluster.setMeta(owner, { drained: true });
    },
    'drained',
  ],
  ['it loses the subnet', ({ cluster, owner }) => cluster.setMeta(owner, { segments: [] }), 'no-subnet'],
];

for (const [cause, happen, own, seen] of CAUSES) {
  test(`every host gives a reason when the owner loses a VIP because ${cause}`, () => {
    const scene = settled();
    happen(scene);
    assertReasons(scene, own, seen);
  });
}

test('only the previous owner knows that its kernel refused the VIP', () => {
  const { owner: first } = settled();
  const cluster = new Cluster({ hosts: 3 });
  const owner = cluster.hostNamed(first.name);
  cluster.refuses = (host) => host === owner;
  cluster.want(local(cluster.hosts));
  const others = cluster.hosts.filter((host) => host !== owner);
  assertReasons({ cluster, owner, others }, 'kernel-refused', 'released');
});

for (const where of ['owner', 'best'] as const) {
  test(`every host reports a rebalance that runs on the ${where === 'owner' ? 'old' : 'new'} owner`, () => {
    const scene = misplaced();
    const host = scene[where];
    scene.cluster.do(host, () => host.ownership.command('rebalance', scene.cluster.now));
    assertReasons(scene, 'rebalance');
  });
}

test('a move that a host learns of together with the return of a member is not taken for a rebalance', () => {
  const { cluster, owner, best, others } = misplaced();
  const bystander = others.find((host) => host !== best);
  assert.ok(bystander);
  cluster.tell(bystander, best, { state: 'dead' });
  cluster.tell(bystander, best, { state: 'alive' });
  const claim = { ip: IP, owner: best.name, epoch: (owner.ownership.claims().get(IP)?.epoch ?? 0) + 1 };
  cluster.do(bystander, () => bystander.ownership.claimsExchanged([claim], cluster.now));
  cluster.run(REASON_TIMEOUT_MS);
  assert.deepEqual(reasonsOf(bystander), ['unknown']);
});

for (const [wasIsolated, why] of [
  [true, 'isolated'],
  [false, 'superseded'],
] as const) {
  test(`a host that learns of a failover afterwards says ${why}`, () => {
    const { cluster, owner, others } = settled();
    if (wasIsolated) {
      cluster.do(owner, () => owner.ownership.isolated(SEGMENT, cluster.now));
      cluster.do(owner, () => owner.ownership.reconnected(SEGMENT, 5_000, cluster.now));
    }
    const claim = { ip: IP, owner: others[0]?.name, epoch: 2 };
    cluster.do(owner, () => owner.ownership.claimsExchanged([claim], cluster.now));
    cluster.run(REASON_TIMEOUT_MS);
    assert.deepEqual(reasonsOf(owner), [why]);
  });
}

test('an isolation after which the owner held the VIP again explains no later move', () => {
  const { cluster, owner, others } = settled();
  cluster.do(owner, () => owner.ownership.isolated(SEGMENT, cluster.now));
  cluster.run(10);
  cluster.do(owner, () => owner.ownership.reconnected(SEGMENT, 10, cluster.now));
  cluster.run(5_000);
  assert.deepEqual(cluster.serving(IP), [owner.name]);
  const claim = { ip: IP, owner: others[0]?.name, epoch: 2 };
  cluster.do(owner, () => owner.ownership.claimsExchanged([claim], cluster.now));
  cluster.run(REASON_TIMEOUT_MS);
  assert.deepEqual(reasonsOf(owner), ['superseded']);
});

test('a VIP that another Service gets after a pause has not moved', () => {
  const { cluster, others } = settled();
  cluster.want(wantedOf([]));
  cluster.run(60_000);
  cluster.want(local(others));
  cluster.run(10_000);
  assert.equal(cluster.serving(IP).length, 1);
  assert.deepEqual(cluster.hosts.flatMap(reasonsOf), []);
});

test('lastMove() is pending until the reason is known, and ends with the claim that the move made', () => {
  const { cluster, owner, best } = misplaced();
  cluster.do(owner, () => owner.ownership.command('rebalance', cluster.now));
  cluster.run(REASON_TIMEOUT_MS / 2);
  assert.equal(best.ownership.lastMove(IP), 'pending');
  cluster.run(REASON_TIMEOUT_MS);
  assert.partialDeepStrictEqual(best.ownership.lastMove(IP), { from: owner.name, why: 'rebalance' });
  cluster.want(local([]));
  assert.equal(best.ownership.lastMove(IP), undefined);
});

for (const fault of Object.keys(NODE_FAULTS) as NodeFault[])
  test(`every host names the Node's fault "${fault}" as the cause of a move`, () => {
    const { cluster, owner } = settled();
    cluster.want(
      local(cluster.hosts, {
        nodeRules: nodeRulesOf({ faults: new Map([[owner.meta.node, NODE_FAULTS[fault]]]) }),
      }),
    );
    cluster.run(10_000);
    for (const { reports } of cluster.hosts) {
      const moves = reports.flatMap((report) => (report.kind === 'moved' ? report.moves : []));
      assert.deepEqual(
        moves.map((move) => [move.why, move.nodeFault, moveReasonText(move)]),
        [['yielding', fault, `${owner.name} ${NODE_FAULT_REASONS[fault]}`]],
      );
    }
  });

const FORWARDING_FAULTS = [
  ['no-pods', { forwardingV4: 'no-pods' }, 'could not reach pods on other nodes'],
  ['no-proxy', { forwardingV4: 'no-proxy' }, 'lacked current rules of kube-proxy or its replacement'],
  ['non-node', { isNonNode: true }, 'was not a Kubernetes node and had no kube-proxy'],
] as const;

for (const [fault, facts, text] of FORWARDING_FAULTS)
  test(`every host names the forwarding fault "${fault}" as the cause of a move`, () => {
    const { cluster, owner, others } = settled();
    cluster.want(wantedOf([IP]));
    for (const host of others)
      cluster.setMeta(host, { facts: gossiped({ forwardingV4: 'proven', hasServiceProxy: true }) });
    cluster.setMeta(owner, { facts: gossiped(facts) });
    cluster.run(10_000);
    for (const { reports } of cluster.hosts) {
      const moves = reports.flatMap((report) => (report.kind === 'moved' ? report.moves : []));
      assert.deepEqual(
        moves.map((move) => [move.why, move.forwardingFault, moveReasonText(move)]),
        [['not-forwarding', fault, `${owner.name} ${text}`]],
      );
    }
  });

test('the reason why a VIP does not move to a host names the fault of its Node', () => {
  const { cluster, owner, others } = settled();
  const faults = new Map(others.map(({ meta }) => [meta.node, NODE_FAULTS.deleted]));
  cluster.want(wantedOf([IP], { nodeRules: nodeRulesOf({ faults }) }));
  cluster.setMeta(owner, { facts: gossiped({ forwardingV4: 'had-no-pods' }) });
  cluster.run(10_000);
  const standby = owner.ownership.rolesOf(IP).find(({ role }) => role === 'heir');
  assert.match(standby?.reason ?? '', /moves the VIP there: its Node was deleted$/);
});
