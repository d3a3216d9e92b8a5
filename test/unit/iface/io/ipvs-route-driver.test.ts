import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { IpvsRouteDriver, type IpvsRouteOptions } from '../../../../src/iface/io/ipvs-route-driver.ts';
import { ManagedAddresses } from '../../../../src/iface/io/managed-addresses.ts';
import { IPVS_ROUTE_LIFETIME_S } from '../../../../src/iface/programming/ipvs-routes.ts';
import { type KernelRequest, LBD_PROTOCOL, type RouteRequest } from '../../../../src/iface/types.ts';
import { familyOf, type Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { ok } from '../../../../src/lib/result.ts';
import { instant } from '../../../../src/lib/time.ts';

const [V4, V6] = ['10.0.0.200', 'fd00::200'];

/** A host with only the parts of the kernel that the driver uses. */
class Host {
  links: { index: number; name: string; kind?: string; mac?: string }[] = [{ index: 3, name: 'kube-ipvs0' }];
  held: readonly string[] = [];
  /** Undefined until the API server has listed the Services. */
  proxied: readonly string[] | undefined = [V4, V6];
  routes = new Map<string, RouteRequest>();
  requests: KernelRequest[] = [];
  warnings: string[] = [];
  refusesLinks = false;
  refusesDeletions = false;
  nowS = 0;
  driver: IpvsRouteDriver;

  constructor(t: TestContext) {
    this.driver = this.newDriver();
    t.after(() => this.driver.close());
  }

  newDriver(): IpvsRouteDriver {
    const rtnetlink = {
      observed: () => ({
        links: new Map(this.links.map((link) => [link.index, link])),
        addresses: new Map(this.held.map((ip) => [ip, { ip, protocol: LBD_PROTOCOL }])),
      }),
      readRoutes: async (family: string) =>
        ok([...this.routes.values()].filter(({ destination }) => familyOf(destination.network) === family)),
      apply: async (requests: readonly KernelRequest[]) => requests.map((request) => this.#apply(request)),
    };
    return new IpvsRouteDriver({
      rtnetlink: rtnetlink as unknown as IpvsRouteOptions['rtnetlink'],
      managedAddresses: new ManagedAddresses({ file: '', logger: SILENT_LOGGER, hasProtocolTags: true }),
      logger: { ...SILENT_LOGGER, warn: (_: object, event: string) => void this.warnings.push(event) },
      now: () => instant(this.nowS * 1_000),
    });
  }

  /** Passes a plan to the driver. Resolves with the VIPs that have a route afterwards. */
  async settle(): Promise<readonly string[]> {
    this.driver.plan((ip: Ip) => this.proxied?.includes(ip));
    for (let turn = 0; turn < 6; turn++) await nextTurn();
    return [...this.routes.keys()].sort();
  }

  get linkNames(): readonly string[] {
    return this.links.map(({ name }) => name);
  }

  #apply(request: KernelRequest) {
    this.requests.push(request);
    if (request.kind === 'delete-route' && this.refusesDeletions)
      return { ok: false, request, errno: 'ENOBUFS', message: 'No buffer space available' };
    if (request.kind === 'create-link') {
      if (this.refusesLinks) return { ok: false, request, errno: 'EEXIST', message: 'File exists' };
      this.links.push({ index: 9, name: request.name, kind: request.type, mac: request.mac });
    } else if (request.kind === 'delete-link') {
      this.links = this.links.filter(({ index }) => index !== request.ifIndex);
      for (const [ip, { ifIndex }] of this.routes) if (ifIndex === request.ifIndex) this.routes.delete(ip);
    } else if (request.kind === 'delete-route') this.routes.delete(request.destination.network);
    else if (request.kind === 'add-route') {
      if (this.routes.has(request.destination.network))
        return { ok: false, request, errno: 'EEXIST', message: '' };
      this.routes.set(request.destination.network, request);
    }
    return { ok: true, request };
  }
}

async function holding(t: TestContext): Promise<Host> {
  const host = new Host(t);
  host.held = [V4, V6];
  assert.deepEqual(await host.settle(), [V4, V6]);
  return host;
}

test('a VIP stays local after it has left this host, for the lifetime of its route', async (t) => {
  const host = await holding(t);
  host.nowS = 10 * IPVS_ROUTE_LIFETIME_S;
  host.held = [];
  assert.deepEqual(await host.settle(), [V4, V6]);
  host.nowS += IPVS_ROUTE_LIFETIME_S - 1;
  assert.deepEqual(await host.settle(), [V4, V6]);
  host.nowS += 1;
  assert.deepEqual(await host.settle(), []);
  assert.deepEqual(host.linkNames, ['kube-ipvs0']);
});

test('a VIP that returns keeps its route', async (t) => {
  const host = await holding(t);
  host.held = [];
  await host.settle();
  host.held = [V4];
  host.nowS = IPVS_ROUTE_LIFETIME_S;
  assert.deepEqual(await host.settle(), [V4]);
});

test('a route ends at once with its Service, and other addresses get none', async (t) => {
  const host = await holding(t);
  host.held = [V6, '10.0.0.100'];
  host.proxied = [V6];
  assert.deepEqual(await host.settle(), [V6]);
});

test('without kube-ipvs0 the kernel gets no request, and loses the routes that it has', async (t) => {
  const host = await holding(t);
  host.links.shift();
  assert.deepEqual(await host.settle(), []);
  host.requests = [];
  host.driver.renew();
  await host.settle();
  assert.deepEqual([host.requests, host.linkNames], [[], []]);
});

test('the routes expire in the kernel, and only a renewal repeats them', async (t) => {
  const host = await holding(t);
  host.requests = [];
  await host.settle();
  assert.equal(host.requests.length, 0);
  host.routes.delete(V4);
  host.driver.renew();
  assert.deepEqual(await host.settle(), [V4, V6]);
  const address = host.requests.find(({ kind }) => kind === 'replace');
  assert.partialDeepStrictEqual(address, {
    ifIndex: host.routes.get(V4)?.ifIndex,
    validSeconds: IPVS_ROUTE_LIFETIME_S,
  });
  assert.equal(host.routes.get(V6)?.expiresSeconds, IPVS_ROUTE_LIFETIME_S);
  assert.deepEqual(host.warnings, []);
});

test('a restarted lbd keeps the routes while it does not know the Services', async (t) => {
  const host = await holding(t);
  host.driver.close();
  host.driver = host.newDriver();
  [host.held, host.proxied] = [[], undefined];
  assert.deepEqual(await host.settle(), [V4, V6]);
  host.proxied = [V4];
  assert.deepEqual(await host.settle(), [V4]);
});

test('removeAll() removes the routes of an earlier lbd, and their link', async (t) => {
  const host = await holding(t);
  host.driver.close();
  assert.equal(await host.newDriver().removeAll(), undefined);
  assert.deepEqual([host.routes.size, host.linkNames], [0, ['kube-ipvs0']]);
});

test('a route that the kernel did not remove is removed at the next renewal', async (t) => {
  const host = await holding(t);
  [host.held, host.proxied, host.refusesDeletions] = [[V6], [V6], true];
  assert.deepEqual(await host.settle(), [V4, V6]);
  assert.deepEqual(host.warnings, ['address.ipvs-route-failed']);
  host.refusesDeletions = false;
  host.driver.renew();
  assert.deepEqual(await host.settle(), [V6]);
  host.requests = [];
  await host.settle();
  assert.deepEqual(host.requests, []);
});

test('a refused link is logged, and tried again at the next renewal', async (t) => {
  const host = new Host(t);
  [host.held, host.refusesLinks] = [[V4], true];
  await host.settle();
  await host.settle();
  assert.deepEqual(host.warnings, ['address.ipvs-route-failed']);
  host.refusesLinks = false;
  host.driver.renew();
  assert.deepEqual(await host.settle(), [V4]);
});
