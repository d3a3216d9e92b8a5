import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import type { MemberName } from '../../../../../src/election/types.ts';
import {
  MADE_UP_VERDICT_MS,
  MAX_TESTED_HOSTS,
  MIN_GAP_MS,
  SourceFilterTest,
} from '../../../../../src/features/keep-connections/source-filter/io/source-filter-test.ts';
import type { TestPacket } from '../../../../../src/features/keep-connections/source-filter/io/test-packets.ts';
import type { Nic } from '../../../../../src/iface/host/nic.ts';
import { EMPTY_HOST } from '../../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import { type Ip, prefixOf } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { buildElection } from '../../../builders/election.ts';

const [VIP, CLIENT] = ['10.0.0.200', '192.0.2.1'] as [Ip, Ip];
const SUBNET = prefixOf(VIP, 24);
const ipOf = (number: number) => `10.0.0.${number}` as Ip;
const macOf = (number: number) => `02:00:00:00:00:${String(number).padStart(2, '0')}` as Mac;

/** Hosts with the real test, on a model of a switch. Only h1 has a connection. */
function lab(t: TestContext, count = 2) {
  const world = {
    nowMs: 0,
    drops: (_packet: TestPacket): boolean => false,
    isMadeUp: false,
    /** The hosts that do not accept requests, and those that keep no connections. */
    deaf: new Set<number>(),
    disabled: new Set<number>(),
    sent: [] as TestPacket[],
  };
  const numbers = Array.from({ length: count }, (_, index) => index + 1);
  const members = numbers.map((number) => {
    const segments = [{ ip: ipOf(number), subnet: SUBNET, mac: macOf(number) }];
    return { name: `h${number}`, meta: { segments, endpoint: { ip: ipOf(number), port: number } } };
  });
  const arrived = new Set<number>();
  const hosts: SourceFilterTest[] = numbers.map((number) => {
    const from = `h${number}` as MemberName;
    const { peers } = buildElection({ name: from, members });
    const nic: Nic = { ifIndex: 2 as IfIndex, name: 'eth0', mac: macOf(number), up: true, subnets: [SUBNET] };
    const selected = { v4: new Set([nic.ifIndex]), v6: new Set<IfIndex>() };
    const host = new SourceFilterTest({
      peers: () => peers,
      host: () => ({ ...EMPTY_HOST, nics: [nic], selected, ownAddresses: new Map([[ipOf(number), 'eth0']]) }),
      async sendReport({ port }, body, topic = 'status') {
        if (!world.deaf.has(port)) void hosts[port - 1]?.receive({ from, body, topic });
        return !world.deaf.has(port);
      },
      sample: async () =>
        number === 1 ? [{ nic, client: CLIENT, vip: VIP, port: 80, isMadeUp: world.isMadeUp }] : [],
      isEnabled: () => !world.disabled.has(number),
      packets: {
        send(_nic, _mac, packets) {
          world.sent.push(...packets);
          for (const packet of packets) if (!world.drops(packet)) arrived.add(packet.sequence);
          return true;
        },
        listen: (_nic, _vip, sequences) => ({
          until: async () => arrived.intersection(new Set(sequences)),
          close: () => {},
        }),
      },
      gossipMeta: () => {},
      logger: SILENT_LOGGER,
      now: () => instant(world.nowMs),
    });
    t.after(() => host.close());
    return host;
  });
  const [h1 = assert.fail(), h2 = assert.fail()] = hosts;
  const result = async () => [await h1.testNow(), h1.facts.filteredSenders];
  return { world, h1, h2, result, peerOfH2: buildElection({ name: 'h2', members }).peers.others };
}

const isFromClient = ({ source }: TestPacket) => source === CLIENT;
const H2_IS_FILTERED = [false, [`${macOf(2)} v4`]];

test('behind an ordinary switch, one packet from the client and one control pass the test', async (t) => {
  const { world, result } = lab(t);
  assert.deepEqual(await result(), [true, []]);
  assert.deepEqual(
    world.sent.map(({ source }) => source),
    [CLIENT, ipOf(2)],
  );
});

test('a source filter is gossiped until a later test passes', async (t) => {
  const { world, h1, result } = lab(t);
  world.drops = isFromClient;
  assert.deepEqual(await result(), H2_IS_FILTERED);
  world.nowMs = 100 * MADE_UP_VERDICT_MS;
  h1.membersChanged();
  assert.equal(h1.facts.filteredSenders?.length, 1);
  world.drops = () => false;
  assert.deepEqual(await result(), [true, []]);
});

test('two lost packets are no filter', async (t) => {
  const { world, result } = lab(t);
  let losses = 2;
  world.drops = (packet) => isFromClient(packet) && losses-- > 0;
  assert.deepEqual(await result(), [true, []]);
});

test('a link that loses everything fails the test, but changes no verdict', async (t) => {
  const { world, result } = lab(t);
  world.drops = () => true;
  assert.deepEqual(await result(), [false, []]);
});

for (const kind of ['deaf', 'disabled'] as const)
  test(`a ${kind} host sends no packet, and fails no test`, async (t) => {
    const { world, result } = lab(t);
    world[kind].add(2);
    assert.deepEqual([await result(), world.sent], [[true, []], []]);
  });

test('the verdict of a made-up client expires', async (t) => {
  const { world, h1, result } = lab(t);
  Object.assign(world, { drops: isFromClient, isMadeUp: true });
  assert.deepEqual(await result(), H2_IS_FILTERED);
  world.nowMs = MADE_UP_VERDICT_MS;
  h1.membersChanged();
  assert.deepEqual(h1.facts.filteredSenders, []);
});

test('a host that forwards packets gets them tested, at most once a minute', async (t) => {
  const { world, h2, peerOfH2 } = lab(t);
  const testsAt = async (nowMs: number) => {
    world.nowMs = nowMs;
    h2.requestTests(peerOfH2, 'in-use');
    await turn();
    return world.sent.filter(isFromClient).length;
  };
  const gapMs = MIN_GAP_MS['in-use'];
  assert.deepEqual([await testsAt(0), await testsAt(gapMs - 1), await testsAt(gapMs)], [1, 1, 2]);
});

test('a test covers a limited number of hosts', async (t) => {
  const { world, result } = lab(t, MAX_TESTED_HOSTS + 5);
  await result();
  assert.equal(world.sent.filter(isFromClient).length, MAX_TESTED_HOSTS);
});
