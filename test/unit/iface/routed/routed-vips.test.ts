import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EMPTY_HOST, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { IFA_F_NOPREFIXROUTE, IFF_UP } from '../../../../src/iface/netlink/netlink-constants.ts';
import { chooseRoutedLinkType, type LinkTypeConfig } from '../../../../src/iface/routed/link-type.ts';
import type {
  DesiredRoutedVip,
  RoutedReport,
  RoutedSettings,
} from '../../../../src/iface/routed/routed-types.ts';
import { RoutedVips } from '../../../../src/iface/routed/routed-vips.ts';
import type { IfIndex, KernelRequest } from '../../../../src/iface/types.ts';
import { familyOf, formatPrefix, type Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import type { Instant } from '../../../../src/lib/time.ts';
import { foreignAddress, prefix, VirtualKernel } from '../routed-kernel.ts';

const SETTINGS: RoutedSettings = { interface: 'kube-lb0', type: 'auto', routes: undefined };
const OWN_ROUTES: RoutedSettings = { ...SETTINGS, routes: { table: 1000, protocol: 108 } };

const NIC = {
  ifIndex: 2 as IfIndex,
  name: 'eth0',
  mac: '02:00:00:00:00:02' as Mac,
  up: true,
  subnets: [prefix('10.0.0.0/24')],
};

/** A host with routed VIPs. Its kernel executes each request at once. */
class Host {
  readonly kernel = new VirtualKernel();
  machine: RoutedVips;
  nowMs = 1_000;
  isCiliumNode = false;
  config: Partial<LinkTypeConfig> = {};

  constructor(settings = SETTINGS) {
    this.machine = this.#machine(settings);
  }

  /** Restarts lbd, optionally with another configuration. */
  restart(settings = SETTINGS): this {
    this.machine = this.#machine(settings);
    return this;
  }

  #machine(settings: RoutedSettings): RoutedVips {
    const chooseLinkType = () =>
      chooseRoutedLinkType(
        { virtual: settings, reloadableVirtual: { externalRouting: false }, ...this.config },
        { ...EMPTY_HOST, nics: [NIC], isCiliumNode: this.isCiliumNode },
      );
    return new RoutedVips({ settings, isOurs: hasLbdTag, hasProtocolTags: true, chooseLinkType });
  }

  get now(): Instant {
    return this.nowMs as Instant;
  }

  /** Sends requests to the kernel until none are left. Returns them. */
  settle(): readonly KernelRequest[] {
    const from = this.kernel.asked.length;
    for (let round = 0; round < 10; round++) {
      const requests = this.machine.requests(this.kernel, this.now);
      if (requests.length === 0) return this.kernel.asked.slice(from);
      this.machine.onResponses(this.kernel.apply(requests), this.now);
    }
    assert.fail(`no end of ${JSON.stringify(this.machine.requests(this.kernel, this.now))}`);
  }

  want(...wanted: readonly DesiredRoutedVip[]): readonly KernelRequest[] {
    this.machine.setDesired(wanted, true);
    return this.settle();
  }

  advance(ms: number): this {
    this.nowMs += ms;
    return this;
  }

  get link(): IfIndex {
    const link = this.kernel.linkOf('kube-lb0');
    assert.ok(link !== undefined, 'there is a link');
    return link.index;
  }

  addresses(): readonly string[] {
    return this.kernel.on(this.link).map(({ ip, prefixLength }) => `${ip}/${prefixLength}`);
  }

  reports(): readonly RoutedReport[] {
    return this.machine.takeReports();
  }

  state(ip: string): string {
    const status = this.machine.statuses(this.kernel, this.now).find((each) => each.ip === ip);
    return status === undefined ? 'absent' : `${status.state}${status.reason ? `: ${status.reason}` : ''}`;
  }
}

function here(route: string, ip = route.split('/')[0] ?? ''): DesiredRoutedVip {
  return {
    ip: ip as Ip,
    services: ['default/web'],
    route: prefix(route),
    placement: 'here',
    reason: undefined,
  };
}

