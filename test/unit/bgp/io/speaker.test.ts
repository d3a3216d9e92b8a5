import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { after, describe, test } from 'node:test';
import { Speaker, type SpeakerOptions } from '../../../../src/bgp/io/speaker.ts';
import type { BgpHostView } from '../../../../src/bgp/peers.ts';
import { NO_RESTART_STATE, type PeerRestartState } from '../../../../src/bgp/restart-state.ts';
import type { BgpConfig, BgpPeerConfig } from '../../../../src/config/types.ts';
import { LbdError } from '../../../../src/lib/errors.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { TIMEOUT_MS, waitFor, within } from '../../../support/wait.ts';
import { stopClocks } from '../../stop-clocks.ts';
import { frame } from '../support.ts';

const LOOPBACK = '127.0.0.1' as Ip;
const LOOPBACK6 = '::1' as Ip;
const HOLD_MS = 1_000;
const HOST: BgpHostView = {
  name: 'h1',
  gateways: [],
  nics: ['lo'],
  addresses: [{ ip: LOOPBACK, nic: 'lo' }],
  subnets: [],
  primaryIp: LOOPBACK,
  routers: new Map(),
};

const silent = () => {};

function peer(name: string, port: number, passwordFile?: string): BgpPeerConfig {
  return {
    name,
    address: LOOPBACK,
    interface: undefined,
    port,
    asn: undefined,
    localAsn: 64_512,
    source: undefined,
    passwordFile,
    holdTimeMs: 9_000,
    bfdMs: undefined,
    ttlSecurity: false,
    maxPrefixes: undefined,
    hosts: [],
  };
}

function configOf(...peers: readonly BgpPeerConfig[]): BgpConfig {
  return { asn: 64_512, routerId: undefined, peers, rules: [] };
}

function speakerOf(
  readPassword: (file: string) => Uint8Array,
  options: Partial<SpeakerOptions> = {},
): Speaker {
  return new Speaker({
    hostName: 'h1',
    ifIndexOf: () => 0,
    readPassword,
    logger: SILENT_LOGGER,
    random: () => 0,
    onChange: silent,
    onAdvertised: silent,
    vipsInKernel: () => new Set(),
    restartState: NO_RESTART_STATE,
    descriptors: new Map(),
    ...options,
  });
}

