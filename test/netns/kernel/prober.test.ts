import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { PingLoop } from '../../support/clients/ping-loop.ts';
import { Prober } from '../../support/clients/prober.ts';
import { type Answer, duplicates, longestGap, tenures } from '../../support/clients/prober-log.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { waitFor } from '../../support/wait.ts';

const V4 = '10.77.0.200';
const V6 = 'fd77::200';
const HOSTS = { h1: {}, h2: {}, client: {} };

describe('in a lab', () => {
  let lab: Lab;

  before(async () => {
    lab = await createLab({ hosts: HOSTS });
  });
  after(() => lab?.close());
  afterEach(() => Promise.all(['h1', 'h2'].map((name) => lab.host(name).resetNic())));

  test('Prober sees the kernel answer for a v4 and a v6 address from the time it is added until it is removed', async () => {
    const h1 = lab.host('h1');
    await using prober = await Prober.start(lab.host('client'), { addresses: [V4, V6] });
    const addedAfterMs = labTimeMs();
    await add(h1);
    for (const ip of [V4, V6]) {
      const first = await prober.firstAnswer(ip);
      assert.equal(first.mac, h1.nic('eth0').mac);
      assert.ok(first.atMs > addedAfterMs && first.atMs < labTimeMs(), `answered at ${first.atMs}`);
      assert.ok(first.atMs >= first.sentAtMs, JSON.stringify(first));
    }
    await h1.run(['ip', 'addr', 'del', `${V4}/32`, 'dev', 'eth0']);
    const removedBeforeMs = labTimeMs();
    // The other address shows that the prober still runs.
    await probesLater(prober, V6, 10);
    const lastMs = await prober.silence(V4);
    assert.ok(lastMs !== undefined && lastMs < removedBeforeMs);
    assert.deepEqual([...new Set(prober.macs(V4).map(({ mac }) => mac))], [h1.nic('eth0').mac]);
    assert.deepEqual(prober.duplicates(V4), { probes: 0, overlapMs: 0 });
    await prober.stop();
  });

  test('Prober sends at most one probe every intervalMs', async () => {
    await add(lab.host('h1'));
    const fromMs = labTimeMs();
    await using prober = await Prober.start(lab.host('client'), { addresses: [V4], intervalMs: 30 });
    const { probe, sentAtMs } = await probesLater(prober, V4, 10);
    assert.ok(sentAtMs - fromMs >= (probe - 1) * 30, `probe ${probe} after ${sentAtMs - fromMs} ms`);
  });

  test('Prober reports a duplicate, and how long it lasts, when two hosts have the address', async () => {
    const [h1, h2] = [lab.host('h1'), lab.host('h2')];
    await using prober = await Prober.start(lab.host('client'), { addresses: [V4, V6] });
    await add(h1);
    await prober.firstAnswer(V4);
    await add(h2);
    const second = await prober.firstAnswer(V4, { mac: h2.nic('eth0').mac });
    await prober.firstAnswer(V6, { mac: h2.nic('eth0').mac });
    await probesLater(prober, V4, 20);
    await h1.run(['ip', 'addr', 'del', `${V4}/32`, 'dev', 'eth0']);
    const removedMs = labTimeMs();
    await prober.firstAnswer(V4, { sinceMs: removedMs + 50 });
    const found = prober.duplicates(V4);
    assert.ok(found.probes >= 5, `${found.probes} questions answered twice`);
    assert.ok(found.overlapMs > 0 && found.overlapMs <= removedMs - second.atMs + 1, `${found.overlapMs} ms`);
    assert.deepEqual(
      [...new Set(prober.macs(V4).map(({ mac }) => mac))],
      [h1.nic('eth0').mac, h2.nic('eth0').mac],
    );
    assert.ok(prober.duplicates(V6).probes > 0);
  });

  test('Prober measures the gap while a host is isolated', async () => {
    const h1 = lab.host('h1');
    await add(h1);
    const client = lab.host('client');
    const { ip: other } = lab.host('h2');
    await using prober = await Prober.start(client, { addresses: [V4, other] });
    await prober.firstAnswer(V4);
    const pings = await PingLoop.start(client, h1.ip);
    const cutMs = labTimeMs();
    await lab.segment().disconnect(h1);
    const isolatedMs = labTimeMs();
    await probesLater(prober, other, 10);
    await pingsLater(client, 'OutEchos');
    const connectingMs = labTimeMs();
    await lab.segment().connect(h1);
    const { atMs } = await prober.firstAnswer(V4, { sinceMs: labTimeMs() });
    const gap = prober.longestGap(V4, { fromMs: cutMs });
    assert.ok(
      gap !== undefined && gap.ms >= connectingMs - isolatedMs && gap.toMs <= atMs,
      JSON.stringify(gap),
    );
    await pingsLater(client, 'InEchoReps');
    const { sent, received, longestLossMs } = await pings.stop();
    assert.ok(longestLossMs > 0);
    assert.ok(sent > received);
  });

  test('Prober reports the announcements and probes of other hosts', async () => {
    const h1 = lab.host('h1');
    await using prober = await Prober.start(lab.host('client'), { addresses: [V4] });
    const arping = (...args: string[]) =>
      h1.run(['arping', '-q', '-c', '1', '-i', 'eth0', ...args], { mayFail: true });
    // The kernel's duplicate address detection, started at once instead of after a second or two.
    const sysctls =
      'cd /proc/sys/net/ipv6; echo 1 >conf/eth0/ndisc_notify; echo 0 >conf/eth0/router_solicitation_delay; echo 20 >neigh/eth0/retrans_time_ms';
    await h1.run(['sh', '-c', sysctls]);
    await add(h1);
    await h1.run(['ip', 'addr', 'add', 'fd77::201/128', 'dev', 'eth0']);
    await Promise.all([
      arping('-U', '-S', V4, V4),
      arping('-U', '-P', '-S', V4, V4),
      arping('-0', '10.77.0.201'),
    ]);
    for (const [ip, kind] of [
      [V4, 'arp-announcement'],
      [V4, 'arp-announcement-reply'],
      ['10.77.0.201', 'arp-probe'],
      ['fd77::201', 'ns-probe'],
      ['fd77::201', 'na-unsolicited'],
    ] as const) {
      const seen = await waitFor(() => prober.seen(ip, kind)[0], { describe: `${kind} of ${ip}` });
      assert.equal(seen.mac, h1.nic('eth0').mac, `${kind} of ${ip}`);
    }
  });

  test('Prober.add() starts probing for more addresses', async () => {
    await add(lab.host('h1'));
    await using prober = await Prober.start(lab.host('client'), { addresses: [] });
    prober.add([V4]);
    await prober.firstAnswer(V4);
  });
});