function away(
  wanted: DesiredRoutedVip,
  placement: DesiredRoutedVip['placement'] = 'elsewhere',
): DesiredRoutedVip {
  return { ...wanted, placement, reason: 'no endpoint is here' };
}

const A = here('203.0.113.0/24', '203.0.113.1');
const B = here('203.0.113.0/24', '203.0.113.2');
const SIX = here('2001:db8::/64', '2001:db8::1');

test('the link is created with the first address, configured before it is up, and then left unchanged', () => {
  const host = new Host();
  assert.deepEqual(host.want(), [], 'nobody needs it yet');
  const asked = host.want(A, SIX);
  assert.deepEqual(
    asked.map(({ kind }) => kind),
    ['create-link', 'configure-link', 'configure-link', 'raise-link', 'add', 'add'],
  );
  assert.deepEqual(host.kernel.linkOf('kube-lb0')?.kind, 'dummy');
  assert.deepEqual(host.kernel.connected(host.link), ['2001:db8::/64', '203.0.113.0/24']);
  assert.equal(host.state(A.ip), 'held');
  assert.deepEqual(host.want(A, SIX), []);
  assert.deepEqual(
    host.want().map(({ kind }) => kind),
    ['configure-link', 'delete', 'delete'],
  );
  assert.ok(host.kernel.linkOf('kube-lb0') !== undefined, 'it stays for the next address');
});

test('the link still promotes secondary addresses on a kernel without IPv6', () => {
  const host = new Host();
  host.kernel.missingFamilies.add('v6');
  host.want(A, B);
  assert.ok(host.kernel.promotes.has(host.link));
  assert.deepEqual(
    host.reports().filter(({ kind }) => kind === 'failed'),
    [],
  );
  host.advance(60_000);
  assert.deepEqual(host.settle(), []);
});

test('addresses are permanent, tagged, and never chosen as source addresses by the host', () => {
  const host = new Host();
  host.want(A, SIX);
  const [v4, v6] = host.kernel.on(host.link);
  assert.deepEqual([v4?.validSeconds, v4?.preferredSeconds], [Infinity, Infinity]);
  assert.deepEqual([v4?.scope, v4?.protocol], [253, 108]);
  assert.deepEqual([v6?.validSeconds, v6?.preferredSeconds, v6?.flags], [Infinity, 0, 0x02]);
});

test('lbd requests nothing after a restart when all addresses are present, nor when a placement is unknown', () => {
  const host = new Host();
  host.want(A, B, SIX);
  host.restart();
  assert.deepEqual(host.settle(), [], 'before the first plan');
  assert.deepEqual(host.want(A, B, SIX), []);
  assert.deepEqual(host.want(away(A, 'unknown'), B, SIX), []);
});

test('an aggregate has one route, which goes with its last address', () => {
  const host = new Host();
  host.want(A, B);
  assert.deepEqual(host.kernel.connected(host.link), ['203.0.113.0/24']);
  host.want(B);
  assert.deepEqual(host.addresses(), ['203.0.113.2/24']);
  assert.deepEqual(host.kernel.connected(host.link), ['203.0.113.0/24']);
  host.want();
  assert.deepEqual(host.kernel.connected(host.link), []);
});

test('the primary address of an aggregate is removed last', () => {
  const host = new Host();
  const many = Array.from({ length: 20 }, (_, index) => here('203.0.113.0/24', `203.0.113.${index + 1}`));
  host.want(...many);
  const asked = host.want(many[19] as DesiredRoutedVip);
  assert.equal(host.kernel.promotions, 1);
  assert.equal(asked[0]?.kind, 'configure-link', 'so that the last one is promoted and not removed');
  assert.deepEqual(host.addresses(), ['203.0.113.20/24']);
});

