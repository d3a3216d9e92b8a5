import assert from 'node:assert/strict';
import { test } from 'node:test';
import { OUTAGE_AFTER_MS } from '../../../../src/daemon/evidence/forwarding-test/proxy-state.ts';
import { MemberFaults } from '../../../../src/daemon/state/member-faults.ts';
import { failingOwners } from '../../../../src/daemon/status/election-status.ts';
import { instant } from '../../../../src/lib/time.ts';
import { type Facts, factsOf } from '../../../../src/placement/facts/facts.ts';
import { buildElection, type MemberFields } from '../../builders/election.ts';

/** Gossips h2 with these fields at `ms`, and returns what is wrong with it then. */
function faultOf(fields: Omit<MemberFields, 'name'>, faults = new MemberFaults(), ms = 0) {
  const { peers } = buildElection({ members: [{ name: 'h2', ...fields }] });
  faults.update(peers.running, instant(ms));
  return faults.of(peers.get('h2') ?? assert.fail(), instant(ms));
}

test('a member that fails the forwarding test has a fault, with the reason for each IP family', () => {
  assert.deepEqual(
    faultOf({ meta: { facts: { forwardingV4: 'no-pods', forwardingV6: 'no-ip-forwarding' } } }),
    {
      forwardingFault:
        'it cannot reach pods on other nodes over IPv4, and its sysctls turn IPv6 forwarding off',
    },
  );
});

test('a member that fails probes or misses pods has a fault that does not blame kube-proxy', () => {
  const cases: readonly Facts[] = [
    { failsProbesV4: true },
    { failsProbesV6: true },
    factsOf({ failedProbes: ['default/web 192.0.2.1 h1'] }),
  ];
  // Such a doubt alone may be an early verdict, which is no warning.
  assert.deepEqual(faultOf({ meta: { facts: factsOf({ unservedVips: ['192.0.2.1'] }) } }), {});
  for (const facts of cases) assert.deepEqual(faultOf({ meta: { facts } }), { failsProbes: true });
  assert.deepEqual(faultOf({ meta: { facts: { missesTenantPods: true } } }), { missesPods: true });
});

test('a member with a full conntrack table has only that fault, whether or not it gives its VIPs up', () => {
  for (const failsProbesV4 of [true, false])
    assert.deepEqual(faultOf({ meta: { facts: { hasFullConntrack: true, failsProbesV4 } } }), {
      forwardingFault: 'its conntrack table is full',
    });
});

test('a drain names another host that fails probes, although that has no VIP', () => {
  const facts: Facts = { failsProbesV4: true };
  assert.deepEqual(
    failingOwners(buildElection({ members: [{ name: 'h2', meta: { facts } }, { name: 'h3' }] })),
    ['h2'],
  );
});

test('a single failed round, a blocked test and a fault that is over are no fault', () => {
  const cases: readonly Facts[] = [
    { forwardingV4: 'proven', lastTestV4: 'no-pods' },
    { lastTestV4: 'blocked' },
    { forwardingV4: 'had-no-pods' },
    { isNonNode: true },
  ];
  for (const facts of cases) assert.deepEqual(faultOf({ meta: { facts } }), {});
});

test('a member that boots, shuts down or is gone has no fault', () => {
  const facts: Facts = { forwardingV4: 'no-proxy' };
  assert.deepEqual(faultOf({ meta: { facts, isBooting: true } }), {});
  assert.deepEqual(faultOf({ meta: { facts: { ...facts, isExiting: true } } }), {});
  for (const state of ['dead', 'left'] as const) assert.deepEqual(faultOf({ state, meta: { facts } }), {});
});

test('a kube-proxy counts as down only after longer than a restart takes, and each restart has its own time', () => {
  const faults = new MemberFaults();
  const isDownAt = (ms: number, kubeProxy: Facts['kubeProxy']) =>
    faultOf({ meta: { facts: { kubeProxy } } }, faults, ms).isKubeProxyDown === true;
  assert.equal(isDownAt(0, 'down'), false);
  assert.equal(isDownAt(OUTAGE_AFTER_MS - 1, 'down'), false);
  assert.equal(isDownAt(OUTAGE_AFTER_MS, 'down'), true);
  assert.equal(isDownAt(OUTAGE_AFTER_MS + 1, 'healthy'), false);
  assert.equal(isDownAt(OUTAGE_AFTER_MS + 2, 'down'), false);
});

test("a member's proxy is its cilium-agent where Cilium replaces kube-proxy", () => {
  const [faults, member] = [
    new MemberFaults(),
    { meta: { facts: { kubeProxy: 'down', hasCiliumProxy: true } } } as const,
  ];
  faultOf(member, faults, 0);
  assert.deepEqual(faultOf(member, faults, OUTAGE_AFTER_MS), { isCiliumAgentDown: true });
});
