import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type AddressKey, addressKey } from '../../../../src/iface/host/observed.ts';
import { ManagedAddresses } from '../../../../src/iface/io/managed-addresses.ts';
import { moveToAnchor } from '../../../../src/iface/io/move-to-anchor.ts';
import type { Rtnetlink } from '../../../../src/iface/io/netlink/rtnetlink.ts';
import { ANCHOR_IP } from '../../../../src/iface/programming/anchor.ts';
import { type AddressRequest, type KernelAddress, LBD_PROTOCOL } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { type Instant, instant } from '../../../../src/lib/time.ts';
import { ETH0, kernelAddress, link } from '../../../support/fake-host.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;

/** The addresses of one NIC, which expire, and how long the host is paused after each dump. */
class Kernel {
  now = instant(0);
  readonly pausesMs: number[] = [];
  readonly refused = new Set<Ip>();
  readonly #addresses = new Map<AddressKey, KernelAddress & { readonly expiresAt: number }>();

  constructor(...former: readonly (readonly [Ip, number])[]) {
    for (const [ip, validSeconds] of former)
      this.#put(kernelAddress(ETH0, ip, 32, LBD_PROTOCOL, validSeconds));
  }

  /** `IP [peer PEER] until S`, without the anchor. */
  shown(): readonly string[] {
    return this.#present()
      .filter(({ ip }) => ip !== ANCHOR_IP)
      .map(({ ip, peer, expiresAt }) => `${ip}${peer ? ` peer ${peer}` : ''} until ${expiresAt / 1_000}`);
  }

  async move(): Promise<void> {
    const start = async () => {
      const addresses = new Map(this.#present().map((address) => [addressKey(address), address]));
      this.now = instant(this.now + (this.pausesMs.shift() ?? 0));
      return { links: new Map([[ETH0, link(ETH0, 'eth0')]]), addresses };
    };
    const apply = async (requests: readonly AddressRequest[], { deadline }: { deadline?: Instant } = {}) =>
      requests.map((request) => {
        const errno = deadline !== undefined && this.now >= deadline ? 'ETIME' : this.#apply(request);
        return errno === undefined ? { ok: true, request } : { ok: false, request, errno, message: errno };
      });
    await moveToAnchor({
      managedAddresses: new ManagedAddresses({
        file: '/nonexistent',
        logger: SILENT_LOGGER,
        hasProtocolTags: true,
      }),
      logger: SILENT_LOGGER,
      // Only the methods that moveToAnchor() uses.
      open: () => ({ start, apply, close() {} }) as unknown as Rtnetlink,
      now: () => this.now,
    });
  }

  #apply(request: AddressRequest): string | undefined {
    if (request.kind === 'delete')
      return this.#addresses.delete(addressKey(request)) ? undefined : 'EADDRNOTAVAIL';
    if (this.refused.has(request.ip)) return 'ENOBUFS';
    this.#put(request);
    return undefined;
  }

  #put(address: KernelAddress): void {
    const expiresAt = this.now + address.validSeconds * 1_000;
    this.#addresses.set(addressKey(address), { ...address, expiresAt });
  }

  #present() {
    return [...this.#addresses.values()]
      .filter(({ expiresAt }) => expiresAt > this.now)
      .map((address) => ({ ...address, validSeconds: Math.ceil((address.expiresAt - this.now) / 1_000) }));
  }
}

test('moveToAnchor() moves the addresses of an older lbd', async () => {
  const kernel = new Kernel([X, 20], [Y, 30]);
  await kernel.move();
  assert.deepEqual(kernel.shown(), [`${X} peer ${ANCHOR_IP} until 18`, `${Y} peer ${ANCHOR_IP} until 28`]);
});

test('moveToAnchor() does not add addresses that expired while the host was paused', async () => {
  const kernel = new Kernel([X, 20], [Y, 30]);
  kernel.pausesMs.push(25_000);
  await kernel.move();
  assert.deepEqual(kernel.shown(), [`${Y} peer ${ANCHOR_IP} until 28`]);
});

test('moveToAnchor() leaves an address unchanged when the kernel rejects to add the new one', async () => {
  const kernel = new Kernel([X, 20], [Y, 30]);
  kernel.refused.add(X);
  await kernel.move();
  assert.deepEqual(kernel.shown(), [`${X} until 20`, `${Y} peer ${ANCHOR_IP} until 28`]);
});