test('a new aggregate applies without a gap for IPv4 addresses; IPv6 addresses are removed and added', () => {
  const host = new Host();
  host.want(A, B, SIX);
  const asked = host.want(
    here('203.0.113.1/32'),
    here('203.0.113.2/32'),
    here('2001:db8::/48', '2001:db8::1'),
  );
  const order = asked.map((request) =>
    'ip' in request ? `${request.kind} ${request.ip}/${request.prefixLength}` : request.kind,
  );
  assert.deepEqual(order, [
    'configure-link',
    'replace 203.0.113.2/32',
    'delete 203.0.113.2/24',
    'delete 2001:db8::1/64',
    'replace 2001:db8::1/48',
    'replace 203.0.113.1/32',
    'delete 203.0.113.1/24',
  ]);
  assert.equal(host.kernel.promotions, 0);
  assert.deepEqual(
    host.reports().filter(({ kind }) => kind === 'repaired'),
    [],
  );
});

test('an address that belongs on other hosts is removed, and one whose placement is unknown stays', () => {
  const host = new Host();
  host.want(A, B, SIX);
  host.want(away(A), away(B, 'unknown'), away(SIX, 'nowhere'));
  assert.deepEqual(host.addresses(), ['203.0.113.2/24']);
  assert.equal(host.state(A.ip), 'elsewhere: no endpoint is here');
  assert.equal(host.state(B.ip), 'held: no endpoint is here');
  assert.equal(host.state(SIX.ip), 'unserved: no endpoint is here');
  const other = new Host();
  other.want(away(A, 'unknown'));
  assert.equal(other.kernel.links.size, 0, 'an address that is not on the link is not added');
});

test('an address missing from an incomplete list stays', () => {
  const host = new Host();
  host.want(A, B);
  host.restart().machine.setDesired([SIX], false);
  host.settle();
  assert.deepEqual(host.addresses(), ['203.0.113.1/24', '203.0.113.2/24', '2001:db8::1/64']);
  host.want(SIX);
  assert.deepEqual(host.addresses(), ['2001:db8::1/64']);
});

test('an address missing from an incomplete list is removed when it is known to be a layer 2 VIP', () => {
  const host = new Host();
  host.want(A, B);
  host.restart().machine.setDesired([SIX], false, (ip) => ip === B.ip);
  host.settle();
  assert.deepEqual(host.addresses(), ['203.0.113.1/24', '2001:db8::1/64']);
  // This is learnt later, for an address that is present.
  host.machine.setDesired([SIX], false, (ip) => ip === A.ip);
  host.machine.setDesired([], false, (ip) => ip === A.ip);
  host.settle();
  assert.deepEqual(host.addresses(), ['2001:db8::1/64']);
});

test('a link of the same name that lbd did not create is left alone, and reported until it is gone', () => {
  for (const kind of ['dummy', 'veth', undefined]) {
    const host = new Host();
    const { index } = host.kernel.addLink('kube-lb0', kind, '02:00:00:00:00:01');
    assert.deepEqual(host.want(A), []);
    assert.match(host.state(A.ip), /^no-interface: kube-lb0 is an? .* that lbd did not create: remove it/);
    assert.deepEqual(host.settle(), []);
    const [report, ...more] = host.reports();
    assert.equal(report?.kind, 'link-failed');
    assert.deepEqual(more, [], 'said once');
    assert.match(host.machine.linkStatus(host.kernel).obstacle ?? '', /did not create/);
    host.kernel.deleteLink(index);
    host.settle();
    assert.equal(host.state(A.ip), 'held');
    assert.equal(host.machine.linkStatus(host.kernel).obstacle, undefined);
  }
});

test("another program's link is no longer reported once it is gone, even while this host serves nothing", () => {
  const host = new Host();
  host.kernel.addLink('kube-lb0', 'bridge', '02:00:00:00:01:00');
  host.want();
  assert.equal(host.machine.lacksLink, true);
  host.kernel.deleteLink(host.kernel.linkOf('kube-lb0')?.index ?? assert.fail());
  host.settle();
  assert.equal(host.machine.lacksLink, false);
});

