import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { closeSync, readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { FrameSockets, icmpv6Filter } from '../../../src/iface/io/frame-sockets.ts';
import { Rtnetlink } from '../../../src/iface/io/netlink/rtnetlink.ts';
import { RouterDiscovery } from '../../../src/iface/io/router-discovery.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import {
  decodeRouterMessage,
  encodeRouterAdvertisement,
  encodeRouterSolicitation,
  type RouterMessage,
} from '../../../src/iface/wire/router-codec.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { ETH_P_IPV6 } from '../../../src/sys/constants.ts';
import { linkLocal } from '../../support/lab/lab-topology.ts';
import { waitFor } from '../../support/wait.ts';
import { birdAdvertisement, frrAdvertisement } from '../../unit/iface/frame-vectors.ts';
import { bytes, withChecksum } from '../../unit/iface/frames.ts';
import {
  enterOwnNamespace,
  indexOf,
  ip,
  limitDescriptors,
  run,
  SKIP,
  startOtherHost,
  takeDescriptors,
} from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPTIONS = { skip: SKIP };
const MAC = '02:00:00:00:00:01' as Mac;
const FRR = 'fe80::1b:d0ff:fe00:d';
const BIRD = 'fe80::1b:d0ff:fe00:c';
const ADVERTISEMENT = bytes(frrAdvertisement);

/** A veth pair, one end for lbd and one for the router. Both are down, and deleted after the test. */
function makeCable(t: TestContext, nic: string, mac: string = MAC): void {
  ip(`link add ${nic} address ${mac} type veth peer name ${nic}-far`);
  t.after(() => spawnSync('ip', ['link', 'del', `${nic}-far`]));
}

function raise(...nics: readonly string[]): void {
  for (const nic of nics) for (const end of [`${nic}-far`, nic]) ip(`link set ${end} up`);
}

type Heard = { readonly ifIndex: IfIndex; readonly message: RouterMessage; readonly atMs: number };

/** The far ends of the cables: the messages that they receive, and a function that sends as a router would. */
function openFarEnds(t: TestContext, ...nics: readonly string[]) {
  const heard: Heard[] = [];
  const sockets = new FrameSockets<RouterMessage>({
    logger: SILENT_LOGGER,
    protocols: [
      { name: 'router', etherType: ETH_P_IPV6, filter: icmpv6Filter(133, 134), decode: decodeRouterMessage },
    ],
    onFrame: (ifIndex, message) => heard.push({ ifIndex, message, atMs: performance.now() }),
  });
  t.after(() => sockets.close());
  for (const nic of nics) sockets.watch(indexOf(`${nic}-far`), '02:00:00:00:ff:ff' as Mac);
  const send = (nic: string, frame: Uint8Array) => {
    assert.equal(sockets.send(indexOf(`${nic}-far`), [frame]).error, undefined);
  };
  /** Messages from lbd only. The kernels of these hosts send solicitations too, but without a mark. */
  const from = (nic: string, type: RouterMessage['type']) => {
    const far = indexOf(`${nic}-far`);
    return heard.filter(({ ifIndex, message }) => ifIndex === far && message.type === type);
  };
  return { send, from };
}

/**
 * Runs discovery on NICs whose names begin with `nic`, and updates it after every kernel notification, as the daemon
 * does.
 */
async function discover(t: TestContext, isFor: (name: string) => boolean) {
  let changes = 0;
  const discovery = new RouterDiscovery({
    logger: SILENT_LOGGER,
    random: Math.random,
    savedRouters: new Map(),
    hasSession: () => false,
    onChange: () => {
      changes += 1;
    },
  });
  const update = () => {
    discovery.update([...rtnetlink.observed().links.values()].filter(({ name }) => isFor(name)));
  };
  const rtnetlink = new Rtnetlink({ logger: SILENT_LOGGER, onChange: update });
  t.after(() => {
    rtnetlink.close();
    discovery.close();
  });
  await rtnetlink.start();
  update();
  return { discovery, changes: () => changes, update };
}

