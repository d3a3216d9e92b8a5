import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { bgpErrors, bgpWarnings } from '../../../src/config/bgp-problems.ts';
import { formatCommunity, parseCommunity } from '../../../src/config/community.ts';
import { toBgp } from '../../../src/config/config.ts';
import { formatKey } from '../../../src/config/problem.ts';
import { bgpSchema } from '../../../src/config/schema/bgp-schema.ts';
import { parseToml } from '../../../src/config/toml/syntax.ts';

const PLACES = {
  key: formatKey,
  locationOf: formatKey,
  fileOf: () => 'lbd.toml',
  lacksConfigMap: false,
  hasHostFile: true,
  hostName: 'h1',
  rawDocument: {},
  floatAt: () => undefined,
};
const POOLS = [{ name: 'public', addresses: ['203.0.113.0/25'], aggregate: { v4: 24 } }];

/** The parsed table, or the problems of its values. */
function read(toml: string) {
  const parsed = parseToml(`asn = 64512\n${toml}`);
  assert.ok(parsed.ok, toml);
  return bgpSchema().safeParse(parsed.value);
}

function document(toml: string) {
  const { success, data, error } = read(toml);
  assert.ok(success, error?.message ?? '');
  return data;
}

function refusal(toml: string): string {
  const { success, error } = read(toml);
  assert.ok(!success, `accepted: ${toml}`);
  return error.issues.map(({ path, message }) => `${formatKey(path as never)}: ${message}`).join('; ');
}

function problems(toml: string, pools = POOLS): readonly string[] {
  const bgp = document(toml);
  const found = [...bgpErrors(bgp, PLACES), ...bgpWarnings(bgp, pools, PLACES)];
  return found.map(({ path, message }) => `${formatKey(path)}: ${message}`);
}

describe('selectors in [bgp]', () => {
  const peer = (address: string, selector?: string) =>
    `[[peer]]\nname = "tor"\naddress = "${address}"\n${selector ? `node_selector = "${selector}"` : ''}\n`;

  test('peers may share a name or a session if their selectors differ', () => {
    assert.deepEqual(problems(peer('10.7.0.1', 'rack=7') + peer('10.8.0.1', 'rack=8')), []);
    assert.deepEqual(problems(peer('10.0.0.1', 'rack=7') + peer('10.0.0.1', 'rack=8')), []);
    assert.deepEqual(problems(peer('10.0.0.1', 'rack=7') + peer('10.0.0.1')), []);
  });

  test('a peer that an earlier one always hides is refused', () => {
    const isRefused = /^bgp\.peer\[1\]: expected one peer for each address and source/m;
    assert.match(problems(peer('10.0.0.1', 'rack=7') + peer('10.0.0.1', 'rack=7')).join('\n'), isRefused);
    assert.match(problems(peer('10.0.0.1') + peer('10.0.0.1', 'rack=7')).join('\n'), isRefused);
  });

  test('warns of each aggregate that a service_selector replaces, also through a pool inside it', () => {
    const pools = [
      ...POOLS,
      { name: 'inside', addresses: ['203.0.113.128/25'] },
      { name: 'apart', addresses: ['198.51.100.0/24'] },
    ] as typeof POOLS;
    const of = (pool: string) =>
      problems(
        `[[peer]]\n[[advertise]]\npools = ["${pool}"]\nservice_selector = "private"\nwithhold = true`,
        pools,
      ).join();
    for (const pool of ['public', 'inside'])
      assert.match(
        of(pool),
        /^bgp\.advertise\[0\]\.service_selector: .* got "public" on pool\[0\]: .* a host route for each VIP/,
      );
    assert.equal(of('apart'), '');
  });
});