describe('Speaker', () => {
  const servers: Server[] = [];
  after(() => {
    for (const server of servers) server.close();
  });

  async function listen(ip = LOOPBACK, port = 0): Promise<Server & { readonly port: number }> {
    const server = createServer((socket) => void socket.on('error', silent)).listen(port, ip);
    servers.push(server);
    await once(server, 'listening');
    return Object.assign(server, { port: (server.address() as AddressInfo).port });
  }

  test('an unreadable password prevents only the session that needs it', async () => {
    const [good, secret] = [await listen(), await listen()];
    let isReadable = false;
    const speaker = speakerOf((file) => {
      if (isReadable) return new Uint8Array(0);
      throw new LbdError('bgp.bad-password', `${file}: EACCES`);
    });
    const config = configOf(peer('secret', secret.port, '/etc/lbd/tor'), peer('good', good.port));
    try {
      const connected = once(good, 'connection');
      speaker.update(config, HOST);
      await connected;
      assert.deepEqual(speaker.problems(), [{ name: 'secret', problem: '/etc/lbd/tor: EACCES' }]);
      assert.deepEqual(
        speaker.status.peers().map(({ name }) => name),
        ['good'],
      );
      isReadable = true;
      const begun = once(secret, 'connection');
      speaker.update(config, HOST);
      await begun;
      assert.deepEqual(speaker.problems(), []);
    } finally {
      speaker.stop(undefined);
    }
  });

  for (const [what, change, isGraceful, expected] of [
    [
      'a new hold time is reported, and waits for the other hosts',
      { holdTimeMs: 30_000 },
      false,
      [true, 'established'],
    ],
    ['a new ASN is reported, and applies at once', { localAsn: 64_600 }, false, [true, 'connect']],
    ['a new hold time just applies', { holdTimeMs: 30_000 }, true, [false, 'connect']],
  ] as const)
    test(`${isGraceful ? 'with' : 'without'} graceful restart, ${what}`, async (t) => {
      const router = await listen();
      const marker = 'ff'.repeat(16);
      const open = isGraceful ? '00230104fc01005a0a00000106020440020078' : '001d0104fc01005a0a00000100';
      router.on('connection', (socket) => socket.resume().write(`${marker}${open}${marker}001304`, 'hex'));
      const clock = stopClocks(t, 'boot');
      const onSessionReplaced = t.mock.fn();
      const speaker = speakerOf(() => new Uint8Array(0), { onSessionReplaced });
      t.after(() => speaker.stop(undefined));
      const states = () =>
        speaker.status
          .peers()
          .map(({ state }) => state.status)
          .join();
      speaker.update(configOf(peer('tor', router.port)), HOST);
      await waitFor(() => states() === 'established', { describe: 'the session' });
      const reconnected = once(router, 'connection');
      speaker.update(configOf({ ...peer('tor', router.port), ...change }), HOST);
      assert.deepEqual([onSessionReplaced.mock.callCount() > 0, states()], expected);
      clock.advance(1_000);
      await reconnected;
    });

  test('its OPEN says whether lbd has restarted, and whether the VIPs are still on the host', async () => {
    const router = await listen();
    const held = new Set<Ip>();
    const own = { routerId: LOOPBACK };
    const key = `${LOOPBACK}  ${router.port}  64512 ${LOOPBACK} 9000  false`;
    const restartState = {
      ...NO_RESTART_STATE,
      peers: [{ key, own, told: [] } as unknown as PeerRestartState],
    };
    /** The graceful restart capability: flags and time, then each family with its flag. */
    const capabilityOf = async (speaker: Speaker, holdTimeMs: number) => {
      const connected = once(router, 'connection');
      speaker.update(configOf({ ...peer('tor', router.port), holdTimeMs }), HOST);
      const [socket] = (await connected) as [Socket];
      const [bytes] = (await once(socket, 'data')) as [Buffer];
      return /400a(.{4})(.{8})(.{8})/.exec(bytes.toString('hex'))?.slice(1).join(' ');
    };
    const first = speakerOf(() => new Uint8Array(0), { vipsInKernel: () => held });
    const next = speakerOf(() => new Uint8Array(0), { vipsInKernel: () => held, restartState });
    try {
      assert.equal(await capabilityOf(first, 9_000), '0009 00010100 00020100');
      held.add('203.0.113.9' as Ip);
      assert.equal(
        await capabilityOf(first, 12_000),
        '000c 00010180 00020180',
        'a reload changed the hold time',
      );
      assert.equal(await capabilityOf(next, 9_000), '8009 00010180 00020180', 'lbd was killed');
    } finally {
      first.stop(undefined);
      next.stop(undefined);
    }
  });

  test('a new max_prefixes ends the backoff after too many prefixes', async () => {
    const router = await listen();
    router.on('connection', (socket: Socket) => socket.once('data', () => socket.end(frame(3, '0601'))));
    const speaker = speakerOf(() => new Uint8Array(0));
    const status = () => speaker.status.peers()[0]?.state.status;
    const tor = peer('tor', router.port);
    try {
      speaker.update(configOf(tor), HOST);
      await waitFor(() => status() === 'idle', { describe: 'the router to refuse the session' });
      speaker.update(configOf(tor), HOST);
      assert.equal(status(), 'idle');
      speaker.update(configOf({ ...tor, maxPrefixes: 100 }), HOST);
      assert.equal(status(), 'connect');
    } finally {
      speaker.stop(undefined);
    }
  });

  test('an IPv6 gateway replaces the IPv4 gateway after the IPv4 default route has been missing for the hold time', async () => {
    const ipv4 = await listen();
    const ipv6 = await listen(LOOPBACK6, ipv4.port);
    const speaker = speakerOf(() => new Uint8Array(0));
    const config = configOf({ ...peer('tor', ipv4.port), address: undefined, holdTimeMs: HOLD_MS });
    const hostWith = (...ips: readonly Ip[]) => ({ ...HOST, gateways: ips.map((ip) => ({ ip, nic: 'lo' })) });
    const peers = () => speaker.status.peers().map(({ address }) => address);
    try {
      const connected = once(ipv4, 'connection');
      speaker.update(config, hostWith(LOOPBACK));
      await connected;
      const fromMs = performance.now();
      speaker.update(config, hostWith());
      assert.deepEqual(peers(), [LOOPBACK]);
      const replaced = once(ipv6, 'connection');
      speaker.update(config, hostWith(LOOPBACK6));
      assert.deepEqual(peers(), [LOOPBACK]);
      await within(replaced, TIMEOUT_MS, () => 'a connection to the IPv6 gateway');
      const waitedMs = performance.now() - fromMs;
      // A timer counts from the begin of the event loop's turn.
      assert.ok(waitedMs > HOLD_MS / 2, `${waitedMs} ms`);
      assert.deepEqual(peers(), [LOOPBACK6]);
      speaker.update(config, hostWith(LOOPBACK));
      assert.deepEqual(peers(), [LOOPBACK]);
    } finally {
      speaker.stop(undefined);
    }
  });
});