test(
  'a NIC that comes up sends solicitations and advertisements from its link-local address, and other NICs send none',
  OPTIONS,
  async (t) => {
    makeCable(t, 'nic0');
    makeCable(t, 'other0', '02:00:00:00:00:09');
    const { discovery } = await discover(t, (name) => name === 'nic0');
    const { from } = openFarEnds(t, 'nic0', 'other0');
    raise('nic0', 'other0');
    const advertisement = await waitFor(() => from('nic0', 'router-advertisement')[0]?.message, {
      describe: 'an advertisement',
    });
    assert.equal(advertisement.sourceIp, linkLocal(MAC));
    assert.ok(advertisement.type === 'router-advertisement' && advertisement.lifetimeS === 0);
    await waitFor(() => from('nic0', 'router-solicitation').length > 0, { describe: 'a solicitation' });
    assert.deepEqual(from('other0', 'router-advertisement'), []);
    assert.match(ip('-6 maddr show dev nic0'), /ff02::2\b/);
    assert.doesNotMatch(ip('-6 maddr show dev other0'), /ff02::2\b/);
    assert.doesNotMatch(ip('-d link show nic0'), /promiscuity [1-9]/);
    assert.deepEqual([...discovery.routers], []);
    assert.deepEqual(discovery.problems, []);
  },
);

test(
  'discovery accepts a router only from advertisements on this NIC, and ignores hosts with lbd',
  OPTIONS,
  async (t) => {
    makeCable(t, 'nic0');
    makeCable(t, 'other0', '02:00:00:00:00:09');
    raise('nic0', 'other0');
    const { discovery, changes } = await discover(t, (name) => name === 'nic0');
    const { send, from } = openFarEnds(t, 'nic0', 'other0');
    await waitFor(() => from('nic0', 'router-advertisement').length > 0, { describe: 'the NIC to be ready' });
    send('other0', ADVERTISEMENT);
    send('nic0', encodeRouterAdvertisement('02:00:00:00:00:07' as Mac, 'fe80::7' as Ip));
    // A hop limit of 64 means that the message may come from beyond this link.
    send('nic0', withChecksum(bytes(birdAdvertisement.replace('3aff', '3a40'))));
    send('nic0', ADVERTISEMENT);
    await waitFor(() => changes() > 0, { describe: 'the router' });
    assert.deepEqual([...discovery.routers], [['nic0', FRR]]);
    send('nic0', bytes(birdAdvertisement));
    await waitFor(() => changes() > 1, { describe: 'another router' });
    assert.deepEqual([...discovery.routers], [['nic0', FRR]]);
    assert.match(discovery.problems[0]?.problem ?? '', new RegExp(`${FRR} .*peer.* ${BIRD} .*no routes`));
  },
);

test('a solicitation is answered', OPTIONS, async (t) => {
  makeCable(t, 'nic0');
  raise('nic0');
  await discover(t, (name) => name === 'nic0');
  const { send, from } = openFarEnds(t, 'nic0');
  await waitFor(() => from('nic0', 'router-advertisement').length > 0, {
    describe: 'the first advertisement',
  });
  // Unsolicited advertisements are at least 7.5 s apart. If an answer is later than that, the next one counts.
  await waitFor(
    () => {
      send('nic0', encodeRouterSolicitation('02:00:00:00:00:07' as Mac, 'fe80::7' as Ip));
      const [before, last] = from('nic0', 'router-advertisement').slice(-2);
      return before !== undefined && last !== undefined && last.atMs - before.atMs < 7_000;
    },
    { describe: 'an answer', everyMs: 200 },
  );
});