test('type = "auto" creates a bridge when the kernel has no dummy device, and status says why', () => {
  const host = new Host();
  host.kernel.missing.add('dummy');
  host.want(A);
  assert.equal(host.kernel.linkOf('kube-lb0')?.kind, 'bridge');
  const { type, note, obstacle } = host.machine.linkStatus(host.kernel);
  assert.deepEqual([type, obstacle], ['bridge', undefined]);
  assert.match(note ?? '', /no dummy device when lbd created it; to use one, run "modprobe dummy"/);
  assert.equal(host.state(A.ip), 'held');
  assert.deepEqual(host.restart().want(A), [], 'an existing bridge is kept');
  assert.equal(host.machine.linkStatus(host.kernel).note, note, 'and the reason is still known');
  const chosen = new Host({ ...SETTINGS, type: 'bridge' });
  chosen.want(A);
  assert.equal(chosen.machine.linkStatus(chosen.kernel).note, undefined, 'a bridge that was asked for');
});

function besideCilium(config: Partial<LinkTypeConfig> = {}, settings = SETTINGS): Host {
  return Object.assign(new Host(settings), { isCiliumNode: true, config });
}

const EXTERNAL_ROUTING = { reloadableVirtual: { externalRouting: true } };

test('beside Cilium, type = "auto" creates a bridge, unless that could cost traffic', () => {
  const typeOn = (host: Host) => {
    host.want(A);
    assert.equal(host.state(A.ip), 'held');
    return host.machine.linkStatus(host.kernel).type;
  };
  const staticVip = (ip: string) => ({ addresses: [{ ips: [ip as Ip] }] });
  assert.equal(typeOn(besideCilium()), 'bridge');
  assert.equal(typeOn(besideCilium(staticVip('10.0.0.9'))), 'bridge');
  assert.equal(typeOn(besideCilium(staticVip('198.51.100.9'))), 'dummy');
  assert.equal(typeOn(besideCilium(EXTERNAL_ROUTING)), 'dummy');
  assert.equal(typeOn(besideCilium({}, { ...SETTINGS, type: 'dummy' })), 'dummy');
  const withoutBridge = besideCilium();
  withoutBridge.kernel.missing.add('bridge');
  assert.equal(typeOn(withoutBridge), 'dummy');
});

test('beside Cilium, an existing dummy stays while it has a VIP, and is replaced afterwards', () => {
  const host = new Host();
  host.want(A);
  host.isCiliumNode = true;
  assert.deepEqual(host.restart().want(A), []);
  assert.match(
    host.machine.linkStatus(host.kernel).note ?? '',
    /replaces it with a bridge when it next has no VIP/,
  );
  host.want({ ...A, placement: 'elsewhere' });
  host.want(A);
  const { type, note, repairs } = host.machine.linkStatus(host.kernel);
  assert.deepEqual([type, repairs, host.state(A.ip)], ['bridge', 0, 'held']);
  assert.match(note ?? '', /^Cilium would open NodePorts/);
});

test('without Cilium, a dummy stays when it has no VIP', () => {
  const host = new Host();
  host.want(A);
  const { link } = host;
  host.want();
  assert.equal(host.link, link);
});

test('a bridge stays when a reload sets external_routing, and status says how to get a dummy', () => {
  const host = besideCilium();
  host.want(A);
  host.config = EXTERNAL_ROUTING;
  assert.deepEqual(host.settle(), []);
  assert.match(
    host.machine.linkStatus(host.kernel).note ?? '',
    /^external_routing may need a dummy.*stop and start lbd/,
  );
});

test('type = "dummy" says which command to run when the kernel has no dummy device, and works after that', () => {
  const host = new Host({ ...SETTINGS, type: 'dummy' });
  host.kernel.missing.add('dummy');
  host.want(A);
  assert.match(
    host.state(A.ip),
    /^no-interface: the kernel has no dummy device for kube-lb0: run "modprobe dummy"/,
  );
  assert.equal(host.reports().filter(({ kind }) => kind === 'link-failed').length, 1);
  assert.deepEqual(host.settle(), [], 'no second attempt at once');
  host.kernel.missing.delete('dummy');
  host.nowMs = host.machine.deadline();
  host.settle();
  assert.equal(host.state(A.ip), 'held');
  assert.equal(host.machine.linkStatus(host.kernel).obstacle, undefined);
});

