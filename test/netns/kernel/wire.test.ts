import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { Wire } from '../../../src/iface/io/wire.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import {
  type ArpMessage,
  encodeArpAnnouncement,
  encodeArpProbe,
  encodeArpRequest,
} from '../../../src/iface/wire/arp-codec.ts';
import { arpNdpSenderOf } from '../../../src/iface/wire/arp-ndp-sender.ts';
import { requestFrame, routineProbeFrame, unicastProbeFrame } from '../../../src/iface/wire/frames.ts';
import { encodeNaAnnouncement, encodeNsProbe, type NdMessage } from '../../../src/iface/wire/nd-codec.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { seededRandom } from '../../../src/lib/prng.ts';
import { bootTimeMs } from '../../../src/sys/clock.ts';
import { AF_PACKET, ETH_P_ARP, SOCK_RAW } from '../../../src/sys/constants.ts';
import { sockaddrPacket } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, type OtherHost, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPTIONS = { skip: SKIP };
const OUR_MAC = '02:00:00:00:00:01' as Mac;
const THEIR_MAC = '02:00:00:00:00:02' as Mac;

/** nic0 here and nic0 on another host, connected by one cable; deleted after the test. */
async function makeCable(t: TestContext): Promise<{ readonly nic: IfIndex; readonly other: OtherHost }> {
  const other = await startOtherHost();
  t.after(() => spawnSync('ip', ['link', 'del', 'nic0']));
  layCable(other);
  await joined(other, '2');
  return { nic: indexOf('nic0'), other };
}

/** The kernel joins the solicited-node group of a new address later, in a work queue (addrconf_dad_begin()). */
async function joined(other: OtherHost, suffix: string): Promise<void> {
  const group = `ff02::1:ff00:${suffix}`;
  await waitFor(() => other.ip('-6 maddr show dev peer0').split(/\s+/).includes(group), { describe: group });
}

function layCable(other: OtherHost, ...index: readonly string[]): void {
  ip(
    ['link add nic0', ...index, `address ${OUR_MAC} type veth peer name peer0 address ${THEIR_MAC}`].join(
      ' ',
    ),
  );
  ip(`link set peer0 netns ${other.pid}`);
  ip('link set nic0 up');
  ip('addr add 192.0.2.1/24 dev nic0');
  ip('addr add 2001:db8::1/64 dev nic0 nodad');
  other.ip('link set peer0 up');
  other.ip('addr add 192.0.2.2/24 dev peer0');
  other.ip('addr add 2001:db8::2/64 dev peer0 nodad');
}

type Heard = {
  readonly ifIndex: IfIndex;
  readonly message: ArpMessage | NdMessage;
  readonly at: number;
  readonly hasWaited: boolean;
};

function open(t: TestContext): { readonly wire: Wire; readonly heard: Heard[] } {
  const heard: Heard[] = [];
  const onFrame = (ifIndex: IfIndex, message: ArpMessage | NdMessage, at: number, hasWaited: boolean) =>
    heard.push({ ifIndex, message, at, hasWaited });
  const wire = new Wire({ logger: SILENT_LOGGER, onFrame });
  t.after(() => wire.close());
  return { wire, heard };
}

function claims(heard: readonly Heard[]): readonly string[] {
  return heard.map(({ message }) => {
    const { ip: address, mac, kind } = arpNdpSenderOf(message);
    return `${mac} ${kind} ${address}`;
  });
}

test('the host that has the address answers a probe, in both families', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  const before = bootTimeMs();
  const frames = [encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip), encodeNsProbe(OUR_MAC, '2001:db8::2' as Ip)];
  assert.deepEqual(wire.send(nic, frames), { sent: 2, unsent: [] });
  const expected = [`${THEIR_MAC} has 192.0.2.2`, `${THEIR_MAC} has 2001:db8::2`];
  await waitFor(() => expected.every((claim) => claims(heard).includes(claim)), { describe: 'both answers' });
  assert.ok(heard.every((each) => each.ifIndex === nic && each.at >= before && each.at <= bootTimeMs()));
  assert.equal(wire.counters().sent, 2);
});

