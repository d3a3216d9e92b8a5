import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nicRules } from '../../../src/daemon/controllers/network/nic-rules.ts';
import { automaticSettings } from '../../../src/daemon/controllers/network/source-routing-settings.ts';
import { automaticPaths, onePathPerRouter } from '../../../src/iface/automatic-paths.ts';
import { buildHostView, hasLbdTag } from '../../../src/iface/host/nic-selection.ts';
import { describeTarget } from '../../../src/iface/io/source-routing-kernel.ts';
import { sampleClients } from '../../../src/iface/path-obstacles.ts';
import { MAX_OTHER_SUBNETS, markPaths, markRules } from '../../../src/iface/reply-marks.ts';
import { type ReturnPath, wantedSourceRoutes } from '../../../src/iface/source-routing.ts';
import type { IfIndex, KernelAddress } from '../../../src/iface/types.ts';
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

/** Unless a test gives it a gateway or another kind, eth1 is a bridge for containers. */
function pathsOf(
  toml: string,
  {
    routes = [VIA_ETH0],
    hasRoutedVips = true,
    isNode = true,
    length = 24,
    others = [link(ETH1, 'eth1', { kind: 'bridge' })],
    more = [] as readonly KernelAddress[],
  } = {},
) {
  const config = configOf(toml);
  const addresses = [
    kernelAddress(ETH0, '192.0.2.2' as Ip, length, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH0, '2001:db8::2' as Ip, 64, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH1, '10.1.0.2' as Ip, length, undefined, Number.POSITIVE_INFINITY),
    ...more,
  ];
  const links = [link(ETH0, 'eth0'), ...others];
  const host = buildHostView({ links, addresses, routes }, nicRules(config), hasLbdTag);
  return automaticPaths(automaticSettings(config, hasRoutedVips, isNode), host, { links, routes }, []);
}

function textOf({ hairpin, gateway, automatic }: ReturnPath): string {
  const kind = automatic?.otherNics ? 'main NIC' : 'second NIC';
  return `${hairpin ? 'hairpin' : kind} ${gateway} ${automatic?.vips.map(formatPrefix)}`;
}

const textsOf = (...args: Parameters<typeof pathsOf>) => pathsOf(...args).map(textOf);

const own = (ifIndex: IfIndex, ip: string, length: number) =>
  kernelAddress(ifIndex, ip as Ip, length, undefined, Number.POSITIVE_INFINITY);
const PHYSICAL = [link(ETH1, 'eth1')];
const MAIN_PATH = ['main NIC 192.0.2.1 192.0.2.200/32'];

test('a host without VIPs on its NICs has no path', () => {
  assert.deepEqual(
    textsOf(ROUTED + peers('10.1.0.254'), { routes: [VIA_ETH0, STANDBY], hasRoutedVips: false }),
    [],
  );
});

test('the main NIC gets a path if another NIC has a router or leads to a switch', () => {
  assert.deepEqual(textsOf(ON_ETH0, { routes: [VIA_ETH0, STANDBY] }), MAIN_PATH);
  const port = link(7 as IfIndex, 'port', { master: ETH1 });
  const bridge = link(ETH1, 'eth1', { kind: 'bridge' });
  for (const others of [PHYSICAL, [link(ETH1, 'eth1', { kind: 'vlan' })], [bridge, port]])
    assert.deepEqual(textsOf(ON_ETH0, { others }), MAIN_PATH);
  assert.deepEqual(
    textsOf(`${ON_ETH0}[[interface]]\nname = "eth0"\nsource_routing = false`, { others: PHYSICAL }),
    [],
  );
});

