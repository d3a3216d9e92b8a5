import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { ANNOUNCED } from '../../src/kube/types.ts';
import { Cluster, macOf, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import type { LabProcess } from '../support/lab/lab-process.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { addressOf, held, inState, Scenario, SKIP, shown, VIP } from '../support/scenario.ts';
import { waitFor } from '../support/wait.ts';

/** Dynamic ARP inspection disables an untrusted port that receives more ARP frames than this in a second. */
const PORT_LIMIT = 15;
/** lbd probes so many free addresses ahead. */
const AHEAD = 16;
const POOL = ['10.77.0.200-10.77.0.249'];

/** Other machines take addresses without a word, as most operating systems do. */
describe('addresses that other machines take', { skip: SKIP }, () => {
  let scenario: Scenario;
  let capture: LabProcess;

  before(async () => {
    scenario = await Scenario.start();
    capture = await scenario.client.spawn(['tcpdump', '-i', 'eth0', '-tt', '-nle', '-B', '16384', 'arp']);
    await capture.waitForLine(/listening on/);
  });
  after(() => scenario?.close());
  beforeEach(() => scenario.reset());

  /** When lbd's host sent the frames that match, in ms. */
  function framesOfHost(match = /./): readonly number[] {
    const { mac } = scenario.host.nic('eth0');
    return capture.lines.flatMap(({ text }) => {
      const [, at] = new RegExp(`^(\\d+\\.\\d+) ${mac} >`).exec(text) ?? [];
      return at === undefined || !match.test(text) ? [] : [Number(at) * 1_000];
    });
  }

  /** Waits until lbd has found the address of the pool with this index free: then it asks for the next one. */
  async function probed(index: number, from: number): Promise<void> {
    const next = new RegExp(`who-has 10\\.77\\.0\\.${201 + index} `);
    await waitFor(() => framesOfHost(next).length > from, {
      describe: `probes up to 10.77.0.${201 + index}`,
      timeoutMs: 30_000,
    });
  }

  test('a new Service gets another address when a machine has come since the last probe', async () => {
    const before = framesOfHost(/who-has 10\.77\.0\.203 /).length;
    const lbd = await scenario.startLbd({ pool: POOL });
    // Silence of the last 100 ms counts without another question, so lbd goes on to the next addresses first.
    await probed(2, before);
    await scenario.rival.ipBatch([`addr add ${VIP}/32 dev eth0`]);
    await scenario.api.createService({ name: 'web' });
    const { addresses } = await waitFor(
      async () => (await lbd.status()).services.find(({ state }) => state === 'announced'),
      { describe: 'an announced Service' },
    );
    assert.deepEqual(addresses, ['10.77.0.201']);
    assert.equal(await shown(scenario.host, VIP), undefined);
    assert.equal(framesOfHost(new RegExp(`${VIP} is-at`)).length, 0, 'the host never answered for it');
    const { pools } = await lbd.status();
    assert.deepEqual(
      pools[0]?.blocked.map(({ ip }) => ip),
      [VIP],
    );
  });

  for (const { that, isNamed, wish } of [
    { that: '', isNamed: false, wish: () => ({}) },
    {
      that: ' that name their address',
      isNamed: true,
      wish: (index: number) => ({ annotations: { 'lbd.io/addresses': `10.77.0.${230 + index}` } }),
    },
  ]) {
    test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when it gets ten Services at once${that}`, async (context) => {
      const before = framesOfHost(/who-has 10\.77\.0\.215 /).length;
      const lbd = await scenario.startLbd({ pool: POOL });
      await probed(AHEAD - 2, before);
      // Probes for named addresses cannot wait. They add to the frames of the second before (docs/switches.md).
      const isQuiet = () =>
        framesOfHost(/who-has 10\.77\.0\.215 /).length >= before + 3 &&
        Date.now() > Math.max(...framesOfHost()) + 1_000;
      if (isNamed)
        await waitFor(isQuiet, { describe: 'the end of the probes for free addresses', timeoutMs: 30_000 });
      const from = labTimeMs();
      const countedFrom = Date.now() - 1_000;
      const names = Array.from({ length: 10 }, (_, index) => `web-${index}`);
      await Promise.all(names.map((name, index) => scenario.api.createService({ name, ...wish(index) })));
      await lbd.waitForStatus(
        ({ addresses }) => addresses.filter(({ state }) => state === 'held').length === 10,
        {
          describe: 'ten addresses',
        },
      );
      const heldMs = labTimeMs() - from;
      await lbd.waitForStatus(
        ({ addresses }) => addresses.every(({ announcements }) => announcements === 5),
        {
          describe: 'five announcements of each address',
          timeoutMs: 60_000,
        },
      );
      // The lbd of another test may have ended shortly before this one began.
      const times = framesOfHost().filter((at) => at >= countedFrom);
      const most = Math.max(
        ...times.map((at) => times.filter((other) => other >= at && other < at + 1_000).length),
      );
      context.diagnostic(`held after ${heldMs.toFixed(0)} ms, at most ${most} frames in a second`);
      assert.ok(times.length >= 10 * (1 + 2 * 5));
      const first = times.find((at) => times.filter((o) => o >= at && o < at + 1_000).length === most) ?? 0;
      const worst = capture.lines.filter(({ text }) => {
        const at = Number(text.split(' ')[0]) * 1_000;
        return at >= first && at < first + 1_000;
      });
      assert.ok(
        most < PORT_LIMIT,
        `${most} frames in a second:\n${worst.map(({ text }) => text).join('\n')}`,
      );
    });
  }

  test('a machine that takes one of 40 addresses is shown within 10 s, and the host keeps the address', async (context) => {
    const lbd = await scenario.startLbd({ pool: POOL });
    const names = Array.from({ length: 40 }, (_, index) => `web-${index}`);
    await Promise.all(names.map((name) => scenario.api.createService({ name })));
    await lbd.waitForStatus(
      ({ addresses }) => addresses.filter(({ state }) => state === 'held').length === 40,
      {
        describe: '40 addresses',
        timeoutMs: 20_000,
      },
    );
    const services = (await lbd.status()).services;
    // lbd writes Events at a limited rate: those of the new Services first.
    for (const name of names) await scenario.event(name, /Announced/, 60_000);
    for (const ip of ['10.77.0.239', VIP]) {
      await held(lbd, ip);
      const { name = '' } = services.find(({ addresses }) => addresses.some((each) => each === ip)) ?? {};
      const takenAt = labTimeMs();
      await scenario.rival.ipBatch([`addr add ${ip}/32 dev eth0`]);
      const { reason } = await inState(lbd, ip, 'conflict', 10_000);
      context.diagnostic(`${ip}: shown after ${(labTimeMs() - takenAt).toFixed(0)} ms`);
      const { mac } = scenario.rival.nic('eth0');
      assert.match(reason ?? '', new RegExp(mac));
      await scenario.event(name.replace('default/', ''), new RegExp(`AddressConflict.*${mac}`));
      assert.ok(await shown(scenario.host, ip), 'kept');
      assert.equal(addressOf(await lbd.status(), ip)?.repairs, 0);
    }
    await waitFor(
      () => lbd.notifications.received.some(({ text }) => text.startsWith('STATUS=38 of 40 addresses held')),
      {
        describe: 'the two conflicts in the line for systemd',
        timeoutMs: 10_000,
      },
    );
    assert.doesNotMatch((await lbd.lbctl(['status'], { mayFail: true })).stdout, /each address is checked/);
    for (let index = 40; index < 46; index++) await scenario.api.createService({ name: `web-${index}` });
    await lbd.waitForStatus(({ conflictCheckMs = 0 }) => conflictCheckMs > 10_000, {
      describe: 'how long a round takes with more addresses',
      timeoutMs: 20_000,
    });
    assert.match(
      (await lbd.lbctl(['status'], { mayFail: true })).stdout,
      /^ {2}conflicts +each address is checked every (19|21)s$/m,
    );
  });
});

test('a new Service passes over addresses that a machine took since the last probe, whichever host would own them', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, pool: POOL, gossip: SLOW_TIMERS });
  context.after(() => cluster.close());
  const capture = await cluster.client.spawn(['tcpdump', '-i', 'eth0', '-l', '-tnle', 'arp']);
  await capture.waitForLine(/listening on/);
  await cluster.startAll();
  const [first] = cluster.hosts as [LabHost];
  const { kubernetes } = await cluster
    .lbd(first)
    .waitForStatus((status) => status.kubernetes.allocator.holder !== undefined, {
      describe: 'an allocator',
    });
  const allocator = cluster.lab.host(kubernetes.allocator.holder ?? '');
  await waitFor(
    () =>
      capture.lines.some(
        ({ text }) => text.startsWith(macOf(allocator)) && text.includes('who-has 10.77.0.206 '),
      ),
    {
      describe: 'probes up to 10.77.0.206',
      timeoutMs: 30_000,
    },
  );
  await cluster.lab
    .host('judge')
    .ipBatch([0, 1, 2].map((index) => `addr add 10.77.0.${200 + index}/32 dev eth0`));
  await cluster.lab.api.createService({ name: 'web' });
  await cluster.lab.api.waitForService(
    'web',
    ({ status }) => status?.loadBalancer?.ingress?.[0]?.ip === '10.77.0.203',
  );
  await cluster.ownerOf('10.77.0.203');
  await capture.waitForLine(/Reply 10\.77\.0\.203 is-at/);
  const announced = capture.lines.filter(({ text }) => /Reply 10\.77\.0\.20[0-2] is-at/.test(text));
  assert.deepEqual(announced, [], 'no host announces an address of the other machine');
});

test('no host and no condition calls an address announced while its owner leaves it to another machine', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, pool: POOL, gossip: SLOW_TIMERS });
  context.after(() => cluster.close());
  const { api } = cluster.lab;
  const machine = cluster.lab.host('judge');
  // As after a migration. Two hosts own these, so at least one of them is not the allocator.
  const ips = ['10.77.0.200', '10.77.0.201', '10.77.0.202'];
  await machine.ipBatch(ips.map((ip) => `addr add ${ip}/32 dev eth0`));
  for (const [index, ip] of ips.entries()) {
    await api.createService({ name: `web-${index}` });
    const status = { loadBalancer: { ingress: [{ ip }] } };
    await api.expect(
      'PATCH',
      `/api/v1/namespaces/default/services/web-${index}/status`,
      { status },
      'application/merge-patch+json',
    );
  }
  const allSay = async (state: string, conflicts: number) => {
    for (const host of cluster.hosts) {
      await cluster
        .lbd(host)
        .waitForStatus(
          ({ services, problems }) =>
            services.filter((each) => each.state === state).length === ips.length &&
            problems.filter(({ code }) => code === 'address-conflict').length === conflicts,
          { describe: `${conflicts} conflicts in the status of ${host.name}`, timeoutMs: 60_000 },
        );
    }
    const isSaid = async (index: number) => {
      const { status } = await api.getService(`web-${index}`);
      const isTrue = status?.conditions?.find(({ type }) => type === ANNOUNCED)?.status === 'True';
      return isTrue === (state === 'announced');
    };
    for (const index of ips.keys())
      await waitFor(() => isSaid(index), {
        describe: `the condition of a Service that is ${state}`,
        timeoutMs: 30_000,
      });
  };
  await cluster.startAll();
  await allSay('allocated', ips.length);
  await machine.ipBatch(ips.map((ip) => `addr del ${ip}/32 dev eth0`));
  await allSay('announced', 0);
});
