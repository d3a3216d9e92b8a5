import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';
import { Gossip } from '../../../../../src/daemon/controllers/gossip/gossip.ts';
import { segmentKey } from '../../../../../src/election/segment-key.ts';
import { PROFILES } from '../../../../../src/election/settings.ts';
import type { MemberName } from '../../../../../src/election/types.ts';
import type { Nic } from '../../../../../src/iface/host/nic.ts';
import type { HostView } from '../../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import type {
  CoordinatorDriver,
  ElectionIo,
} from '../../../../../src/layer2-coordinator/io/coordinator-driver.ts';
import type { Event } from '../../../../../src/layer2-coordinator/types.ts';
import type { Ip, Prefix } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { buildElection } from '../../../builders/election.ts';

const GATEWAY = '10.0.0.254' as Ip;
const SUBNET: Prefix = { network: '10.0.0.0' as Ip, length: 24 };
const ETH0: Nic = {
  ifIndex: 2 as IfIndex,
  name: 'eth0',
  mac: '02:00:00:00:00:01' as Mac,
  up: true,
  subnets: [SUBNET],
};

const open: Gossip[] = [];

// Also after a failure, which its timers would otherwise turn into a test that never ends.
afterEach(() => {
  for (const gossip of open.splice(0)) gossip.close('leaving');
});

/** Gossip with a `CoordinatorDriver` that only records its events. */
function gossipOn(
  nics: () => readonly Nic[],
  protectedIps: () => readonly Ip[] = () => [],
): {
  readonly gossip: Gossip;
  readonly shell: ElectionIo;
  readonly told: Event[];
} {
  const told: Event[] = [];
  let shell: ElectionIo | undefined;
  const host = (): HostView => ({
    nics: nics(),
    selected: { v4: new Set([ETH0.ifIndex]), v6: new Set([ETH0.ifIndex]) },
    ownAddresses: new Map([
      ['10.0.0.1' as Ip, 'eth0'],
      ['fd00::1' as Ip, 'eth0'],
    ]),
    gateways: new Set([GATEWAY]),
    macs: new Set([ETH0.mac]),
    signature: '',
  });
  const coordinator = {
    layer2Driver: { host, nics, gateways: () => [GATEWAY], setAlone: () => {} },
    dispatch: (event: Event) => void told.push(event),
    join: (_: unknown, given: ElectionIo) => {
      shell = given;
      return buildElection({ name: 'h0' });
    },
  } as unknown as CoordinatorDriver;
  const gossip = new Gossip({
    name: 'h0' as MemberName,
    meta: { node: 'n0', version: '1.0.0', weight: 1, configDigest: '0123456789abcdef', port: 7946 },
    drained: false,
    isBooting: () => false,
    protectedIps,
    facts: () => ({}),
    settings: PROFILES.lan,
    isolation: 'auto',
    random: () => 0.5,
    reference: undefined,
    restored: undefined,
    transport: { port: 7946, label: '', keys: undefined, allow: [] },
    bind: [],
    addresses: ['10.0.0.9' as Ip],
    coordinator,
    logger: SILENT_LOGGER,
    onReport: () => {},
    onPersist: () => {},
    onMembers: () => {},
  });
  open.push(gossip);
  assert.ok(shell !== undefined);
  return { gossip, shell, told };
}

test('an ARP packet from the gateway proves that the NIC receives, and a reply that it also sends', () => {
  const { shell, told } = gossipOn(() => [ETH0]);
  const mac = '02:00:00:00:00:99' as Mac;
  shell.frameReceived(ETH0.ifIndex, { ip: GATEWAY, mac, kind: 'has' });
  shell.frameReceived(ETH0.ifIndex, { ip: GATEWAY, mac, kind: 'has', isReply: true });
  shell.frameReceived(ETH0.ifIndex, { ip: GATEWAY, mac, kind: 'wants' });
  shell.frameReceived(ETH0.ifIndex, { ip: '10.0.0.9' as Ip, mac, kind: 'has' });
  shell.frameReceived(3 as IfIndex, { ip: GATEWAY, mac, kind: 'has' });
  const segment = segmentKey(SUBNET);
  assert.deepEqual(told, [
    { kind: 'reference-heard', segment, isReply: false },
    { kind: 'reference-heard', segment, isReply: true },
  ]);
});

test('hostChanged() announces this host’s subnets only when they changed', () => {
  let nics: readonly Nic[] = [ETH0];
  const { gossip, told } = gossipOn(() => nics);
  gossip.hostChanged();
  nics = [{ ...ETH0 }];
  gossip.hostChanged();
  assert.equal(told.length, 0);
  nics = [{ ...ETH0, up: false }];
  gossip.hostChanged();
  const [event] = told;
  assert.equal(event?.kind === 'own-meta-changed' && event.own.segments.size, 0);
  assert.equal(told.length, 1);
});

test('recheck() announces a change that nobody has reported, once', () => {
  let [nics, needed] = [[ETH0], [] as Ip[]];
  const { gossip, told } = gossipOn(
    () => nics,
    () => [...needed],
  );
  const recheckTwice = () => {
    gossip.recheck();
    gossip.recheck();
    return told
      .splice(0)
      .map((event) => event.kind === 'own-meta-changed' && [event.own.needed, event.own.segments.size]);
  };
  assert.deepEqual(recheckTwice(), []);
  needed = [GATEWAY];
  assert.deepEqual(recheckTwice(), [[[GATEWAY], 1]]);
  nics = [{ ...ETH0, up: false }];
  assert.deepEqual(recheckTwice(), [[[GATEWAY], 0]]);
});

test('this host announces its IPv6 subnets from the first IPv6 address that a Service has or can get', () => {
  const dualStack = { ...ETH0, subnets: [SUBNET, { network: 'fd00::' as Ip, length: 64 }] };
  const { gossip, told } = gossipOn(() => [dualStack]);
  gossip.detectIpv6(['10.0.0.8' as Ip]);
  assert.equal(told.length, 0);
  gossip.detectIpv6(['10.0.0.8' as Ip, 'fd00::8' as Ip]);
  gossip.detectIpv6(['10.0.0.8' as Ip]);
  assert.deepEqual(
    told.map((event) => event.kind === 'own-meta-changed' && [...event.own.segments.keys()]),
    [['10.0.0.0/24', 'fd00::/64']],
  );
});