describe('the table [bgp]', () => {
  test('an ASN and a peer are enough: each host connects to its gateway', () => {
    const { peers, rules, asn } = toBgp(document('[[peer]]\n'));
    assert.deepEqual([asn, rules], [64_512, []]);
    assert.deepEqual(peers, [
      {
        name: undefined,
        address: undefined,
        interface: undefined,
        port: 179,
        asn: undefined,
        localAsn: 64_512,
        source: undefined,
        passwordFile: undefined,
        holdTimeMs: 9_000,
        bfdMs: undefined,
        ttlSecurity: false,
        maxPrefixes: undefined,
        hosts: [],
      },
    ]);
  });

  test('bfd = true enables BFD at the default interval, and false disables it', () => {
    const { peers } = toBgp(document('[[peer]]\nbfd = true\n[[peer]]\nbfd = false\n[[peer]]\nbfd = "1s"\n'));
    assert.deepEqual(
      peers.map(({ bfdMs }) => bfdMs),
      [300, undefined, 1_000],
    );
  });

  test('a hold time may have minutes and seconds', () => {
    const { peers } = toBgp(document('[[peer]]\nhold_time = "1m30s"\n'));
    assert.deepEqual(
      peers.map(({ holdTimeMs }) => holdTimeMs),
      [90_000],
    );
  });

  for (const [toml, expected] of [
    ['[[peer]]\nhold_time = "2s"', /peer\[0\]\.hold_time: expected at least "3s"/],
    ['[[peer]]\nhold_time = "3500ms"', /in whole seconds/],
    ['[[peer]]\nhold_time = "20h"', /expected at most "65535s"/],
    ['[[peer]]\nhold_time = "long"', /expected a duration such as "9s" or "1m30s"/],
    ['[[peer]]\naddress = "[fd77::1]:179"', /expected an address without a port, which is 179 by default/],
    [
      '[[peer]]\naddress = "192.0.2.1:1790"',
      /expected an address without a port, and the separate key port = 1790/,
    ],
    ['[[peer]]\nbfd = 300', /peer\[0\]\.bfd: expected a duration from "50ms"/],
    ['[[peer]]\nbfd = "10ms"', /peer\[0\]\.bfd: expected a duration from "50ms"/],
    ['[[peer]]\naddress = "tor"', /expected an address/],
    ['[[peer]]\nasn = 4294967295', /whole number from 1 to 4294967294/],
    ['router_id = "::1"', /written as an IPv4 address/],
    [
      '[[advertise]]\ncommunities = ["65536:1"]',
      /an ASN up to 65535, or a large community such as "65536:1:2"/,
    ],
    ['[[advertise]]\ncommunities = ["rt:64512:1"]', /expected a community .* \(no-export, .*blackhole/],
    ['[[advertise]]\nweight = "pods"', /advertise\[0\]\.weight/],
  ] as const) {
    test(`refuses ${toml.replaceAll('\n', ' ')}`, () => assert.match(refusal(toml), expected));
  }

  for (const [what, toml, expected] of [
    ['accepts a peer without any key', '[[peer]]', []],
    ['refuses a table without a peer', '', [/bgp: expected at least one \[\[bgp.peer\]\]/]],
    [
      'refuses a peer with an address and an interface',
      '[[peer]]\naddress = "192.0.2.1"\ninterface = "eth0"',
      [/either an address or an interface/],
    ],
    [
      'refuses two peers with the same name',
      '[[peer]]\nname = "a"\naddress = "192.0.2.1"\n[[peer]]\nname = "a"\naddress = "192.0.2.2"',
      [/a unique name/],
    ],
    [
      'refuses two peers with the same address and source',
      '[[peer]]\naddress = "192.0.2.1"\n[[peer]]\nname = "b"\naddress = "192.0.2.1"',
      [/one peer for each address and source/],
    ],
    [
      'accepts the same peer twice when each is for other hosts',
      '[[peer]]\nhosts = ["a-*"]\n[[peer]]\nname = "b"\nhosts = ["b-*"]',
      [],
    ],
    [
      'accepts a peer for the gateway of each family',
      '[[peer]]\ngateway = "v4"\n[[peer]]\ngateway = "v6"',
      [],
    ],
    [
      'refuses a peer for any gateway beside one for that of a family',
      '[[peer]]\n[[peer]]\ngateway = "v6"',
      [/one peer for each address and source, got the default gateway again/],
    ],
    [
      'refuses a family of the gateway beside an address',
      '[[peer]]\naddress = "192.0.2.1"\ngateway = "v4"',
      [
        /peer\[0\]\.gateway: expected either the default gateway or another router, got both "v4" and 192\.0\.2\.1/,
      ],
    ],
    [
      'refuses a rule for an unknown pool',
      '[[peer]]\n[[advertise]]\npools = ["shop"]',
      [/advertise\[0\]\.pools\[0\]: expected the name of a pool/],
    ],
    [
      'refuses a rule for an unknown peer',
      '[[peer]]\nname = "tor"\n[[advertise]]\npeers = ["core*"]',
      [/expected the name of a peer/],
    ],
    [
      'doubts an IPv6 address that ends with the port of BGP',
      '[[peer]]\naddress = "fd77::1:179"\n[[peer]]\naddress = "fd77::179"',
      [/peer\[0\]\.address: .*looks like a port; did you mean "fd77::1"\?/],
    ],
    [
      'refuses local_pref for a peer in another AS',
      '[[peer]]\nname = "tor"\nasn = 65000\n[[advertise]]\nlocal_pref = 5',
      [/LOCAL_PREF is not sent over eBGP: use med or prepend/],
    ],
  ] as const) {
    test(what, () => {
      const found = problems(toml);
      assert.equal(found.length, expected.length, found.join('\n'));
      for (const [index, pattern] of expected.entries()) assert.match(found[index] ?? '', pattern);
    });
  }

  test('reports pools that share a route and have different rules', () => {
    const pools = [...POOLS, { name: 'shop', addresses: ['203.0.113.128/25'], aggregate: { v4: 24 } }];
    const rule = (names: string) => `[[peer]]\n[[advertise]]\npools = [${names}]`;
    assert.deepEqual(problems(rule('"public", "shop"'), pools), []);
    assert.match(
      problems(rule('"shop"'), pools).join(),
      /"public" on pool\[0\] and "shop" on pool\[1\], which share a route/,
    );
  });
});

test('formatCommunity() restores the text that parseCommunity() accepted', () => {
  for (const text of [
    '64512:100',
    '0:0',
    '65535:65535',
    '64512:1:2',
    '4294967295:0:4294967295',
    'no-export',
  ]) {
    const community = parseCommunity(text);
    assert.ok(community !== undefined, text);
    assert.equal(formatCommunity(community), text);
  }
  for (const text of [
    '',
    '1',
    '65536:1',
    '1:65536',
    '1:2:3:4',
    '4294967296:1:1',
    'large:1:2',
    'exports',
    '-1:1',
    'constructor',
  ])
    assert.equal(parseCommunity(text), undefined, text);
});

test('parseCommunity() knows the well-known communities in any spelling, and large ones as MetalLB writes them', () => {
  const cases: readonly (readonly [string, string])[] = [
    ['NO_EXPORT', 'no-export'],
    ['No-Advertise', 'no-advertise'],
    ['NOPEER', 'no-peer'],
    ['local-AS', 'no-export-subconfed'],
    ['blackhole', '65535:666'],
    ['GRACEFUL_SHUTDOWN', '65535:0'],
    ['gshut', '65535:0'],
    ['llgr-stale', '65535:6'],
    ['internet', '0:0'],
    ['large:64512:1:2', '64512:1:2'],
  ];
  for (const [text, shown] of cases) {
    const community = parseCommunity(text);
    assert.ok(community !== undefined, text);
    assert.equal(formatCommunity(community), shown);
  }
});