test(
  'a NIC keeps its router when it is renamed, and a new NIC with the old name looks for its own',
  OPTIONS,
  async (t) => {
    makeCable(t, 'nic0');
    raise('nic0');
    const { discovery } = await discover(t, (name) => /^nic\d$/.test(name));
    const { send, from } = openFarEnds(t, 'nic0');
    await waitFor(() => from('nic0', 'router-advertisement').length > 0, { describe: 'the NIC to be ready' });
    send('nic0', ADVERTISEMENT);
    await waitFor(() => discovery.routers.get('nic0') === FRR, { describe: 'the router' });
    ip('link set nic0 down');
    ip('link set nic0 name nic1');
    ip('link set nic1 up');
    await waitFor(() => discovery.routers.has('nic1'), { describe: 'the new name' });
    assert.deepEqual([...discovery.routers], [['nic1', FRR]]);
    ip('link del nic1');
    await waitFor(() => discovery.routers.size === 0, { describe: 'the NIC to go' });
    makeCable(t, 'nic1');
    raise('nic1');
    const { send: sendAgain, from: fromAgain } = openFarEnds(t, 'nic1');
    await waitFor(() => fromAgain('nic1', 'router-solicitation').length > 0, { describe: 'the new NIC' });
    assert.deepEqual([...discovery.routers], []);
    sendAgain('nic1', bytes(birdAdvertisement));
    await waitFor(() => discovery.routers.get('nic1') === BIRD, { describe: 'the other router' });
  },
);

test('a NIC without IPv6 is reported as a problem until it has IPv6', OPTIONS, async (t) => {
  makeCable(t, 'nic0');
  run('sysctl', '-w', 'net.ipv6.conf.nic0.disable_ipv6=1');
  raise('nic0');
  const { discovery } = await discover(t, (name) => name === 'nic0');
  assert.deepEqual(discovery.problems, [{ name: 'nic0', problem: 'nic0 has no link-local IPv6 address' }]);
  const { from } = openFarEnds(t, 'nic0');
  run('sysctl', '-w', 'net.ipv6.conf.nic0.disable_ipv6=0');
  await waitFor(() => from('nic0', 'router-advertisement').length > 0, { describe: 'an advertisement' });
  assert.deepEqual(discovery.problems, []);
});

test(
  'discovery waits while this process has no free descriptor, however many are missing',
  OPTIONS,
  async (t) => {
    makeCable(t, 'nic0');
    raise('nic0');
    let isWanted = true;
    const { discovery, update } = await discover(t, (name) => isWanted && name === 'nic0');
    const { send, from } = openFarEnds(t, 'nic0');
    await waitFor(() => from('nic0', 'router-advertisement').length > 0, { describe: 'the NIC to be ready' });
    limitDescriptors();
    const packetSockets = () => readFileSync('/proc/self/net/packet', 'latin1').trim().split('\n').length - 1;
    const open = packetSockets();
    for (let free = 0; free < 6; free++) {
      isWanted = false;
      update();
      assert.equal(discovery.routers.size, 0);
      await waitFor(() => packetSockets() === open - 1, { describe: 'the socket of the NIC to be closed' });
      isWanted = true;
      const taken = takeDescriptors();
      for (const fd of taken.splice(0, free)) closeSync(fd);
      update();
      for (const fd of taken) closeSync(fd);
      update();
      assert.deepEqual(discovery.problems, [], `${free} free descriptors before`);
      send('nic0', ADVERTISEMENT);
      await waitFor(() => discovery.routers.size === 1, { describe: `the router, ${free} free before` });
    }
  },
);

test(
  'a host that accepts router advertisements gets no route and no address from lbd',
  OPTIONS,
  async (t) => {
    const other = await startOtherHost();
    makeCable(t, 'nic0');
    ip(`link set nic0-far netns ${other.pid}`);
    other.run('sysctl', '-w', 'net.ipv6.conf.nic0-far.accept_ra=2');
    other.ip('link set nic0-far up');
    ip('link set nic0 up');
    await discover(t, (name) => name === 'nic0');
    const heard = () =>
      /Icmp6InRouterAdvertisements\s+(\d+)/.exec(readFileSync(`/proc/${other.pid}/net/snmp6`, 'utf8'))?.[1];
    await waitFor(() => Number(heard()) > 0, { describe: 'the kernel to take an advertisement' });
    assert.equal(other.ip('-6 route show default'), '');
    assert.equal(other.ip('-6 addr show scope global'), '');
  },
);
