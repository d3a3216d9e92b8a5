import assert from 'node:assert/strict';
import { test } from 'node:test';
import { explainAddress, viewAddress } from '../../../../src/election/explain.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after } from '../../../../src/lib/time.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import { ALL_UNREADY, address, Cluster, Host, SEGMENT, SETTINGS, wantedOf } from '../ownership-cluster.ts';

const IP = address(0);

function settled(): { readonly cluster: Cluster; readonly owner: Host; readonly others: readonly Host[] } {
  const cluster = new Cluster({ hosts: 4 });
  cluster.want(wantedOf([IP]));
  cluster.run(SETTINGS.settleMs + 1_000);
  const owner = cluster.hostNamed(cluster.serving(IP)[0] as MemberName);
  return { cluster, owner, others: cluster.hosts.filter((host) => host !== owner) };
}

function view(host: Host, ip = IP) {
  return viewAddress(host.ownership.inspect(), ip) ?? assert.fail(`${ip} is unknown`);
}

function reasons(host: Host): Record<string, string> {
  return Object.fromEntries(
    explainAddress(host.ownership.inspect(), IP).map(({ name, role, reason }) => [
      name,
      `${role}: ${reason}`,
    ]),
  );
}

test('viewAddress() names owner, epoch, since and standby, the same on all hosts', () => {
  const { cluster, owner, others } = settled();
  const mine = view(owner);
  assert.equal(mine.state, 'mine');
  assert.equal(mine.reason, undefined);
  assert.equal(mine.local, 'held');
  assert.equal(mine.since, after(cluster.now, -1_000));
  for (const host of others) {
    const theirs = view(host);
    assert.equal(theirs.state, 'theirs');
    assert.deepEqual([theirs.owner, theirs.epoch, theirs.standby], [owner.name, 1, mine.standby]);
  }
  assert.notEqual(mine.standby, owner.name);
});

test('viewAddress() gives nothing for VIPs outside every subnet, or that no Service wants', () => {
  const { cluster, owner } = settled();
  assert.equal(viewAddress(owner.ownership.inspect(), address(1)), undefined);
  const virtual = '198.51.100.7' as Ip;
  cluster.want(wantedOf([IP, virtual]));
  assert.equal(viewAddress(owner.ownership.inspect(), virtual), undefined);
});

test('viewAddress() says what a VIP waits for', () => {
  const cold = new Cluster({ hosts: 1 });
  cold.want(wantedOf([IP]));
  assert.deepEqual(
    [view(cold.host(0)).state, view(cold.host(0)).reason],
    ['free', 'lbd has just started and is waiting for the other hosts'],
  );
  cold.run(SETTINGS.settleMs);
  assert.equal(view(cold.host(0)).reason, 'this host is probing whether it is free before adding it');

  const deaf = new Cluster({ hosts: 1 });
  deaf.want(wantedOf([IP]));
  for (const [doubt, reason] of [
    ['unheard', 'this host has not received a heartbeat in this subnet yet'],
    [
      'paused',
      'this host was paused or isolated, and is waiting for a neighbour to confirm which VIPs it owns',
    ],
  ] as const) {
    deaf.do(deaf.host(0), () =>
      deaf.host(0).ownership.staleSegmentsChanged(new Map([[SEGMENT, doubt]]), deaf.now),
    );
    deaf.run(SETTINGS.settleMs);
    assert.equal(view(deaf.host(0)).reason, reason);
  }

  const { cluster, owner, others } = settled();
  const [witness] = others;
  assert.ok(witness !== undefined);
  cluster.do(owner, () => owner.ownership.isolated(SEGMENT, cluster.now));
  assert.equal(view(owner).reason, `${owner.name}: it cannot reach any other host in the subnet of ${IP}`);
  cluster.kill(owner, 100, 0);
  cluster.run(101);
  const standby = view(witness).standby as MemberName;
  const bystander = others.find((host) => host.name !== standby);
  assert.ok(bystander !== undefined);
  assert.equal(view(bystander).state, 'orphaned');
  assert.equal(view(bystander).reason, `${owner.name}: it sends no heartbeats; ${standby} will take it over`);
});

