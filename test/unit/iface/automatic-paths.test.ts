import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nicRules } from '../../../src/daemon/controllers/network/nic-rules.ts';
import { automaticSettings } from '../../../src/daemon/controllers/network/source-routing-settings.ts';
import { automaticPaths, onePathPerRouter } from '../../../src/iface/automatic-paths.ts';
import { buildHostView, hasLbdTag } from '../../../src/iface/host/nic-selection.ts';
import { markPaths } from '../../../src/iface/reply-marks.ts';
import { type ReturnPath, wantedSourceRoutes } from '../../../src/iface/source-routing.ts';
import { formatPrefix, type Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../support/fake-host.ts';
import { configOf } from '../../support/network-host.ts';

const ROUTED = '[[pool]]\nname = "routed"\naddresses = ["203.0.113.0/24"]\n';
const ON_ETH0 = '[[pool]]\nname = "lan"\naddresses = ["192.0.2.200/32"]\n';
const ON_ETH1 = '[[pool]]\nname = "dmz"\naddresses = ["10.1.0.2-10.1.0.7"]\ninterfaces = ["eth1"]\n';
const VIA_ETH0 = defaultRoute(ETH0, '192.0.2.1' as Ip);
const VIA_ETH1 = defaultRoute(ETH1, '10.1.0.254' as Ip);
const STANDBY = { ...VIA_ETH1, metric: 2_000 };

const peers = (...ips: readonly string[]) =>
  `[bgp]\nasn = 65000\n${ips.map((ip) => `[[bgp.peer]]\naddress = "${ip}"\n`).join('')}`;

function pathsOf(toml: string, { routes = [VIA_ETH0], hasRoutedVips = true, length = 24 } = {}) {
  const config = configOf(toml);
  const addresses = [
    kernelAddress(ETH0, '192.0.2.2' as Ip, length, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH0, '2001:db8::2' as Ip, 64, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH1, '10.1.0.2' as Ip, length, undefined, Number.POSITIVE_INFINITY),
  ];
  const links = [link(ETH0, 'eth0'), link(ETH1, 'eth1')];
  const host = buildHostView({ links, addresses, routes }, nicRules(config), hasLbdTag);
  return automaticPaths(automaticSettings(config, hasRoutedVips), host, routes, []);
}

function textOf({ hairpin, gateway, automatic }: ReturnPath): string {
  return `${hairpin ? 'hairpin' : 'second NIC'} ${gateway} ${automatic?.vips.map(formatPrefix)}`;
}

const textsOf = (...args: Parameters<typeof pathsOf>) => pathsOf(...args).map(textOf);

test('a host without routed VIPs or a pool on a second NIC has no path', () => {
  const routes = [VIA_ETH0, STANDBY];
  assert.deepEqual(textsOf(ON_ETH0, { routes }), []);
  assert.deepEqual(textsOf(ROUTED + peers('10.1.0.254'), { routes, hasRoutedVips: false }), []);
});

test('routed VIPs get a hairpin path to each router in the subnet, but layer 2 VIPs do not', () => {
  assert.deepEqual(textsOf(ON_ETH0 + ROUTED + peers('192.0.2.1', '192.0.2.9', '192.0.2.2', '198.51.100.1')), [
    'hairpin 192.0.2.1 203.0.113.0/24',
    'hairpin 192.0.2.9 203.0.113.0/24',
  ]);
});

test('two uplinks get a hairpin path each, unless they are point-to-point or unnumbered', () => {
  const routes = [VIA_ETH0, VIA_ETH1];
  assert.deepEqual(textsOf(ROUTED, { routes }), [
    'hairpin 192.0.2.1 203.0.113.0/24',
    'hairpin 10.1.0.254 203.0.113.0/24',
  ]);
  assert.deepEqual(textsOf(ROUTED, { routes, length: 30 }), []);
  const unnumbered = routes.map((route) => ({ ...route, gateway: 'fe80::1' as Ip }));
  assert.deepEqual(textsOf(ROUTED, { routes: unnumbered }), []);
});

test("a second NIC with a gateway gets a path for its pool, without the host's own address", () => {
  const expected = ['second NIC 10.1.0.254 10.1.0.3/32,10.1.0.4/30'];
  assert.deepEqual(textsOf(ON_ETH1, { routes: [VIA_ETH0, STANDBY] }), expected);
  assert.deepEqual(textsOf(`${ON_ETH1}[[interface]]\nname = "eth1"\ngateways = ["10.1.0.254"]`), expected);
  for (const routes of [[VIA_ETH0], [VIA_ETH1], [VIA_ETH0, VIA_ETH1]])
    assert.deepEqual(textsOf(ON_ETH1, { routes }), []);
});

test('a second NIC gets a path for routed VIPs only if it has a BGP peer', () => {
  const ofSecondNic = (toml: string) =>
    textsOf(toml, { routes: [VIA_ETH0, STANDBY] }).filter((text) => text.startsWith('second'));
  assert.deepEqual(ofSecondNic(ROUTED), []);
  assert.deepEqual(ofSecondNic(ROUTED + peers('10.1.0.254')), ['second NIC 10.1.0.254 203.0.113.0/24']);
});

test('either value of a key replaces only its own kind of path, on its own NIC', () => {
  const kindsWith = (line: string) =>
    pathsOf(`${ROUTED}${ON_ETH1}[[interface]]\nname = "eth1"\n${line}`, { routes: [VIA_ETH0, STANDBY] }).map(
      (path) => `${path.interface} ${path.hairpin ? 'hairpin' : 'second'}`,
    );
  for (const value of [true, false]) {
    assert.deepEqual(kindsWith(`source_routing = ${value}`), ['eth0 hairpin', 'eth1 hairpin']);
    assert.deepEqual(kindsWith(`reply_via_gateway = ${value}`), ['eth0 hairpin', 'eth1 second']);
  }
});

test('an IPv6 path has no default route, which kubelet would take for that of the host', () => {
  const paths = pathsOf('[[pool]]\naddresses = ["2001:db8:5::/64"]', {
    routes: [defaultRoute(ETH0, 'fe80::1' as Ip)],
  });
  const { rules, routes } = wantedSourceRoutes(paths);
  assert.deepEqual(rules, []);
  assert.deepEqual(
    routes.map(({ destination }) => destination && formatPrefix(destination)),
    ['2000::/3', 'fc00::/7', '64:ff9b::/32'],
  );
});

test("a router's table does not depend on the other routers, because its mark follows the table", () => {
  const tableOf = (toml: string) => pathsOf(toml).find(({ gateway }) => gateway === '192.0.2.9')?.table ?? 0;
  assert.ok(tableOf(ROUTED + peers('192.0.2.9')) > 0);
  assert.equal(tableOf(ROUTED + peers('192.0.2.8', '192.0.2.9')), tableOf(ROUTED + peers('192.0.2.9')));
});

test('onePathPerRouter() keeps the first IP of each known MAC', () => {
  const macs = ['02:00:00:00:00:01', '02:00:00:00:00:01', undefined, '02:00:00:00:00:02'];
  const paths = pathsOf(ROUTED + peers('192.0.2.7', '192.0.2.8', '192.0.2.9')).map((path, index) => ({
    ...path,
    automatic: { vips: [], mac: macs[index] as Mac | undefined },
  }));
  assert.deepEqual(
    onePathPerRouter(paths).map(({ gateway }) => gateway),
    ['192.0.2.1', '192.0.2.9'],
  );
});

test('automatic paths get the highest marks, and give theirs up for a configured path', () => {
  const [path] = pathsOf(ROUTED);
  assert.ok(path);
  const { automatic: _, ...configured } = { ...path, table: 108_000_002 };
  const marksOf = (mask: number) =>
    markPaths([path, configured], mask, new Map([['v4 64', path.table]])).map(({ table, forcedMark }) => [
      table,
      forcedMark,
    ]);
  assert.deepEqual(marksOf(0x60), [[configured.table, 0x40]]);
  assert.deepEqual(marksOf(0x7c), [
    [configured.table, 0x8],
    [path.table, 0x40],
  ]);
  assert.equal(markPaths([path], 0x7c, new Map())[0]?.forcedMark, 0x78);
});
