import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AddressRemovals } from '../../support/address-removals.ts';
import { Cluster } from '../../support/cluster.ts';
import { ManyVipsLab } from '../../support/many-vips-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const PRELOAD = new URL('../../support/turns/long-turns.ts', import.meta.url).href;
const LIFETIME_MS = 30_000;
/** As patient as `PATIENT_TIMERS`, but a delay of 50 ms counts as a stall, as it does by default. */
const TIMERS = [
  'timing.missed_heartbeats = 20',
  'timing.inquiry = "2s"',
  'timing.isolation = "2400ms"',
  'timing.takeover_floor = "3400ms"',
].join('\n');

test('a restarted lbd that stalls in every turn keeps its VIP without the API server, until its host is isolated', {
  skip: SKIP,
}, async () => {
  const cluster = await Cluster.start({ hosts: 3, timers: TIMERS });
  await using lab = cluster.lab;
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await cluster.settled();
  await using removals = await AddressRemovals.watch(owner);
  await cluster.lbd(owner).stop();
  await lab.apiServer.stop();
  const lbd = await cluster.startLbd(owner, {
    binary: 'source',
    kubeconfig: null,
    env: { NODE_OPTIONS: `--import ${PRELOAD}` },
  });
  lbd.kill('SIGUSR2');
  await lbd.waitForLog('gossip.paused');
  await sleep(LIFETIME_MS);
  await removals.assertKept(ip);
  assert.deepEqual(await cluster.holders(ip), [owner]);

  const isolation =
    'table netdev cut { chain in { type filter hook ingress device eth0 priority 0; policy drop; }; chain out { type filter hook egress device eth0 priority 0; policy drop; }; }';
  await owner.run(['nft', isolation]);
  await waitFor(
    async () => {
      const holders = await cluster.holders(ip);
      return holders.length === 1 && holders[0] !== owner;
    },
    { describe: 'another host to be the only one with the VIP' },
  );
});

// At one batch of 64 in each turn, the renewals would take 9.4 s, and their deadline comes after 7.5 s.
test('a host whose every turn is long renews 4,000 VIPs in time', { skip: SKIP }, async () => {
  const lbd = { binary: 'source', env: { NODE_OPTIONS: `--import ${PRELOAD}` } };
  await using lab = await ManyVipsLab.start(4_000, { hosts: 1, lbd });
  const { cluster } = lab;
  const { removals } = await lab.step(cluster.hosts, LIFETIME_MS, async () => {
    for (const host of cluster.hosts) cluster.lbd(host).kill('SIGUSR2');
  });
  assert.equal(removals, 0);
});