test('the link is recreated when the configuration needs another one', () => {
  for (const settings of [OWN_ROUTES, { ...SETTINGS, type: 'bridge' } satisfies RoutedSettings]) {
    const host = new Host();
    host.want(A);
    const asked = host.restart(settings).want(A);
    assert.deepEqual(asked.map(({ kind }) => kind).slice(0, 2), ['delete-link', 'create-link']);
    assert.equal(host.state(A.ip), 'held');
    assert.equal(host.kernel.links.size, 1);
  }
});

test('a link of lbd with an earlier name is removed', () => {
  const host = new Host();
  host.want(A);
  host.restart({ ...SETTINGS, interface: 'lb1' });
  host.machine.setDesired([A], true);
  host.settle();
  assert.deepEqual(
    [...host.kernel.links.values()].map(({ name }) => name),
    ['lb1'],
  );
});

test('an address that another program put on the link stays, and so does the link', () => {
  const host = new Host();
  host.want(A);
  host.kernel.put(foreignAddress(host.link, '198.51.100.1/32'));
  host.want();
  assert.deepEqual(host.addresses(), ['198.51.100.1/32']);
  host.want(A);
  host.restart(OWN_ROUTES).want(A);
  assert.match(host.state(A.ip), /^no-interface: .*198\.51\.100\.1\/32 is on it and was not added by lbd/);
  host.machine.stop();
  host.machine.onResponses(host.kernel.apply(host.machine.requests(host.kernel, host.now)), host.now);
  assert.deepEqual(host.addresses(), ['198.51.100.1/32']);
});

test('the bridge of lbd is not removed while it has a port', () => {
  const host = new Host();
  host.want(A);
  host.kernel.addLink('veth0', 'veth', '02:00:00:00:00:09', { master: host.link });
  host.machine.stop();
  assert.deepEqual(
    host.machine.requests(host.kernel, host.now).map(({ kind }) => kind),
    ['configure-link', 'delete'],
  );
});

test('the link is removed with all its addresses when lbd stops', () => {
  const host = new Host();
  host.want(A, SIX);
  const index = host.link;
  host.machine.stop();
  assert.deepEqual(host.machine.requests(host.kernel, host.now), [{ kind: 'delete-link', ifIndex: index }]);
});

test('a lost address is restored at once, but at most three times a second', () => {
  const host = new Host();
  host.want(A, B, SIX);
  host.advance(5_000);
  const remove = (ip: Ip) => {
    const found = host.kernel.on(host.link).find((address) => address.ip === ip);
    if (found !== undefined)
      host.kernel.apply([{ kind: 'delete', ifIndex: host.link, ip, prefixLength: found.prefixLength }]);
  };
  remove(A.ip);
  host.settle();
  assert.equal(host.addresses().length, 3);
  assert.deepEqual(
    host.reports().find(({ kind }) => kind === 'repaired'),
    {
      kind: 'repaired',
      link: false,
      addresses: 1,
      routes: 0,
      example: A.ip,
      route: undefined,
    },
  );
  for (let repeat = 2; repeat <= 3; repeat++) {
    remove(A.ip);
    host.advance(1).settle();
    assert.equal(host.addresses().length, 3);
  }
  remove(A.ip);
  assert.deepEqual(host.settle(), []);
  assert.equal(host.machine.deadline(), host.nowMs - 2 + 1_000);
  host.advance(1_000).settle();
  assert.equal(host.addresses().length, 3);
  assert.equal(host.machine.linkStatus(host.kernel).repairs, 4);
});

test('the link and its addresses are restored when another program takes it down or deletes it', () => {
  const host = new Host();
  host.want(A, SIX);
  host.advance(5_000);
  host.kernel.setFlags(host.link, 0);
  assert.deepEqual(host.addresses(), ['203.0.113.1/24'], 'v6 addresses go with the link');
  host.settle();
  assert.equal(host.kernel.linkOf('kube-lb0')?.flags, IFF_UP);
  assert.equal(host.addresses().length, 2);
  host.advance(5_000).kernel.deleteLink(host.link);
  host.settle();
  assert.equal(host.addresses().length, 2);
});

