import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { BEFORE_GOSSIP } from '../../../../../src/election/peers.ts';
import { PROFILES } from '../../../../../src/election/settings.ts';
import { MtuRelay } from '../../../../../src/features/mtu-relay/io/mtu-relay.ts';
import type { HostView } from '../../../../../src/iface/host/nic-selection.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { FIRST_RETRY_MS } from '../../../../../src/nft/io/table-lifecycle.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, learn, segmentAt } from '../../../builders/election.ts';
import { DMZ, labelled, settled } from '../../../daemon/plan/routed-cluster.ts';
import { prefix } from '../../../iface/routed-kernel.ts';

/** Longer than the gap between two updates of the rules. */
const QUIET_MS = 150;

/** The relay of the host `a`, which serves a VIP together with `b`. `calls` has what it did to its socket and its log. */
function start(t: TestContext, kernel: { error?: string; hasEarlierTables?: boolean } = {}) {
  const { hasEarlierTables = false } = kernel;
  t.mock.timers.enable({ apis: ['setTimeout'] });
  t.mock.method(performance, 'now', () => 0);
  const calls: string[] = [];
  const host = { nics: [{ ifIndex: 2, subnets: [prefix('10.0.0.0/24')] }], ownAddresses: new Map() };
  const election = buildElection({ name: 'a', isStartupOver: !hasEarlierTables });
  const setPeerIp = (ip: string) =>
    learn(election, { members: [{ name: 'b', meta: { segments: [segmentAt(ip)] } }] });
  setPeerIp('10.0.0.2');
  const gossip = { hasStarted: true };
  const relay = new MtuRelay({
    family: 'v4',
    currentConfig: () => buildConfig(),
    peers: () => (gossip.hasStarted ? election.peers : BEFORE_GOSSIP),
    host: () => host as unknown as HostView,
    logger: { ...SILENT_LOGGER, problemsChanged: () => void calls.push('problem') },
    socket: {
      hasEarlierTables,
      change: async (requests) => {
        Array.from(requests);
        calls.push('change');
        return kernel.error;
      },
      remove: async () => void calls.push('remove'),
      close: async () => {},
    },
  });
  t.after(() => relay.close());
  const cluster = settled(DMZ, labelled('dmz', 'a', 'b'), 'ab');
  const apply = () => relay.apply(cluster.a.plan ?? assert.fail());
  const hasCalled = async (...expected: readonly string[]) => {
    for (let ms = 0; ms < QUIET_MS; ms++) {
      t.mock.timers.tick(1);
      await nextTurn();
    }
    assert.deepEqual(calls.splice(0), expected);
  };
  const endStartup = () => election.ownership.advance(instant(PROFILES.lan.settleMs));
  return { relay, cluster, gossip, setPeerIp, apply, hasCalled, endStartup };
}

test('the rules change with the address of a member, and go with the last routed VIP', async (t) => {
  const { relay, cluster, setPeerIp, apply, hasCalled } = start(t);
  apply();
  await hasCalled('change');
  apply();
  relay.refreshPeers();
  await hasCalled();

  setPeerIp('10.0.0.3');
  relay.refreshPeers();
  await hasCalled('change');

  cluster.isRouted = false;
  cluster.settle();
  apply();
  await hasCalled('remove');
});

for (const [isRouted, call] of [
  [true, 'change'],
  [false, 'remove'],
] as const)
  test(`the previous process's rules stay until gossip has started, ${isRouted ? 'with' : 'without'} a routed VIP`, async (t) => {
    const { cluster, apply, hasCalled, endStartup } = start(t, { hasEarlierTables: true });
    cluster.isRouted = isRouted;
    cluster.settle();
    apply();
    await hasCalled();
    endStartup();
    await hasCalled(call);
    apply();
    await hasCalled();
  });

test("a reload before gossip has started keeps the previous process's rules", async (t) => {
  const { relay, gossip, hasCalled } = start(t, { hasEarlierTables: true });
  gossip.hasStarted = false;
  relay.reconfigure();
  await hasCalled();
});

test('rules that the kernel rejects are logged once, and are not sent again with each plan', async (t) => {
  const { relay, apply, hasCalled } = start(t, { error: 'ENOENT' });
  apply();
  await hasCalled('change', 'remove', 'problem');
  apply();
  await hasCalled();
  relay.reconfigure();
  await hasCalled('change', 'remove');
});

test('rejected rules are a problem until a retry succeeds, or the last routed VIP goes', async (t) => {
  const kernel: { error?: string } = { error: 'ENOENT' };
  const { relay, cluster, setPeerIp, apply, hasCalled } = start(t, kernel);
  apply();
  await hasCalled('change', 'remove', 'problem');
  assert.match(
    relay
      .problems()
      .map(({ code, text }) => `${code}: ${text}`)
      .join(),
    /^mtu-not-relayed: IPv4 .*ENOENT/,
  );
  delete kernel.error;
  t.mock.timers.tick(FIRST_RETRY_MS);
  await hasCalled('change');
  assert.deepEqual(relay.problems(), []);

  kernel.error = 'ENOMEM';
  setPeerIp('10.0.0.3');
  relay.refreshPeers();
  await hasCalled('change', 'remove', 'problem');
  cluster.isRouted = false;
  cluster.settle();
  apply();
  await hasCalled();
  assert.deepEqual(relay.problems(), []);
});