test(
  'a host answers a unicast probe by unicast, and only for an address that it has, in both families',
  OPTIONS,
  async (t) => {
    const { nic, other } = await makeCable(t);
    const { wire, heard } = open(t);
    wire.watch(nic, OUR_MAC);
    other.ip('addr add 192.0.2.10/32 dev peer0 noprefixroute');
    other.ip('addr add 2001:db8::10/128 dev peer0 nodad noprefixroute');
    await joined(other, '10');
    const ours = '2001:db8::1' as Ip;
    const asked = ['192.0.2.10', '192.0.2.2', '2001:db8::10', '2001:db8::2'] as unknown as readonly Ip[];
    const ask = (ips: readonly Ip[]) =>
      wire.send(
        nic,
        ips.map((each) => unicastProbeFrame(OUR_MAC, each, THEIR_MAC, ours)),
      );
    ask(asked);
    const has = (address: string) => `${THEIR_MAC} has ${address}`;
    await waitFor(() => asked.every((each) => claims(heard).includes(has(each))), {
      describe: 'four answers',
    });
    const answers = heard.filter(({ message }) => asked.includes(arpNdpSenderOf(message).ip));
    assert.deepEqual([...new Set(answers.map(({ message }) => message.ethernetDestination))], [OUR_MAC]);

    other.ip('addr del 192.0.2.10/32 dev peer0');
    other.ip('addr del 2001:db8::10/128 dev peer0');
    heard.length = 0;
    ask(asked);
    await waitFor(() => claims(heard).filter((claim) => /::2$|\.2$/.test(claim)).length >= 2, {
      describe: 'answers for the addresses that are still there',
    });
    assert.ok(!claims(heard).some((claim) => claim.endsWith('10')), claims(heard).join());
  },
);

test('a host answers a request that we send from our own address', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  wire.send(nic, [
    requestFrame(OUR_MAC, '192.0.2.1' as Ip, '192.0.2.2' as Ip),
    requestFrame(OUR_MAC, '2001:db8::1' as Ip, '2001:db8::2' as Ip),
  ]);
  const expected = [`${THEIR_MAC} has 192.0.2.2`, `${THEIR_MAC} has 2001:db8::2`];
  await waitFor(() => expected.every((claim) => claims(heard).includes(claim)), {
    describe: 'both answers',
  });
});

test('onFrame receives probes of another host, but not our own frames', OPTIONS, async (t) => {
  const { nic, other } = await makeCable(t);
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  wire.send(nic, [encodeArpProbe(OUR_MAC, '192.0.2.77' as Ip)]);
  other.ip('addr add 2001:db8::99/64 dev peer0');
  // A neighbour solicitation for an address that no host here has goes to a multicast group that this NIC need not have
  // joined. veth receives all groups.
  await waitFor(() => claims(heard).includes(`${THEIR_MAC} wants 2001:db8::99`), { describe: 'its probe' });
  assert.ok(!claims(heard).some((claim) => claim.startsWith(OUR_MAC)));
});

test('announcements make the neighbour cache the address with our MAC', OPTIONS, async (t) => {
  const { nic, other } = await makeCable(t);
  const { wire } = open(t);
  wire.watch(nic, OUR_MAC);
  // Another machine had both addresses, as before a failover.
  for (const address of ['192.0.2.10', '2001:db8::10']) {
    other.ip(`neigh add ${address} lladdr 02:00:00:00:00:99 dev peer0 nud stale`);
  }
  const neighbours = () => other.ip('neigh show dev peer0');
  const at = (address: string) => neighbours().match(new RegExp(`^${address} lladdr (\\S+)`, 'm'))?.[1];
  wire.send(nic, [
    encodeArpAnnouncement(OUR_MAC, '192.0.2.10' as Ip, 'request'),
    encodeArpAnnouncement(OUR_MAC, '192.0.2.10' as Ip, 'reply'),
    encodeNaAnnouncement(OUR_MAC, '2001:db8::10' as Ip),
  ]);
  await waitFor(() => at('192.0.2.10') === OUR_MAC && at('2001:db8::10') === OUR_MAC, {
    describe: 'the neighbour to believe it',
  });
});

test('frames arrive again when a NIC goes down and comes back', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  ip('link set nic0 down');
  const probe = [encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip)];
  const down = wire.send(nic, probe);
  assert.deepEqual([down.sent, down.unsent, down.error], [0, [0], 'sendmmsg: ENETDOWN']);
  ip('link set nic0 up');
  await waitFor(
    () => {
      wire.send(nic, probe);
      return claims(heard).includes(`${THEIR_MAC} has 192.0.2.2`);
    },
    { describe: 'an answer after the NIC came back' },
  );
});

