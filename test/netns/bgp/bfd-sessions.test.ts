import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { closeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { BFD_SINGLE_HOP_PORT, type BfdPacket, encodeBfd } from '../../../src/bgp/bfd-codec.ts';
import { BfdSessions, type BfdTarget } from '../../../src/bgp/io/bfd-thread.ts';
import { type Ip, ipToBytes } from '../../../src/lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IP_TTL,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPV6_UNICAST_HOPS,
  SOCK_DGRAM,
} from '../../../src/sys/constants.ts';
import { sockaddrInet, sockaddrInet6 } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { sleep, waitFor } from '../../support/wait.ts';
import {
  enterOwnNamespace,
  indexOf,
  ip,
  limitDescriptors,
  run,
  SKIP,
  takeDescriptors,
} from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPTIONS = { skip: SKIP };
const ROUTER = '127.0.0.2' as Ip;
const POLL: BfdPacket = {
  diagnostic: 0,
  status: 'down',
  isPoll: true,
  isFinal: false,
  // lbd remembers the router for longer than a test waits.
  detectMultiplier: 100,
  discriminator: 7,
  yourDiscriminator: 0,
  desiredTxMs: 1_000,
  requiredRxMs: 1_000,
};

const TARGET: BfdTarget = {
  key: 'router',
  ip: ROUTER,
  scopeId: 0,
  source: '127.0.0.1' as Ip,
  isSingleHop: true,
  intervalMs: 1_000,
};

function openSessions(t: TestContext): BfdSessions {
  const sessions = new BfdSessions({
    random: Math.random,
    onChange() {},
    onThrow(thrown) {
      throw thrown;
    },
  });
  t.after(() => sessions.close());
  return sessions;
}

/** Polls lbd as the router does: lbd owes it an answer at once. */
function openRouter(t: TestContext): { readonly poll: () => void } {
  const socket = new RawSocket(AF_INET, SOCK_DGRAM);
  t.after(() => socket.close());
  socket.setOption(IPPROTO_IP, IP_TTL, 255);
  socket.bind(sockaddrInet(ipToBytes(ROUTER), 0));
  const lbd = sockaddrInet(ipToBytes(TARGET.source), BFD_SINGLE_HOP_PORT);
  return { poll: () => assert.equal(socket.send(encodeBfd(POLL), lbd), 'sent') };
}

test(
  'a BFD session reports that a firewall drops its replies, and recovers afterwards',
  OPTIONS,
  async (t) => {
    ip('link set lo up');
    const sessions = openSessions(t);
    const router = openRouter(t);
    sessions.set([TARGET]);
    run('nft', 'add table inet fw; add chain inet fw out { type filter hook output priority 0; }');
    run('nft', `add rule inet fw out ip saddr ${TARGET.source} udp dport ${BFD_SINGLE_HOP_PORT} drop`);
    router.poll();
    await waitFor(() => sessions.problem('router') !== undefined, { describe: 'an answer that fails' });
    assert.match(sessions.problem('router') ?? '', /reply .*EPERM/);
    run('nft', 'delete table inet fw');
    router.poll();
    await waitFor(() => sessions.problem('router') === undefined, { describe: 'an answer that leaves' });
  },
);

test('a BFD session sends nothing until another program releases the port', OPTIONS, async (t) => {
  ip('link set lo up');
  // On loopback, this socket also receives what lbd sends to the router.
  const other = createSocket('udp4').bind(BFD_SINGLE_HOP_PORT).unref();
  await once(other, 'listening');
  let packets = 0;
  other.on('message', () => packets++);
  const sessions = openSessions(t);
  sessions.set([TARGET]);
  await sleep(1_200);
  await once(other.close(), 'close');
  assert.equal(packets, 0);
  assert.match(sessions.problem('router') ?? '', /3784/);
  sessions.set([TARGET]);
  openRouter(t).poll();
  await waitFor(() => sessions.state('router')?.peer, { describe: 'the poll of the router' });
  assert.equal(sessions.problem('router'), undefined);
});

test('two routers with the same link-local address on two NICs have a session each', OPTIONS, async (t) => {
  const router = 'fe80::1' as Ip;
  const cables = ['one', 'two'].map((nic, index) => {
    ip(`link add ${nic} type veth peer name ${nic}-far`);
    for (const [end, address] of [
      [nic, `fe80::${index + 2}`],
      [`${nic}-far`, router],
    ] as const) {
      ip(`link set ${end} addrgenmode none`);
      ip(`link set ${end} up`);
      ip(`addr add ${address}/64 dev ${end} nodad`);
    }
    return { nic, source: `fe80::${index + 2}` as Ip, scopeId: indexOf(nic) };
  });
  const sessions = openSessions(t);
  sessions.set(
    cables.map(({ nic, source, scopeId }) => ({ ...TARGET, key: nic, ip: router, source, scopeId })),
  );
  const [, second] = cables;
  assert.ok(second);
  const socket = new RawSocket(AF_INET6, SOCK_DGRAM);
  t.after(() => socket.close());
  socket.setOption(IPPROTO_IPV6, IPV6_UNICAST_HOPS, 255);
  const far = indexOf('two-far');
  socket.bind(sockaddrInet6(ipToBytes(router), 0, far));
  const lbd = sockaddrInet6(ipToBytes(second.source), BFD_SINGLE_HOP_PORT, far);
  await waitFor(() => socket.send(encodeBfd(POLL), lbd) === 'sent' && sessions.state('two')?.peer, {
    describe: 'the packet of the second router',
  });
  assert.equal(sessions.state('one')?.peer, undefined);
});

test(
  'BFD sessions wait while this process has no free descriptor, however many are missing',
  OPTIONS,
  async (t) => {
    ip('link set lo up');
    limitDescriptors();
    const router = openRouter(t);
    for (let free = 0; free < 8; free++) {
      const sessions = openSessions(t);
      const taken = takeDescriptors();
      for (const fd of taken.splice(0, free)) closeSync(fd);
      sessions.set([TARGET]);
      const problem = sessions.problem('router');
      for (const fd of taken) closeSync(fd);
      // A session needs 5 descriptors: two sockets, their copies for the thread, and one to wake it.
      if (free < 5) assert.match(problem ?? '', /EMFILE/, `${free} free descriptors`);
      sessions.set([TARGET]);
      assert.equal(sessions.problem('router'), undefined, `${free} free descriptors before`);
      router.poll();
      await waitFor(() => sessions.state('router')?.peer, { describe: 'the poll of the router' });
      sessions.close();
    }
  },
);
