import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { addressKey, type KernelChanges, linkSubject } from '../../../../src/iface/host/observed.ts';
import { ManagedAddresses } from '../../../../src/iface/io/managed-addresses.ts';
import type { Rtnetlink } from '../../../../src/iface/io/netlink/rtnetlink.ts';
import { RoutedDriver } from '../../../../src/iface/io/routed-driver.ts';
import type { DesiredRoutedVip } from '../../../../src/iface/routed/routed-types.ts';
import type { KernelAddress, KernelRequest } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { prefix, VirtualKernel } from '../routed-kernel.ts';

type Told = { readonly by?: string; readonly addresses?: number; readonly routes?: number };

/** A driver on a kernel that answers only when the test says so. */
class Host {
  readonly kernel = new VirtualKernel();
  readonly repairs: Told[] = [];
  readonly driver: RoutedDriver;
  #answer: () => void = () => {};

  constructor(t: TestContext) {
    const directory = mkdtempSync(join(tmpdir(), 'lbd-virtual-driver-'));
    const apply = async (requests: readonly KernelRequest[]) => {
      const outcomes = this.kernel.apply(requests);
      await new Promise<void>((resolve) => (this.#answer = resolve));
      return outcomes;
    };
    this.driver = new RoutedDriver({
      // Only what the driver uses.
      rtnetlink: { observed: () => this.kernel, apply } as unknown as Rtnetlink,
      managedAddresses: new ManagedAddresses({
        file: join(directory, 'addresses.json'),
        logger: SILENT_LOGGER,
        hasProtocolTags: true,
      }),
      settings: { interface: 'kube-lb0', type: 'auto', routes: undefined },
      logger: {
        ...SILENT_LOGGER,
        warn: (fields: object, text: string) =>
          void (text === 'virtual.repaired' && this.repairs.push(fields)),
      },
    });
    t.after(() => {
      this.driver.close();
      rmSync(directory, { recursive: true, force: true });
    });
  }

  want(...ips: readonly string[]): void {
    const desired = ips.map(
      (ip): DesiredRoutedVip => ({
        ip: ip as Ip,
        services: [],
        route: prefix(ip.includes(':') ? '2001:db8::/64' : '203.0.113.0/24'),
        placement: 'here',
        reason: undefined,
      }),
    );
    this.driver.plan(desired, true);
  }

  /** The kernel answers its last requests. The driver then looks for more to do. */
  async answered(): Promise<void> {
    this.#answer();
    for (let turn = 0; turn < 3; turn++) await new Promise((resolve) => setImmediate(resolve));
  }

  /** Waits until no request is under way. */
  async settled(): Promise<void> {
    for (let asked = -1; asked !== this.kernel.asked.length; await this.answered())
      asked = this.kernel.asked.length;
  }

  /** Another program removes an address. */
  remove(ip: string): KernelAddress {
    const found = [...this.kernel.addresses.values()].find((address) => address.ip === ip);
    assert.ok(found !== undefined, ip);
    this.kernel.addresses.delete(addressKey(found));
    return found;
  }

  told(changes: Partial<KernelChanges>): void {
    const nothing = { present: [], gone: [] };
    this.driver.kernelChanged({ links: nothing, addresses: nothing, routesChanged: false, ...changes });
  }
}

/** Netlink ports such as the kernel chooses itself. */
const PORT = 0xffff_f001;
const OTHER_PORT = 0xffff_f002;

test('a change by another program during a batch is repaired after the batch, and its author is named', async (t) => {
  const host = new Host(t);
  host.want('203.0.113.1', '203.0.113.2');
  await host.settled();
  host.want('203.0.113.1', '203.0.113.2', '203.0.113.3');
  const gone = host.remove('203.0.113.2');
  const addresses = { present: [], gone: [gone] };
  host.told({ addresses, changedBy: new Map([[addressKey(gone), PORT]]) });
  assert.equal(host.repairs.length, 0, 'not before the batch is answered');
  await host.settled();
  assert.deepEqual(
    host.repairs.map(({ by, addresses: count }) => [by, count]),
    [[`netlink port ${PORT}`, 1]],
  );
  assert.equal(host.kernel.addresses.size, 3);

  host.told({ addresses: { present: [], gone: [host.remove('203.0.113.1')] } });
  await host.settled();
  assert.equal(host.repairs.at(-1)?.by, undefined, 'a later repair does not name the same program again');
});

test('a repair names the program that made the change it repairs', async (t) => {
  const host = new Host(t);
  host.want('203.0.113.1', '2001:db8::1');
  await host.settled();
  const [link] = host.kernel.links.values();
  assert.ok(link !== undefined);
  // One program made a harmless change to the link. Another one deleted a route.
  host.kernel.lostRoutes.add('2001:db8::/64');
  const links = { present: [link], gone: [] };
  host.told({
    links,
    routesChanged: true,
    changedBy: new Map<ReturnType<typeof linkSubject>, number>([
      [linkSubject(link), OTHER_PORT],
      ['routes', PORT],
    ]),
  });
  await host.settled();
  assert.deepEqual(
    host.repairs.map(({ by, routes }) => [by, routes]),
    [[`netlink port ${PORT}`, 1]],
  );
});

test('isProgramming is true from when a new VIP is planned until the kernel responds', async (t) => {
  const host = new Host(t);
  assert.equal(host.driver.isProgramming, false);
  host.want('203.0.113.1');
  assert.equal(host.driver.isProgramming, true);
  await host.settled();
  assert.equal(host.driver.isProgramming, false);
  host.want('203.0.113.1');
  assert.equal(host.driver.isProgramming, false, 'nothing to do');
});