test('frames arrive when a NIC that was down when watch() was called comes up', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  ip('link set nic0 down');
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  ip('link set nic0 up');
  await waitFor(
    () => wire.send(nic, [encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip)]).sent === 1 && heard.length > 0,
    { describe: 'an answer' },
  );
});

test(
  'frames arrive again, without another watch(), when a NIC is deleted and created with the same index',
  OPTIONS,
  async (t) => {
    const { nic, other } = await makeCable(t);
    const { wire, heard } = open(t);
    wire.watch(nic, OUR_MAC);
    ip('link del nic0');
    const probe = [encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip)];
    await waitFor(() => wire.send(nic, probe).error !== undefined, { describe: 'an error' });
    layCable(other, 'index', String(nic));
    assert.equal(indexOf('nic0'), nic);
    await waitFor(() => wire.send(nic, probe).sent === 1 && heard.length > 0, { describe: 'an answer' });
  },
);

test(
  'send() drops the frame and gives the reason when the NIC is absent or not watched',
  OPTIONS,
  async (t) => {
    const { wire } = open(t);
    const frame = encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip);
    const absent = 99_999 as IfIndex;
    assert.deepEqual(wire.send(absent, [frame]), {
      sent: 0,
      unsent: [0],
      error: 'interface 99999 is not watched',
    });
    wire.watch(absent, OUR_MAC);
    assert.match(wire.send(absent, [frame]).error ?? '', /^bind\(.*\): ENODEV/);
    assert.equal(wire.counters().unsent, 2);
    wire.unwatch(absent);
    wire.unwatch(absent);
  },
);

test('hostile frames are counted by reason and harm nothing', OPTIONS, async (t) => {
  const { wire, heard, sender } = listening(t);
  const random = seededRandom(1);
  const samples = [
    encodeArpRequest(THEIR_MAC, '192.0.2.66' as Ip, '192.0.2.1' as Ip),
    encodeNaAnnouncement(THEIR_MAC, '2001:db8::66' as Ip),
    encodeNsProbe(THEIR_MAC, '2001:db8::66' as Ip),
  ];
  for (let round = 0; round < 50; round++) {
    const batch = Array.from({ length: 100 }, (_, at) => {
      const frame = Uint8Array.from(samples[at % samples.length] ?? []);
      for (let change = 0; change < 4; change++) {
        // Keep the EtherType, so that the frame is received.
        frame[14 + Math.floor(random() * (frame.length - 14))] = Math.floor(random() * 256);
      }
      return { bytes: frame.subarray(0, 14 + Math.floor(random() * (frame.length - 13))) };
    });
    sender.sendMany(batch);
    await new Promise((resolve) => setImmediate(resolve));
  }
  sender.send(encodeArpRequest(THEIR_MAC, '192.0.2.67' as Ip, '192.0.2.1' as Ip));
  await waitFor(() => claims(heard).includes(`${THEIR_MAC} has 192.0.2.67`), { describe: 'a good frame' });
  const { refused } = wire.counters();
  const count = Object.values(refused).reduce((sum, each) => sum + each, 0);
  assert.ok(count > 1_000, JSON.stringify(refused));
  assert.ok((refused.truncated ?? 0) > 0 && (refused['bad-checksum'] ?? 0) > 0, JSON.stringify(refused));
});

test('frames of VLANs that the host does not have are ignored', OPTIONS, async (t) => {
  const { heard, sender } = listening(t);
  const claim = (number: number) => [
    encodeArpAnnouncement(THEIR_MAC, `192.0.2.${number}` as Ip, 'request'),
    encodeNaAnnouncement(THEIR_MAC, `2001:db8::${number}` as Ip),
  ];
  for (const frame of claim(66)) {
    const toUs = Uint8Array.from(frame);
    toUs.set([2, 0, 0, 0, 0, 1]);
    for (const each of [frame, toUs]) sender.send(tagged(each, 100));
  }
  for (const frame of claim(67)) sender.send(tagged(frame, 0));
  for (const frame of claim(68)) sender.send(frame);
  const expected = ['192.0.2.67', '2001:db8::67', '192.0.2.68', '2001:db8::68'].map(
    (address) => `${THEIR_MAC} has ${address}`,
  );
  await waitFor(() => expected.every((each) => claims(heard).includes(each)), {
    describe: 'what has a priority only, and what has no tag',
  });
  assert.deepEqual(
    claims(heard).filter((each) => each.endsWith('66')),
    [],
  );
});