test('a host with one subnet has no path, whatever pods, containers and tunnels add', () => {
  for (const kind of ['bridge', 'veth', 'vxlan', 'openvswitch', 'tun'])
    for (const portKind of ['veth', 'tun']) {
      const port = link(7 as IfIndex, 'port', { master: ETH1, kind: portKind });
      assert.deepEqual(textsOf(ON_ETH0, { others: [link(ETH1, 'eth1', { kind }), port] }), []);
    }
  const twin = 7 as IfIndex;
  assert.deepEqual(
    textsOf(ON_ETH0, { others: [link(twin, 'eth2')], more: [own(twin, '192.0.2.3', 24)] }),
    [],
  );
});

test("the main NIC's path has its routed VIPs and its VIP networks without a gateway", () => {
  const mainOf = (toml: string) =>
    textsOf(toml, { others: PHYSICAL }).filter((text) => text.startsWith('main'));
  assert.deepEqual(mainOf(ROUTED), ['main NIC 192.0.2.1 203.0.113.0/24']);
  const network = '[[pool]]\naddresses = ["198.51.100.8/30"]\nlayer2 = true\nsubnets = ["198.51.100.0/24"]\n';
  assert.deepEqual(mainOf(network), ['main NIC 192.0.2.1 198.51.100.8/30']);
  assert.deepEqual(mainOf(`${network}gateways = ["198.51.100.1"]`), []);
});

test('each family needs a second subnet of its own', () => {
  const pool = '[[pool]]\naddresses = ["2001:db8::200/128"]\n';
  const options = { others: PHYSICAL, routes: [VIA_ETH0, defaultRoute(ETH0, 'fe80::1' as Ip)] };
  assert.deepEqual(textsOf(pool, { ...options, more: [own(ETH0, 'fd00::2', 64)] }), []);
  assert.deepEqual(textsOf(pool, { ...options, more: [own(ETH1, 'fd00::2', 64)] }), [
    'main NIC fe80::1 2001:db8::200/128',
  ]);
});

test('layer 2 VIPs get a hairpin path on a NIC with two IPv4 subnets', () => {
  assert.deepEqual(textsOf(ON_ETH0, { more: [own(ETH0, '10.2.0.2', 24)] }), [
    'hairpin 192.0.2.1 192.0.2.200/32',
  ]);
  assert.deepEqual(textsOf(ON_ETH0, { more: [own(ETH0, '10.2.0.2', 32)] }), []);
});

test('a link-local subnet causes no path', () => {
  const bmc = 7 as IfIndex;
  for (const ifIndex of [ETH0, bmc])
    assert.deepEqual(
      textsOf(ON_ETH0, { others: [link(bmc, 'idrac')], more: [own(ifIndex, '169.254.1.2', 24)] }),
      [],
    );
});

test("the main NIC's path leaves the only mark to a second NIC's, even if it had that mark", () => {
  const paths = pathsOf(ON_ETH0 + ON_ETH1, { routes: [VIA_ETH0, STANDBY] });
  for (const { table } of paths)
    assert.deepEqual(
      markPaths(paths, 0x60, new Map([['v4 64', table]])).map((path) => path.interface),
      ['eth1'],
    );
});

const TWO_NICS_THREE_SUBNETS = { routes: [VIA_ETH0, STANDBY], more: [own(ETH0, '10.2.0.2', 24)] };

test('a host that is not a node gets no path for clients that it can answer directly', () => {
  const options = { ...TWO_NICS_THREE_SUBNETS, isNode: false };
  assert.deepEqual(textsOf(ON_ETH0, options), []);
  assert.deepEqual(textsOf(ON_ETH0 + ON_ETH1 + ROUTED, options), [
    'hairpin 192.0.2.1 203.0.113.0/24',
    'hairpin 10.1.0.254 203.0.113.0/24',
    'second NIC 10.1.0.254 10.1.0.3/32,10.1.0.4/30',
  ]);
});

test("the main NIC's path and the hairpin path of layer 2 VIPs carry only TCP", () => {
  assert.deepEqual(
    pathsOf(ON_ETH0 + ON_ETH1 + ROUTED, TWO_NICS_THREE_SUBNETS).map((path) => [
      `${path.interface} ${textOf(path).split(' ')[0]}`,
      path.automatic?.anyProtocolVips?.map(formatPrefix) ?? 'all',
    ]),
    [
      ['eth0 hairpin', ['203.0.113.0/24']],
      ['eth0 main', []],
      ['eth1 hairpin', 'all'],
      ['eth1 second', 'all'],
    ],
  );
});