test('an address without its local route is removed and added again, also when its placement is unknown', () => {
  for (const standing of ['here', 'unknown'] as const) {
    const host = new Host();
    host.want(A, SIX);
    host.want(away(A, standing), away(SIX, standing));
    host.reports();
    for (const address of host.kernel.on(host.link)) host.kernel.put({ ...address, hasLostRoute: true });
    assert.deepEqual(
      host.settle().map(({ kind }) => kind),
      ['delete', 'add', 'delete', 'add'],
    );
    assert.deepEqual(host.addresses(), ['203.0.113.1/24', '2001:db8::1/64']);
  }
});

test('a link that goes down and then disappears is recreated at once, also the third time within a second', () => {
  const host = new Host();
  host.want(A, SIX);
  for (let round = 0; round < 2; round++) {
    host.advance(100);
    // lbd sees the link go down. The link is gone by the time lbd raises it.
    const going = host.link;
    host.kernel.setFlags(going, 0);
    const requests = host.machine.requests(host.kernel, host.now);
    host.kernel.deleteLink(going);
    host.machine.onResponses(host.kernel.apply(requests), host.now);
    host.settle();
    assert.equal(host.addresses().length, 2, `round ${round}`);
    assert.equal((host.kernel.links.get(host.link)?.flags ?? 0) & IFF_UP, IFF_UP);
  }
});

test('an address is restored when another program changes its lifetime, scope, tag or flags', () => {
  const host = new Host();
  for (const change of [
    { validSeconds: 10, preferredSeconds: 10 },
    { scope: 0 },
    { protocol: undefined },
    { flags: IFA_F_NOPREFIXROUTE },
  ]) {
    host.want(A, SIX);
    host.advance(5_000);
    const before = host.kernel.on(host.link);
    for (const address of before) host.kernel.put({ ...address, ...change });
    host.settle();
    const byIp = (index: IfIndex) =>
      host.kernel.on(index).toSorted((left, right) => (left.ip < right.ip ? -1 : 1));
    assert.deepEqual(
      byIp(host.link),
      before.toSorted((left, right) => (left.ip < right.ip ? -1 : 1)),
    );
  }
});

test('a request that the kernel rejects is reported, shown in status and retried with exponential backoff', () => {
  const host = new Host();
  host.kernel.errors.set('add', 'ENOBUFS');
  host.want(A);
  assert.equal(host.state(A.ip), 'failed: add: ENOBUFS');
  assert.deepEqual(host.reports().at(-1), { kind: 'failed', reason: 'add: ENOBUFS' });
  const pauses = [1, 2, 3].map(() => {
    const pause = host.machine.deadline() - host.nowMs;
    host.advance(pause).settle();
    return pause;
  });
  assert.deepEqual(pauses, [1_000, 2_000, 4_000]);
  assert.deepEqual(host.reports(), [], 'once');
  host.kernel.errors.clear();
  host.advance(30_000).settle();
  assert.equal(host.state(A.ip), 'held');
});

test("with lbd's own routes, addresses have no prefix route and each aggregate gets one route, added last", () => {
  const host = new Host(OWN_ROUTES);
  const asked = host.want(A, B, SIX);
  assert.deepEqual(host.addresses(), ['203.0.113.1/32', '203.0.113.2/32', '2001:db8::1/128']);
  assert.ok(host.kernel.on(host.link).every(({ flags }) => (flags & IFA_F_NOPREFIXROUTE) !== 0));
  assert.deepEqual(
    asked.slice(-2).map((request) => ('destination' in request ? formatPrefix(request.destination) : '')),
    ['203.0.113.0/24', '2001:db8::/64'],
  );
  assert.deepEqual(host.restart(OWN_ROUTES).want(A, B, SIX), []);
  host.want(A);
  assert.deepEqual(
    host.kernel.ownRoutes.map(({ destination }) => formatPrefix(destination)),
    ['203.0.113.0/24'],
  );
  const last = host.want();
  assert.deepEqual(
    last.map(({ kind }) => kind),
    ['delete-route', 'delete'],
    'routers are told before the address goes',
  );
});