/** The frame with an IEEE 802.1Q tag for this VLAN, with priority 5. */
function tagged(frame: Uint8Array, vlan: number): Uint8Array {
  const tag = [0x81, 0x00, 0xa0 | (vlan >> 8), vlan & 0xff];
  return Uint8Array.from([...frame.subarray(0, 12), ...tag, ...frame.subarray(12)]);
}

/** A wire, and a socket at the other end of its cable. */
function listening(t: TestContext): {
  readonly wire: Wire;
  readonly heard: Heard[];
  readonly sender: RawSocket;
} {
  ip('link add nic0 type veth peer name peer0');
  t.after(() => ip('link del nic0'));
  ip(`link set nic0 address ${OUR_MAC} up`);
  ip(`link set peer0 address ${THEIR_MAC} up`);
  const { wire, heard } = open(t);
  wire.watch(indexOf('nic0'), OUR_MAC);
  const sender = new RawSocket(AF_PACKET, SOCK_RAW, 0);
  t.after(() => sender.close());
  sender.bind(sockaddrPacket(indexOf('peer0'), ETH_P_ARP));
  return { wire, heard, sender };
}

const LOOKUP = encodeArpRequest(THEIR_MAC, '192.0.2.66' as Ip, '192.0.2.9' as Ip);
const arpOf = (heard: readonly Heard[]) => heard.filter(({ message }) => message.kind === 'arp');

test(
  'ordinary ARP requests are queued while they arrive in a burst, and other frames overtake them',
  OPTIONS,
  async (t) => {
    const { heard, sender } = listening(t);
    const hears = async (count: number): Promise<void> => {
      while (arpOf(heard).length < count) await nextTurn(undefined, { signal: t.signal });
    };
    t.mock.timers.enable({ apis: ['setTimeout'] });
    sender.sendMany([{ bytes: LOOKUP }, { bytes: LOOKUP }]);
    await hears(2);
    sender.send(LOOKUP);
    sender.send(encodeArpProbe(THEIR_MAC, '192.0.2.70' as Ip));
    sender.send(encodeArpAnnouncement(THEIR_MAC, '192.0.2.71' as Ip, 'request'));
    await hears(4);
    assert.deepEqual(claims(arpOf(heard).slice(2)), [
      `${THEIR_MAC} wants 192.0.2.70`,
      `${THEIR_MAC} has 192.0.2.71`,
    ]);
    t.mock.timers.tick(20);
    await hears(5);
    assert.deepEqual(claims(arpOf(heard).slice(4)), [`${THEIR_MAC} has 192.0.2.66`]);
    assert.deepEqual(
      arpOf(heard).map(({ hasWaited }) => hasWaited),
      [false, false, false, false, true],
    );
  },
);

test('a request after a quiet period is not marked as delayed', OPTIONS, async (t) => {
  const { heard, sender } = listening(t);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  sender.sendMany([{ bytes: LOOKUP }, { bytes: LOOKUP }]);
  while (arpOf(heard).length < 2) await nextTurn(undefined, { signal: t.signal });
  t.mock.timers.tick(20);
  await nextTurn();
  sender.send(LOOKUP);
  while (arpOf(heard).length < 3) await nextTurn(undefined, { signal: t.signal });
  assert.equal(arpOf(heard)[2]?.hasWaited, false);
});

test('a routine probe is answered by the kernel that has the address', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  wire.send(nic, [routineProbeFrame(OUR_MAC, '192.0.2.2' as Ip)]);
  await waitFor(() => claims(heard).includes(`${THEIR_MAC} has 192.0.2.2`), { describe: 'the answer' });
});

test(
  'routine probes of other hosts are not received, and other frames with padding are',
  OPTIONS,
  async (t) => {
    const { heard, sender } = listening(t);
    const padded = (frame: Uint8Array, padding = '') =>
      Buffer.concat([frame, Buffer.from(padding), Buffer.alloc(18)], 60);
    const routine = routineProbeFrame(THEIR_MAC, '192.0.2.70' as Ip);
    sender.send(routine);
    sender.send(padded(routine));
    // An ordinary request from a host's own address, which would count as a lookup without the mark.
    const request = requestFrame(THEIR_MAC, '192.0.2.2' as Ip, '192.0.2.70' as Ip);
    sender.send(routineProbeFrame(THEIR_MAC, '192.0.2.70' as Ip, request));
    sender.send(padded(encodeArpProbe(THEIR_MAC, '192.0.2.71' as Ip)));
    sender.send(padded(encodeArpAnnouncement(THEIR_MAC, '192.0.2.72' as Ip, 'request'), 'lbd?'));
    await waitFor(() => claims(heard).includes(`${THEIR_MAC} has 192.0.2.72`), {
      describe: 'the last frame',
    });
    assert.deepEqual(claims(arpOf(heard)), [`${THEIR_MAC} wants 192.0.2.71`, `${THEIR_MAC} has 192.0.2.72`]);
  },
);