test('longestGap() includes the time at the start and the end of the window', () => {
  const answers = answersAt('a', [10, 20, 50, 60]);
  assert.deepEqual(longestGap(answers), { ms: 30, fromMs: 20, toMs: 50 });
  assert.deepEqual(longestGap(answers, { fromMs: 15, toMs: 200 }), { ms: 140, fromMs: 60, toMs: 200 });
  assert.equal(longestGap([]), undefined);
  assert.deepEqual(longestGap([], { fromMs: 1, toMs: 5 }), { ms: 4, fromMs: 1, toMs: 5 });
});

test('longestGap() ignores any period in which every probe was answered, however late the probes were sent', () => {
  const late = (atMs: number, probe: number): Answer => ({ atMs, mac: 'a', probe, sentAtMs: atMs });
  const answers = [late(10, 1), late(90, 2), late(100, 3), late(130, 5), late(220, 6)];
  assert.deepEqual(longestGap(answers), { ms: 30, fromMs: 100, toMs: 130 });
  assert.deepEqual(longestGap(answers, { fromMs: 20 }), { ms: 30, fromMs: 100, toMs: 130 });
  assert.equal(longestGap(answers.slice(0, 3))?.ms, 0);
});

test('longestGap() counts a late answer as an answer, and a lost probe as a gap', () => {
  const answer = (atMs: number, mac = 'a'): Answer => {
    const probe = Math.floor(atMs / 10);
    return { atMs, mac, probe, sentAtMs: probe * 10 };
  };
  const late = [answer(11), answer(31), answer(32), answer(41)];
  assert.equal(longestGap(late)?.ms, 0);
  assert.equal(longestGap([answer(11), answer(31), answer(41)])?.ms, 20);
  assert.equal(longestGap([answer(11), answer(31), answer(32, 'b'), answer(41)])?.ms, 20, 'two answer one');
  assert.equal(longestGap([answer(11), answer(41), answer(42), answer(51)])?.ms, 30, 'later than that');
});

test('tenures() starts a new tenure after a pause, and keeps MACs apart', () => {
  const answers = merge(answersAt('a', [0, 10, 20, 200, 210]), answersAt('b', [15, 25]));
  assert.deepEqual(tenures(answers, 50), [
    { mac: 'a', firstMs: 0, lastMs: 20, answers: 3 },
    { mac: 'b', firstMs: 15, lastMs: 25, answers: 2 },
    { mac: 'a', firstMs: 200, lastMs: 210, answers: 2 },
  ]);
});

test('duplicates() counts probes that were answered twice, and the time in which tenures overlap', () => {
  const apart = merge(answersAt('a', [0, 10, 20]), answersAt('b', [30, 40]));
  assert.deepEqual(duplicates(apart, 50), { probes: 0, overlapMs: 0 });
  const together = merge(answersAt('a', [0, 10, 20, 30]), answersAt('b', [11, 21, 31, 41]));
  assert.deepEqual(duplicates(together, 50), { probes: 3, overlapMs: 19 });
});

async function add(host: LabHost): Promise<void> {
  await host.ipBatch([`addr add ${V4}/32 dev eth0`, `addr add ${V6}/128 dev eth0 nodad`]);
}

/** Waits for the answer to a probe that is sent at least `count` probes from now. */
async function probesLater(prober: Prober, ip: string, count: number): Promise<Answer> {
  const now = await prober.firstAnswer(ip, { sinceMs: labTimeMs() });
  return waitFor(() => prober.answers(ip).find(({ probe }) => probe > now.probe + count), {
    describe: `${count} more probes`,
  });
}

/** Waits until an ICMP counter of the host's kernel has grown by five. */
async function pingsLater(host: LabHost, counter: 'OutEchos' | 'InEchoReps'): Promise<void> {
  const read = async () => {
    const { stdout } = await host.run(['grep', '^Icmp:', '/proc/net/snmp']);
    const [names = [], values = []] = stdout.split('\n').map((line) => line.split(' '));
    return Number(values[names.indexOf(counter)]);
  };
  const before = await read();
  await waitFor(async () => (await read()) >= before + 5, { describe: `more ${counter}` });
}

/** Answers at these times, to a probe every 10 ms. */
function answersAt(mac: string, times: readonly number[]): readonly Answer[] {
  return times.map((atMs) => {
    const probe = Math.floor(atMs / 10);
    return { atMs, mac, probe, sentAtMs: probe * 10 };
  });
}

function merge(...lists: readonly (readonly Answer[])[]): readonly Answer[] {
  return lists.flat().sort((left, right) => left.atMs - right.atMs);
}
