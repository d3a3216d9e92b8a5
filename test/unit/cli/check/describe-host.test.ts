import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Remark, Section } from '../../../../src/cli/check/check-report.ts';
import {
  type DefaultRoutes,
  describeNetwork,
  describePools,
  describeSysctls,
} from '../../../../src/cli/check/describe-host.ts';
import { regexToGlobs } from '../../../../src/cli/import/interfaces.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Config } from '../../../../src/config/types.ts';
import { withHostAddresses } from '../../../../src/daemon/plan/host-pool.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import { planSysctls } from '../../../../src/iface/sysctl-plan.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { type Ip, parsePrefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';

function config(text = ''): Config {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value.config;
}

function nic(ifIndex: number, subnets: readonly string[], up = true): Nic {
  return {
    ifIndex: ifIndex as IfIndex,
    name: `eth${ifIndex}`,
    mac: '02:00:00:00:00:01' as Mac,
    up,
    subnets: subnets.flatMap((text) => {
      const parsed = parsePrefix(text);
      return parsed.ok ? [parsed.value] : [];
    }),
  };
}

function hostOf(nics: readonly Nic[], v4: readonly number[], v6: readonly number[] = v4): HostView {
  return {
    ...EMPTY_HOST,
    nics,
    selected: { v4: new Set(v4 as IfIndex[]), v6: new Set(v6 as IfIndex[]) },
    gateways: new Set(['10.0.0.1' as Ip]),
  };
}

function lines({ remarks }: Section): readonly string[] {
  return remarks.map(({ severity, text }: Remark) => `${severity}: ${text}`);
}

const BOTH: DefaultRoutes = { v4: true, v6: true };
const NEITHER: DefaultRoutes = { v4: false, v6: false };
const LAST = 'note: They are added as /32 or /128, and expire 30s after lbd last renewed them.';
const ETH0 = nic(0, ['10.0.0.0/24', 'fd00::/64']);
const ETH1 = nic(1, ['10.1.0.0/24']);

test('describeNetwork() reports which NIC carries layer 2 VIPs, and why', () => {
  const only1 = '[local]\ninterfaces = ["eth1"]\n';
  const cases: readonly (readonly [string, HostView, DefaultRoutes, readonly string[]])[] = [
    [
      '',
      hostOf([ETH0], [0]),
      BOTH,
      ['note: Layer 2 VIPs use eth0 (default route), in 10.0.0.0/24 and fd00::/64.'],
    ],
    [
      '',
      hostOf([ETH0], [0]),
      NEITHER,
      ['note: Layer 2 VIPs use eth0 (this host has no default route), in 10.0.0.0/24 and fd00::/64.'],
    ],
    [
      '',
      hostOf([ETH0, ETH1], [1], [0]),
      BOTH,
      [
        'note: IPv6 layer 2 VIPs use eth0 (default route), in fd00::/64.',
        'note: IPv4 layer 2 VIPs use eth1 (default route), in 10.1.0.0/24.',
      ],
    ],
    [
      only1,
      hostOf([ETH0, ETH1], [1]),
      BOTH,
      ['note: Layer 2 VIPs use eth1 (selected by [local] interfaces), in 10.1.0.0/24.'],
    ],
    [
      only1,
      hostOf([nic(1, [])], [1]),
      BOTH,
      ['warning: Layer 2 VIPs would use eth1 (selected by [local] interfaces), but it has no subnet.'],
    ],
    [
      only1,
      hostOf([nic(1, ['10.1.0.0/24'], false)], [1]),
      BOTH,
      [
        'warning: Layer 2 VIPs use eth1 (selected by [local] interfaces), in 10.1.0.0/24, but the NIC is down.',
      ],
    ],
    [
      '',
      hostOf([], []),
      NEITHER,
      ['error: No NIC can carry layer 2 VIPs: this host has no Ethernet NIC with ARP.'],
    ],
    [
      '[local]\ninterfaces = ["eth1", "bond*"]\n',
      hostOf([ETH0, ETH1], [1]),
      BOTH,
      [
        'note: Layer 2 VIPs use eth1 (selected by [local] interfaces), in 10.1.0.0/24.',
        'warning: "bond*" in [local] interfaces matches no usable NIC; available: eth0 and eth1.',
      ],
    ],
  ];
  for (const [text, host, defaults, expected] of cases) {
    assert.deepEqual(lines(describeNetwork(config(text), host, defaults)), [...expected, LAST]);
  }
});

test('describeNetwork() reports how lbd adds VIPs to the NICs', () => {
  const last = (text: string) => lines(describeNetwork(config(text), hostOf([ETH0], [0]), BOTH)).at(-1);
  assert.equal(
    last('[local]\nprefix = "subnet"\nlifetime = 0\n'),
    'note: They are added with the prefix length of their subnet, and never expire, even if lbd crashes.',
  );
});

test('describeNetwork() says that VIPs on a Wi-Fi NIC differ, if that NIC is in use', () => {
  const nics = [ETH0, { ...ETH1, name: 'wlan0', isWireless: true } as const];
  const last = (selected: number) => lines(describeNetwork(config(), hostOf(nics, [selected]), BOTH)).at(-1);
  assert.equal(last(0), LAST);
  assert.match(last(1) ?? '', /^note: wlan0 is a Wi-Fi NIC, .* subnet's prefix length/);
});

test('describeNetwork() warns about the NICs of an IP family only if that family has VIPs', () => {
  const host = hostOf([ETH0, ETH1, nic(2, ['fd02::/64'], false)], [0], [0, 1, 2]);
  const warnings = (text: string) =>
    lines(describeNetwork(config(text), host, { v4: true, v6: false })).filter((line) =>
      /^warning/.test(line),
    );
  const v4Pool = '[[pool]]\naddresses = ["10.0.0.200/30"]\n';
  assert.deepEqual(warnings(v4Pool), []);
  for (const v6 of [
    '[[pool]]\nname = "six"\naddresses = ["fd00::100/120"]',
    '[[address]]\nname = "api"\nv6 = "fd00::9"',
  ])
    assert.match(
      warnings(v4Pool + v6).join(),
      /^warning: IPv6 .* eth1 .* no subnet.*IPv6 .* eth2 .* is down/,
    );
});

test('describeNetwork() finds addresses to listen on that the host does not have', () => {
  const host = { ...hostOf([ETH0], [0]), ownAddresses: new Map([['10.0.0.5' as Ip, 'eth0']]) };
  const said = (metrics: string, bind: string) => {
    const text = `[metrics]\nlisten = "${metrics}:7472"\n[gossip]\nbind = ["${bind}"]\n`;
    return lines(describeNetwork(config(text), host, BOTH)).slice(2);
  };
  for (const metrics of ['10.0.0.5', '127.0.0.1', '0.0.0.0', '[::]'])
    assert.deepEqual(said(metrics, '10.0.0.0/24'), [], metrics);
  assert.deepEqual(said('10.0.0.6', '10.0.0.6'), [
    'warning: [metrics] listen uses 10.0.0.6, which is not an address of this host.',
    'error: lbd cannot start: this host has no address in 10.0.0.6/32 ([gossip] bind).',
  ]);
});

test('describePools() names the member of a bridge, bond or VRF that has a pool’s subnet', () => {
  const { name, subnets } = nic(2, ['10.85.0.0/24']);
  const host = {
    ...hostOf([ETH0], [0]),
    unusable: [{ name, subnets, why: 'it is in the VRF red', isMember: true }],
  };
  const { remarks } = describePools(config('[[pool]]\nname = "a"\naddresses = ["10.85.0.0/28"]\n'), host);
  assert.deepEqual(remarks, [
    {
      severity: 'warning',
      text: 'a: 10.85.0.0/28 (16 addresses) is not served here: eth2 has 10.85.0.0/24, but it is in the VRF red.',
    },
  ]);
});

test('describePools() names the address of the host that Services share', () => {
  const { pools, ...rest } = config('[[pool]]\naddresses = ["host"]\n');
  const host = hostOf([ETH0], [0]);
  const [none] = lines(describePools({ ...rest, pools }, host));
  assert.match(none ?? '', /^warning: default: this host has no stable address/);
  const own = withHostAddresses(pools, ['10.0.0.7' as Ip]);
  assert.deepEqual(lines(describePools({ ...rest, pools: own }, host)), [
    "note: default: Services share the host's own 10.0.0.7.",
  ]);
});

test('describePools() reports which addresses are layer 2 and which are routed, also for part of a range', () => {
  const pool = (addresses: string, more = '') =>
    `[[pool]]\nname = "a"\naddresses = ["${addresses}"]\n${more}`;
  const host = hostOf([ETH0, ETH1], [0]);
  const nobody =
    "outside this host's subnets, so it needs [bgp], or another way to route it and [virtual] external_routing = true; to announce it by ARP or NDP instead, set layer2 = true in the pool";
  const cases: readonly (readonly [string, readonly string[]])[] = [
    [
      pool('10.0.0.10-10.0.0.20'),
      ['note: a: 10.0.0.10-10.0.0.20 (11 addresses) is layer 2, in 10.0.0.0/24 on eth0.'],
    ],
    [pool('10.0.0.7/32'), ['note: a: 10.0.0.7/32 (1 address) is layer 2, in 10.0.0.0/24 on eth0.']],
    [pool('192.168.0.0/24'), [`warning: a: 192.168.0.0/24 (256 addresses) is routed: ${nobody}.`]],
    [
      pool('192.168.0.0/24', '[bgp]\nasn = 64512\n[[bgp.peer]]\n'),
      [
        "note: a: 192.168.0.0/24 (256 addresses) is routed: outside this host's subnets, advertised over BGP.",
      ],
    ],
    [
      pool('10.1.0.0/28'),
      [
        'warning: a: 10.1.0.0/28 (16 addresses) is not served here: eth1 has 10.1.0.0/24, but is not selected; set interfaces = ["eth0", "eth1"] under [local].',
      ],
    ],
    [
      pool('10.0.0.250-10.0.1.5'),
      [
        `warning: a: 10.0.0.250-10.0.1.5 is split: 10.0.0.250-10.0.0.255 (6 addresses) is layer 2, in 10.0.0.0/24 on eth0; 10.0.1.0-10.0.1.5 (6 addresses) is routed: ${nobody}.`,
        'note: a: skipped, because 10.0.0.255 is the broadcast address of 10.0.0.0/24.',
      ],
    ],
    [
      pool(
        '10.0.0.0/29',
        'namespaces = ["shop"]\nnamespace_selector = "vip"\nservice_selector = ["a", "b=c"]\n',
      ),
      [
        'note: a: 10.0.0.0/29 (8 addresses) is layer 2, in 10.0.0.0/24 on eth0. The pool is only for namespaces shop and those with the labels "vip", limited to Services with the labels "a" or "b=c".',
        'note: a: skipped, because 10.0.0.0 is the network address of 10.0.0.0/24.',
        "note: a: skipped, because 10.0.0.1 is the gateway of one of this host's routes.",
      ],
    ],
    [
      pool('10.0.0.0/29', 'auto_assign = false\n'),
      [
        'note: a: 10.0.0.0/29 (8 addresses) is layer 2, in 10.0.0.0/24 on eth0. Services must request this pool.',
        'note: a: skipped, because 10.0.0.0 is the network address of 10.0.0.0/24.',
        "note: a: skipped, because 10.0.0.1 is the gateway of one of this host's routes.",
      ],
    ],
    ['', ['warning: No pool is configured, so no Service gets a VIP.']],
  ];
  for (const [text, expected] of cases) assert.deepEqual(lines(describePools(config(text), host)), expected);
});

test('describePools() does not warn about a routed pool with external_routing', () => {
  const text = '[virtual]\nexternal_routing = true\n[[pool]]\nname = "a"\naddresses = ["203.0.113.0/24"]\n';
  assert.deepEqual(lines(describePools(config(text), hostOf([ETH0], [0]))), [
    "note: a: 203.0.113.0/24 (256 addresses) is routed: outside this host's subnets, with [virtual] external_routing.",
  ]);
});

test('describePools() counts the entries that it leaves out', () => {
  const own = new Map(Array.from({ length: 9 }, (_, index) => [`10.0.0.${index + 10}` as Ip, 'eth0']));
  const host = { ...hostOf([ETH0], [0]), ownAddresses: own };
  const section = describePools(config('[[pool]]\nname = "a"\naddresses = ["10.0.0.8-10.0.0.30"]\n'), host);
  assert.equal(section.remarks.length, 7);
  assert.equal(section.remarks.at(-1)?.text, 'a: 4 more addresses are skipped.');
});

test('describeSysctls() says which values lbd sets, keeps or leaves alone', () => {
  const host = hostOf([ETH0], [0]);
  const plan = (ignore: number, announce: number, all = 0) =>
    planSysctls(['eth0'], ({ interface: name, key }) => {
      return { kind: 'value', value: name === 'all' ? all : key === 'arp_ignore' ? ignore : announce };
    });
  const off = '[arp]\nenforce_sysctls = false\n';
  const [ignore, announce] = ['net.ipv4.conf.eth0.arp_ignore', 'net.ipv4.conf.eth0.arp_announce'];
  assert.deepEqual(lines(describeSysctls(config(), host, plan(0, 2), new Map())), [
    `note: lbd will set ${ignore} to 1 (currently 0).`,
    `note: ${announce} is 2, as required.`,
  ]);
  assert.deepEqual(lines(describeSysctls(config(), host, plan(0, 2), new Map([[ignore, 'read-only']]))), [
    `error: lbd cannot set ${ignore} to 1: read-only.`,
    `note: ${announce} is 2, as required.`,
  ]);
  assert.deepEqual(lines(describeSysctls(config(off), host, plan(0, 2), new Map())), [
    `warning: ${ignore} is 0, expected 1 or 2: other NICs may answer ARP for VIPs. lbd does not change it, because [arp] enforce_sysctls = false.`,
    `note: ${announce} is 2; lbd does not enforce it.`,
  ]);
  assert.equal(
    lines(describeSysctls(config(), host, plan(1, 2, 3), new Map()))[0],
    "warning: lbd will set net.ipv4.conf.all.arp_ignore to 1. This lowers it for every NIC. To keep a higher value on another NIC, set that NIC's own arp_ignore.",
  );
  const silent = lines(describeSysctls(config(), host, plan(8, 2), new Map()));
  assert.match(
    silent[0] ?? '',
    /^error: net\.ipv4\.conf\.eth0\.arp_ignore is 8: eth0 does not answer any ARP request/,
  );
  assert.deepEqual(describeSysctls(config(), hostOf([nic(0, [])], [0]), plan(0, 0), new Map()).remarks, []);
  const all = lines(describeSysctls(config(), host, plan(0, 0, 3), new Map()));
  assert.ok(all.includes('note: lbd will set net.ipv4.conf.all.arp_announce to 2.'), all.join('\n'));
});

test('an [[interface]] that matches no NIC gives a warning', () => {
  const warningsFor = (name: string) => {
    const text = `[[interface]]\nname = "${name}"\nreply_via_gateway = true\n`;
    const said = lines(describeNetwork(config(text), hostOf([{ ...ETH0, formerName: 'ens3' }], [0]), BOTH));
    return said.filter((line) => line.startsWith('warning'));
  };
  assert.deepEqual(['eth0', 'eth*', 'ens3'].flatMap(warningsFor), []);
  assert.deepEqual(warningsFor('eht0'), [
    'warning: "eht0" in [[interface]] name matches no usable NIC; available: eth0.',
  ]);
});

test('the patterns of an imported regular expression give one warning, and only if none matches', () => {
  const warningsFor = (expression: string) => {
    const text = `[local]\ninterfaces = ${JSON.stringify(regexToGlobs(expression)?.patterns)}\n`;
    return lines(describeNetwork(config(text), hostOf([ETH0], [0]), BOTH)).filter((line) =>
      line.startsWith('warning'),
    );
  };
  assert.deepEqual(['^eth[0-9]+', '^eth[0-9]+$'].flatMap(warningsFor), []);
  assert.deepEqual(warningsFor('^eno[0-9]+'), [
    'warning: "eno0*" (and 9 like it) in [local] interfaces matches no usable NIC; available: eth0.',
  ]);
  assert.equal(warningsFor('^eth[01]$').length, 1, 'a name without wildcards must exist');
});