test("with lbd's own routes, a missing route is restored, and the route of an unlisted address stays", () => {
  const host = new Host(OWN_ROUTES);
  host.want(A, SIX);
  host.kernel.ownRoutes = [];
  host.settle();
  assert.equal(host.kernel.ownRoutes.length, 2);
  host.restart(OWN_ROUTES).machine.setDesired([SIX], false);
  host.settle();
  assert.equal(host.kernel.ownRoutes.length, 2);
  assert.equal(familyOf(A.ip), 'v4');
});

test("with lbd's own routes, a lost route is restored and counted only after the routes were read again", () => {
  const host = new Host(OWN_ROUTES);
  host.want(A);
  host.reports();
  host.kernel.routesKnown = false;
  host.kernel.ownRoutes = [];
  assert.deepEqual(host.settle(), []);
  assert.deepEqual(host.reports(), []);
  host.kernel.routesKnown = true;
  assert.deepEqual(
    host.settle().map(({ kind }) => kind),
    ['add-route'],
  );
  assert.deepEqual(host.reports(), [
    { kind: 'repaired', link: false, addresses: 0, routes: 1, example: undefined, route: '203.0.113.0/24' },
  ]);

  host.kernel.routesKnown = false;
  host.want();
  assert.deepEqual(
    host.want(A).map(({ kind }) => kind),
    ['add', 'add-route'],
    'a route that lbd removed no longer counts as granted',
  );
  host.kernel.routesKnown = true;
  host.settle();
  host.reports();

  host.kernel.deleteLink(host.link);
  host.kernel.routesKnown = false;
  host.settle();
  host.kernel.routesKnown = true;
  host.settle();
  assert.deepEqual(
    host.reports().map((report) => report.kind === 'repaired' && [report.link, report.routes]),
    [[true, 0], false, false],
    'routes lost with the link do not count as repairs of their own',
  );
});

test('the deleted route of an aggregate is restored as the kernel made it, and counted', () => {
  const host = new Host();
  host.want(A, B, SIX);
  host.reports();
  host.kernel.lostRoutes.add('203.0.113.0/24').add('2001:db8::/64');
  host.kernel.routesKnown = false;
  assert.deepEqual(host.settle(), [], 'not while routes may have changed since they were read');
  host.kernel.routesKnown = true;
  const common = { kind: 'add-route', ifIndex: host.link, table: 254, protocol: 2 } as const;
  assert.deepEqual(host.settle(), [
    { ...common, destination: prefix('203.0.113.0/24'), source: A.ip },
    { ...common, destination: prefix('2001:db8::/64'), metric: 256 },
  ]);
  assert.deepEqual(host.reports(), [
    { kind: 'repaired', link: false, addresses: 0, routes: 2, example: undefined, route: '203.0.113.0/24' },
  ]);
  assert.equal(host.machine.linkStatus(host.kernel).repairs, 2);
});

test('the route of an aggregate is restored even when its primary address is about to move', () => {
  const host = new Host();
  host.want(B);
  host.want(A, away({ ...here('203.0.113.2/32'), services: B.services }, 'unknown'));
  assert.deepEqual(host.addresses(), ['203.0.113.2/24', '203.0.113.1/24']);
  host.kernel.lostRoutes.add('203.0.113.0/24');
  assert.deepEqual(
    host.settle().map((request) => 'source' in request && request.source),
    [B.ip],
  );
});