test('viewAddress() names an owner that is no member, as after a restart of all hosts', () => {
  const cluster = new Cluster({ hosts: 1 });
  const host = cluster.host(0);
  host.ownership = Host.machine(cluster, host, [{ ip: IP, owner: 'gone' as MemberName, epoch: 3 }]);
  cluster.want(wantedOf([IP]));
  const { state, reason } = view(host);
  assert.equal(state, 'orphaned');
  assert.match(reason ?? '', /^gone: it is not a known member; lbd has just started/);
});

test('viewAddress() names no owner when no host may have the VIP', () => {
  const { cluster, owner } = settled();
  const wanted = wantedOf([IP]);
  cluster.want({ ...wanted, addresses: new Map([[IP, { ip: IP, nodes: new Set<string>() }]]) });
  cluster.run(200);
  assert.deepEqual([view(owner).state, view(owner).reason], ['nobody', 'no host is eligible now']);
});

test('explainAddress() says for each host why it is not the owner', () => {
  const { cluster, owner, others } = settled();
  const [first, second, third] = others;
  assert.ok(first !== undefined && second !== undefined && third !== undefined);
  const roles = explainAddress(owner.ownership.inspect(), IP).map(({ role, rank }) => `${role} ${rank}`);
  assert.deepEqual(roles, ['owner 0', 'heir 1', 'candidate 2', 'candidate 3']);

  cluster.setMeta(first, { drained: true });
  cluster.setMeta(second, { segments: [] });
  const silence = { why: 'process-gone', lastSeenAt: cluster.now, lifetimeEndsAt: cluster.now } as const;
  cluster.tell(owner, third, { state: 'suspect' }, silence);
  assert.deepEqual(reasons(owner), {
    [owner.name]: 'owner: it has the newest claim',
    [first.name]: 'heir: it is drained, but no better host is available',
    [second.name]: `ineligible: it has no NIC that is up in the subnet of ${IP}`,
    [third.name]: 'ineligible: its lbd exited',
  });
  cluster.tell(owner, third, { state: 'alive' });
  cluster.setMeta(first, { drained: false });
  const nodes = new Set([owner.meta.node, third.meta.node]);
  const addresses = new Map([[IP, { ip: IP, nodes }]]);
  cluster.want({ addresses, nodeRules: nodeRulesOf({ isExcluded: [third.meta.node] }), isFresh: true }, [
    owner,
  ]);
  assert.equal(
    reasons(owner)[first.name],
    `ineligible: its node ${first.meta.node} has no ready endpoint (externalTrafficPolicy: Local)`,
  );
  cluster.setMeta(second, { segments: owner.meta.segments, facts: ALL_UNREADY });
  const everywhere = new Map([[IP, { ip: IP, nodes: new Set(cluster.hosts.map(({ meta }) => meta.node)) }]]);
  cluster.want(
    { addresses: everywhere, nodeRules: nodeRulesOf({ isExcluded: [third.meta.node] }), isFresh: true },
    [owner],
  );
  assert.equal(
    reasons(owner)[second.name],
    `ineligible: kube-proxy of its node ${second.meta.node} is not ready for the Service (healthCheckNodePort)`,
  );
  assert.equal(
    reasons(owner)[third.name],
    `ineligible: its node ${third.meta.node} is excluded from load balancing`,
  );
});

for (const [what, facts, why, words] of [
  ['a drain', {}, 'drained', 'it is drained'],
  ['a stop', { isStopping: true }, 'left', 'its lbd is stopping'],
] as const) {
  test(`every host reports ${what} as such, before any farewell`, () => {
    const { cluster, owner } = settled();
    cluster.setMeta(owner, { facts });
    cluster.setMeta(owner, { drained: true });
    cluster.run(1_000);
    for (const host of cluster.hosts) {
      const moves = host.reports.flatMap((report) => (report.kind === 'moved' ? report.moves : []));
      assert.deepEqual(
        moves.map((move) => [move.from, move.why]),
        [[owner.name, why]],
      );
      assert.equal(reasons(host)[owner.name], `ineligible: ${words}`);
    }
  });
}

test('viewAddress() does not call a VIP "mine" on a host that has left its subnet', () => {
  const { cluster, owner } = settled();
  cluster.setMeta(owner, { segments: [] });
  assert.equal(view(owner).state, 'orphaned');
});
