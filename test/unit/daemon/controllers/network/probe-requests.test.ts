import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  buildProbeRequests,
  MAX_QUEUED_PROBES,
  PROBES_PER_SECOND,
  type ProbeOrigin,
  ProbeRequests,
} from '../../../../../src/daemon/controllers/network/probe-requests.ts';
import { ControlRefusal } from '../../../../../src/daemon/messages/control-refusal.ts';
import { EMPTY_HOST } from '../../../../../src/iface/host/nic-selection.ts';
import type { Layer2Driver } from '../../../../../src/iface/io/layer2-driver.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import { decodeArp, encodeArp, encodeArpProbe } from '../../../../../src/iface/wire/arp-codec.ts';
import { decodeNd, encodeNd } from '../../../../../src/iface/wire/nd-codec.ts';
import { type Ip, parsePrefix } from '../../../../../src/lib/ip.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { service } from '../../../ipam/fixtures.ts';

const OWN = '02:00:00:00:00:01' as Mac;
const OTHER = '02:00:00:00:00:02' as Mac;
const IP = '10.0.0.10' as Ip;
const IP6 = 'fd00::10' as Ip;
const NIC = { ifIndex: 2 as IfIndex, name: 'eth0', mac: OWN, up: true, subnets: [] };

/** Questions on a clock that only `wait()` moves, from a host with 10.0.0.1 and fd00::1. */
function build(place: Partial<ProbeOrigin> = {}, onSent: (frame: Uint8Array) => void = () => {}) {
  let now = 1_000;
  const sentAt: number[] = [];
  const questions = new ProbeRequests({
    originOf: (ip) => ({
      nic: NIC,
      source: (ip === IP6 ? 'fd00::1' : '10.0.0.1') as Ip,
      subnet: '',
      isHere: false,
      ...place,
    }),
    send: (_nic, frame) => {
      sentAt.push(now);
      onSent(frame);
      return undefined;
    },
    describe: (ip, { isHere }, macs) => ({
      version: 1,
      host: 'h1',
      ip,
      interface: 'eth0',
      isHere,
      owner: undefined,
      answers: macs.map((mac) => ({ mac })),
    }),
    now: () => instant(now),
    wait: async (ms) => {
      // The shortest wait ends first, as with timers.
      const until = now + ms;
      await new Promise((resolve) => setImmediate(resolve));
      now = Math.max(now, until);
    },
  });
  return { questions, sentAt };
}

function arpReply(to: string) {
  const frame = encodeArp({
    kind: 'arp',
    operation: 'reply',
    ethernetSource: OTHER,
    ethernetDestination: OWN,
    senderMac: OTHER,
    senderIp: IP,
    targetMac: OWN,
    targetIp: to as Ip,
  });
  const decoded = decodeArp(frame);
  assert.ok(decoded.ok);
  return decoded.value;
}

function advertisement(to: string) {
  const frame = encodeNd({
    kind: 'nd',
    type: 'advertisement',
    ethernetSource: OTHER,
    ethernetDestination: OWN,
    sourceIp: IP6,
    destinationIp: to as Ip,
    target: IP6,
    router: false,
    solicited: true,
    override: true,
    linkLayer: OTHER,
  });
  const decoded = decodeNd(frame);
  assert.ok(decoded.ok, JSON.stringify(decoded));
  return decoded.value;
}

test('all callers together send five probes a second, and at most sixteen are queued', async () => {
  const { questions, sentAt } = build();
  const asked = Array.from({ length: MAX_QUEUED_PROBES }, () => questions.probe(IP));
  await assert.rejects(
    questions.probe(IP),
    (error) => error instanceof ControlRefusal && error.status === 409,
  );
  await Promise.all(asked);
  assert.equal(sentAt.length, MAX_QUEUED_PROBES);
  for (const [index, at] of sentAt.entries()) {
    const next = sentAt[index + PROBES_PER_SECOND];
    if (next !== undefined) assert.ok(next - at >= 1_000, `${next} after ${at}`);
  }
  await questions.probe(IP);
});

test("a probe is a plain request from the host's IP, which claims nothing", async () => {
  let sent: Uint8Array | undefined;
  const { questions } = build({}, (frame) => {
    sent = frame;
  });
  await questions.probe(IP);
  const decoded = decodeArp(sent ?? new Uint8Array());
  assert.ok(decoded.ok);
  const { operation, senderIp, targetIp } = decoded.value;
  assert.deepEqual([operation, senderIp, targetIp], ['request', '10.0.0.1', IP]);
});

test('the reply to a probe is hidden from the election, but other claims are not', async () => {
  const heard: boolean[] = [];
  const { questions } = build({}, () => {
    heard.push(questions.handleReply(arpReply('10.0.0.1')));
    // lbd's own probes come from 0.0.0.0, and so do the answers to them.
    heard.push(questions.handleReply(arpReply('0.0.0.0')));
    const probe = decodeArp(encodeArpProbe(OTHER, IP));
    assert.ok(probe.ok);
    heard.push(questions.handleReply(probe.value));
  });
  assert.deepEqual((await questions.probe(IP)).answers, [{ mac: OTHER }]);
  assert.deepEqual(heard, [true, false, false]);
  assert.equal(questions.handleReply(arpReply('10.0.0.1')), false, 'nobody asks any more');
});

test('a reply for an IPv6 VIP also reaches the regular probes of a host that may take it over', async () => {
  for (const isHere of [true, false]) {
    let isTaken: boolean | undefined;
    const { questions } = build({ isHere }, () => {
      isTaken = questions.handleReply(advertisement('fd00::1'));
    });
    assert.deepEqual((await questions.probe(IP6)).answers, [{ mac: OTHER }]);
    assert.equal(isTaken, isHere);
  }
});

test('lbd probes only VIPs, and only in subnets where this host has an IP', async () => {
  const subnet = parsePrefix('10.0.0.0/24');
  assert.ok(subnet.ok);
  const nic = { ...NIC, subnets: [subnet.value] };
  const selected = { v4: new Set([nic.ifIndex]), v6: new Set<IfIndex>() };
  const host = { ...EMPTY_HOST, nics: [nic], selected, ownAddresses: new Map([['10.0.0.1' as Ip, 'eth0']]) };
  let sent = 0;
  const send = () => {
    sent += 1;
    return { sent: 1, unsent: [] };
  };
  const layer2Driver = { host: () => host, state: () => 'absent' } as unknown as Layer2Driver;
  const web = service('web', { status: [IP, '192.0.2.1' as Ip] });
  const questions = buildProbeRequests(
    'h1',
    { send },
    { layer2Driver, memberWith: () => undefined },
    {
      services: () => new Map([[web.key, web]]),
      isStatic: (ip) => ip === '192.0.2.9',
      election: () => undefined,
    },
  );
  const refused = (address: string, status: number, text: RegExp) =>
    assert.rejects(questions.probe(address as Ip), (error) => {
      assert.ok(error instanceof ControlRefusal);
      assert.match(error.message, text);
      return error.status === status;
    });
  await refused('10.0.0.11', 404, /no Service has 10\.0\.0\.11/);
  // In [[address]], but in no subnet of this host.
  await refused('192.0.2.9', 409, /cannot send a probe/);
  await refused('192.0.2.1', 409, /cannot send a probe/);
  assert.equal(sent, 0);
  const { interface: name, isHere, answers } = await questions.probe(IP);
  assert.deepEqual([name, isHere, answers, sent], ['eth0', false, [], 1]);
});