test('the deleted host route of an IPv6 address is restored as the kernel made it, and counted once', () => {
  const host = new Host();
  host.want(A, here('2001:db8:1::9/128'), here('203.0.113.9/32'));
  host.reports();
  host.kernel.routesKnown = false;
  host.kernel.lostRoutes.add('2001:db8:1::9/128');
  host.kernel.errors.set('add-route', 'EEXIST');
  const [request] = host.machine.requests(host.kernel, host.now);
  assert.deepEqual(request, {
    kind: 'add-route',
    ifIndex: host.link,
    destination: prefix('2001:db8:1::9/128'),
    table: 254,
    protocol: 2,
    metric: 256,
  });
  assert.ok(request !== undefined);
  assert.deepEqual(host.reports(), [
    {
      kind: 'repaired',
      link: false,
      addresses: 0,
      routes: 1,
      example: undefined,
      route: '2001:db8:1::9/128',
    },
  ]);
  host.machine.onResponses(host.kernel.apply([request]), host.now);
  host.advance(5_000).machine.requests(host.kernel, host.now);
  assert.deepEqual(host.reports(), [], 'a failed repair that is repeated counts once');
  host.kernel.errors.clear();
  assert.deepEqual(host.settle(), [request]);
  assert.equal(host.machine.linkStatus(host.kernel).repairs, 1);
});

test('losses while other requests are in progress are counted too', () => {
  for (const settings of [SETTINGS, OWN_ROUTES]) {
    const host = new Host(settings);
    host.want(A, SIX);
    host.machine.setDesired([A, B, SIX], true);
    const requests = host.machine.requests(host.kernel, host.now);
    host.kernel.lostRoutes.add('2001:db8::/64');
    host.kernel.ownRoutes = host.kernel.ownRoutes.filter(({ family }) => family === 'v4');
    const own = host.kernel.links.get(host.link) ?? assert.fail();
    host.kernel.links.set(own.index, { ...own, hasLostMac: true });
    host.reports();
    host.machine.onResponses(host.kernel.apply(requests), host.now);
    host.settle();
    assert.deepEqual(
      host.reports().filter(({ kind }) => kind === 'repaired'),
      [{ kind: 'repaired', link: true, addresses: 0, routes: 1, example: undefined, route: '2001:db8::/64' }],
    );
    assert.equal(host.machine.linkStatus(host.kernel).repairs, 2);
  }
});

test('a lost route is not restored when its last address is being removed, or when no route belongs there', () => {
  const host = new Host();
  const alone = here('203.0.113.9/32');
  host.want(A, alone);
  host.kernel.lostRoutes.add('203.0.113.0/24');
  assert.deepEqual(
    host.want(alone).map(({ kind }) => kind),
    ['configure-link', 'delete'],
  );
});

test("the MAC of lbd's link is restored when another program changes it, as one repair", () => {
  const host = new Host();
  host.want(A, B);
  host.reports();
  const own = host.kernel.links.get(host.link) ?? assert.fail();
  host.kernel.links.set(own.index, { ...own, hasLostMac: true });
  assert.deepEqual(host.settle(), [{ kind: 'mark-link', ifIndex: own.index, mac: '02:6c:62:64:00:00' }]);
  assert.deepEqual(host.reports(), [
    { kind: 'repaired', link: true, addresses: 0, routes: 0, example: undefined, route: undefined },
  ]);
  assert.equal(host.machine.linkStatus(host.kernel).repairs, 1);
});

test('addresses lost with a link that another program has replaced do not count as repairs', () => {
  const host = new Host();
  host.want(A, B);
  host.reports();
  host.kernel.deleteLink(host.link);
  host.kernel.addLink('kube-lb0', 'dummy', '02:00:00:00:00:09');
  assert.deepEqual(host.settle(), []);
  assert.deepEqual(
    host.reports().map(({ kind }) => kind),
    ['link-failed'],
  );
  assert.equal(host.machine.linkStatus(host.kernel).repairs, 0);
});

test('a link whose MAC marks another configuration is replaced', () => {
  const host = new Host();
  host.kernel.addLink('kube-lb0', 'dummy', '02:6c:62:64:6c:e8' satisfies string as Mac);
  assert.equal(host.want(A)[0]?.kind, 'delete-link');
});