test('lbd looks for rules that take the replies to another NIC only if that NIC has a router', () => {
  assert.deepEqual(pathsOf(ON_ETH0, { others: PHYSICAL }).map(sampleClients), [[]]);
  assert.deepEqual(pathsOf(ON_ETH0, { routes: [VIA_ETH0, STANDBY] }).map(sampleClients), [['10.1.0.127']]);
});

test("replies from pods behind the path's own NIC skip the routes to other NICs' subnets, up to a limit", () => {
  const rulesOf = (...args: Parameters<typeof pathsOf>) =>
    markRules(markPaths(pathsOf(...args), 0x7c, new Map()))
      .filter(({ to }) => to !== undefined)
      .map((rule) => describeTarget({ kind: 'add-rule', rule }).replace(/ lookup.*/, ''));
  assert.deepEqual(rulesOf(ON_ETH0 + ON_ETH1, { routes: [VIA_ETH0, STANDBY] }), [
    'the rule to 10.1.0.0/24 fwmark 0x74/0x7c',
    'the rule to 192.0.2.0/24 fwmark 0x7c/0x7c',
  ]);
  const more = Array.from({ length: MAX_OTHER_SUBNETS }, (_, index) => own(ETH1, `10.2.${index}.2`, 24));
  assert.equal(rulesOf(ON_ETH0, { others: PHYSICAL, more }).length, MAX_OTHER_SUBNETS);
});

test('routed VIPs get a hairpin path to each router in the subnet, but layer 2 VIPs do not', () => {
  assert.deepEqual(textsOf(ON_ETH0 + ROUTED + peers('192.0.2.1', '192.0.2.9', '192.0.2.2', '198.51.100.1')), [
    'hairpin 192.0.2.1 203.0.113.0/24',
    'hairpin 192.0.2.9 203.0.113.0/24',
  ]);
});

test('two uplinks get paths for the clients in their subnets, unless they are point-to-point or unnumbered', () => {
  const routes = [VIA_ETH0, VIA_ETH1];
  assert.deepEqual(textsOf(ROUTED, { routes }), [
    'hairpin 192.0.2.1 203.0.113.0/24',
    'main NIC 192.0.2.1 203.0.113.0/24',
    'hairpin 10.1.0.254 203.0.113.0/24',
    'main NIC 10.1.0.254 203.0.113.0/24',
  ]);
  assert.deepEqual(textsOf(ROUTED, { routes, length: 30 }), []);
  const unnumbered = routes.map((route) => ({ ...route, gateway: 'fe80::1' as Ip }));
  assert.deepEqual(textsOf(ROUTED, { routes: unnumbered }), []);
});

test("a second NIC with a gateway gets a path for its pool, without the host's own address", () => {
  const expected = ['second NIC 10.1.0.254 10.1.0.3/32,10.1.0.4/30'];
  assert.deepEqual(textsOf(ON_ETH1, { routes: [VIA_ETH0, STANDBY] }), expected);
  assert.deepEqual(textsOf(`${ON_ETH1}[[interface]]\nname = "eth1"\ngateways = ["10.1.0.254"]`), expected);
  assert.deepEqual(textsOf(ON_ETH1), []);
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
      (path) => `${path.interface} ${textOf(path).split(' ')[0]}`,
    );
  for (const value of [true, false]) {
    assert.deepEqual(kindsWith(`source_routing = ${value}`), ['eth0 hairpin', 'eth0 main', 'eth1 hairpin']);
    assert.deepEqual(kindsWith(`reply_via_gateway = ${value}`), ['eth0 hairpin', 'eth0 main', 'eth1 second']);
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