test('a reply is received although a switch has copied the mark of the probe into it', OPTIONS, async (t) => {
  const { heard, sender } = listening(t);
  const vip = '192.0.2.73' as Ip;
  sender.send(routineProbeFrame(THEIR_MAC, vip, encodeArpAnnouncement(THEIR_MAC, vip, 'reply')));
  await waitFor(() => claims(heard).includes(`${THEIR_MAC} has ${vip}`), { describe: 'the reply' });
});

test(
  'a NIC that goes down keeps its sockets, so it receives frames as soon as it is up again',
  OPTIONS,
  async (t) => {
    const { wire, heard, sender } = listening(t);
    // Without timers, a closed socket would stay closed.
    t.mock.timers.enable({ apis: ['setTimeout'] });
    ip('link set nic0 down');
    await nextTurn();
    await nextTurn();
    ip('link set nic0 up');
    assert.doesNotMatch(wire.send(indexOf('nic0'), [LOOKUP]).error ?? '', /broke/);
    while (arpOf(heard).length === 0) {
      sender.sendMany([{ bytes: encodeArpProbe(THEIR_MAC, '192.0.2.70' as Ip) }]);
      await nextTurn(undefined, { signal: t.signal });
    }
  },
);

test('a storm of requests does not displace an announcement', OPTIONS, async (t) => {
  const { heard, sender } = listening(t);
  // More than the socket holds.
  for (let count = 0; count < 10_000; count++) sender.send(LOOKUP);
  sender.send(encodeArpAnnouncement(THEIR_MAC, '192.0.2.71' as Ip, 'request'));
  await waitFor(() => claims(heard).includes(`${THEIR_MAC} has 192.0.2.71`), {
    describe: 'the announcement',
  });
  const place = claims(heard).indexOf(`${THEIR_MAC} has 192.0.2.71`);
  assert.ok(place < 1_000, `it waited behind ${place} requests`);
});

test('unwatch() inside onFrame stops the frames of that NIC', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  const { wire: witness, heard } = open(t);
  witness.watch(nic, OUR_MAC);
  let count = 0;
  const wire = new Wire({
    logger: SILENT_LOGGER,
    onFrame: (ifIndex) => {
      count += 1;
      wire.unwatch(ifIndex);
    },
  });
  t.after(() => wire.close());
  wire.watch(nic, OUR_MAC);
  wire.send(nic, Array<Uint8Array>(20).fill(encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip)));
  const answers = () => claims(heard).filter((claim) => claim === `${THEIR_MAC} has 192.0.2.2`);
  await waitFor(() => count > 0 && answers().length === 20, { describe: 'all answers, by another socket' });
  assert.equal(count, 1);
});

test('readBacklog() delivers the replies that one event loop turn leaves queued', OPTIONS, async (t) => {
  const { nic } = await makeCable(t);
  // The socket that was bound first gets each frame last. It shows without a turn of the event loop that all answers are queued.
  const witness = new RawSocket(AF_PACKET, SOCK_RAW, 0);
  t.after(() => witness.close());
  witness.bind(sockaddrPacket(nic, ETH_P_ARP));
  let queued = 0;
  witness.startPolling({
    onDatagrams: (datagrams) => {
      queued += datagrams.length;
    },
    onError: assert.ifError,
    onThrow: assert.ifError,
  });
  const { wire, heard } = open(t);
  wire.watch(nic, OUR_MAC);
  const probes = Array.from({ length: 200 }, () => encodeArpProbe(OUR_MAC, '192.0.2.2' as Ip));
  assert.equal(wire.send(nic, probes).sent, probes.length);
  for (const until = bootTimeMs() + TIMEOUT_MS; queued < probes.length; witness.deliverNow())
    assert.ok(bootTimeMs() < until, `${queued} answers`);

  const answers = () => claims(heard).filter((claim) => claim === `${THEIR_MAC} has 192.0.2.2`).length;
  while (answers() === 0) await nextTurn();
  assert.ok(answers() < probes.length);
  wire.readBacklog();
  assert.equal(answers(), probes.length);
});
