import assert from 'node:assert/strict';
import { test } from 'node:test';
import { misreadingsOf } from '../../../src/config/misreadings.ts';
import { type ConfigText, parseConfigFiles } from '../../../src/config/parse.ts';
import { MAX_PROBLEMS } from '../../../src/config/problem.ts';
import type { LoadedConfig } from '../../../src/config/types.ts';
import { prefixOf } from '../../../src/lib/ip.ts';
import { ip } from '../ipam/fixtures.ts';

/** Keys that follow belong to the pool "private". */
const POOLS =
  '[[pool]]\nname = "public"\naddresses = ["192.0.2.0/29"]\n[[pool]]\nname = "private"\naddresses = ["198.51.100.0/29"]\n';
const BGP = '[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "isp"\naddress = "10.0.0.1"\n';
const CONFIG_MAP = '[kubernetes]\nconfig_map = "kube-system/lbd"\n';
const NAMED = '[host]\nname = "edge-1"\n';
const WITHHOLD = 'withhold = true\n';
const OF_PRIVATE = 'pools = ["private"]\n';
const HOST_SUBNETS = [prefixOf(ip('10.0.0.0'), 24), prefixOf(ip('203.0.113.1'), 32)];
const BOTH = ['public', 'private'];

const poolAt = (address: string) => `[[pool]]\nname = "third"\naddresses = ["${address}"]\n`;
const rules = (...bodies: readonly string[]) => bodies.map((body) => `[[bgp.advertise]]\n${body}\n`).join('');

/** CI, a host that has no lease yet, and one that has the subnets of the pools. */
const OTHER_MACHINES = [
  { hostName: 'runner', hostSubnets: () => [prefixOf(ip('172.17.0.0'), 16)] },
  { hostName: 'localhost', hostSubnets: () => [] },
  { hostName: '10.0.0.11', hostSubnets: () => [prefixOf(ip('192.0.0.0'), 4)] },
];
const errorKeysOf = (loaded: LoadedConfig) => misreadingsOf(loaded).map(({ key }) => key);

/** The suspended pools if there is a misreading, or else whether there is a warning. Asserts that all machines find the same errors. */
function verdictOf(...texts: readonly ConfigText[]) {
  const parsed = parseConfigFiles(texts, { hostName: 'edge-1', hostSubnets: () => HOST_SUBNETS });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const { config, warnings } = parsed.value;
  for (const machine of OTHER_MACHINES) {
    const elsewhere = parseConfigFiles(texts, machine);
    assert.ok(elsewhere.ok);
    assert.deepEqual(errorKeysOf(elsewhere.value), errorKeysOf(parsed.value), machine.hostName);
  }
  if (misreadingsOf(parsed.value).length > 0) return config.suspendedPools ?? [];
  assert.equal(config.suspendedPools, undefined);
  return warnings.length > 0 ? 'warning' : 'clean';
}

const file = (text: string) => ({ file: 'f', text });
const configMap = (text: string) => ({ file: 'map', text, isConfigMap: true }) as const;

for (const [name, text, verdict] of [
  ['a number that may be in thousands', BGP + rules('med = 1.000'), []],
  ['a float with one meaning', BGP + rules('med = 5.0'), 'warning'],
  ['a range as a seed', '[gossip]\nseeds = ["10.0.0.11-10.0.0.13"]', []],
  ['a keyword as a seed', '[gossip]\nseeds = ["kubernetes"]', []],
  ['a seed that is not allowed', '[gossip]\nseeds = ["10.0.0.1"]\nallow = ["10.0.1.0/24"]', []],
  ['an exclusion outside the pool', 'exclude = ["198.51.101.1"]', 'warning'],
  ['max_leases without DHCP', 'max_leases = 4', ['private']],
  ['a list in the name of a NIC', '[local]\ninterfaces = ["eth0,eth1"]', BOTH],
  ["a pasted letter in a pool's NIC", 'layer2 = true\ninterfaces = ["\u0435th0"]', ['private']],
  ['a pasted letter in a path', '[state]\ndirectory = "/srv/\u0435dge"', 'warning'],
  ['a misspelt Node', 'layer2 = true\nnode_interfaces."edge-1.lan" = ["eth1"]', 'warning'],
  [
    'a misspelt Node that the text names',
    `layer2 = true\nnode_interfaces."edge-1.lan" = ["eth1"]\n[host]\nnode = "edge-1"`,
    ['private'],
  ],
  ['a withheld pool that does not exist', BGP + rules(`${WITHHOLD}pools = ["privat"]`), BOTH],
  ['a community for such a pool', BGP + rules('communities = ["no-export"]\npools = ["privat"]'), BOTH],
  ['a MED for such a pool', BGP + rules('med = 1\npools = ["privat"]'), []],
  ['a peer that does not exist', BGP + rules(`${WITHHOLD}${OF_PRIVATE}peers = ["ips"]`), ['private']],
  ['a peer of other hosts', BGP + rules(`${WITHHOLD}peers = ["tor"]\nhosts = ["core-*"]`), 'warning'],
  ['an IP as a host', BGP + rules(`${WITHHOLD}${OF_PRIVATE}hosts = ["10.0.0.11"]`), ['private']],
  ['a misspelt host', BGP + rules(`${WITHHOLD}${OF_PRIVATE}hosts = ["Edge-1"]`), 'warning'],
  [
    'a misspelt host that the text names',
    NAMED + BGP + rules(`${WITHHOLD}${OF_PRIVATE}hosts = ["Edge-1"]`),
    ['private'],
  ],
  [
    'an IP that is the name of the host',
    `[host]\nname = "10.0.0.11"\n${BGP}${rules(`${WITHHOLD}hosts = ["10.0.0.11"]`)}`,
    'clean',
  ],
  ['an unknown peer of some hosts', BGP + rules(`${WITHHOLD}peers = ["tor"]\nhosts = ["edge-*"]`), 'warning'],
  [
    'an unknown peer of the host that the text names',
    NAMED + BGP + rules(`${WITHHOLD}peers = ["tor"]\nhosts = ["edge-*"]`),
    BOTH,
  ],
  [
    'a rule for a family that its pool lacks',
    BGP + rules(`${WITHHOLD}${OF_PRIVATE}family = "v6"`),
    ['private'],
  ],
  ['a rule that is never reached', BGP + rules('med = 1', WITHHOLD + OF_PRIVATE), ['private']],
  ['a rule that repeats an earlier one', BGP + rules('med = 1', `${OF_PRIVATE}med = 1`), 'warning'],
  ['an allowlist without a pool that may be layer 2', BGP + rules('pools = ["public"]'), 'warning'],
  ['an allowlist without a routed pool', `layer2 = false\n${BGP}${rules('pools = ["public"]')}`, ['private']],
  [
    'an allowlist without an aggregate',
    `aggregate.v4 = 29\n${BGP}${rules('pools = ["public"]')}`,
    ['private'],
  ],
  [
    'an allowlist that the ConfigMap may extend',
    `layer2 = false\n${CONFIG_MAP}${BGP}${rules('pools = ["public"]')}`,
    'warning',
  ],
  ['such an allowlist of Services', BGP + rules('service_selector = "public"'), BOTH],
  ['an allowlist of all pools', BGP + rules('pools = ["public"]', OF_PRIVATE), 'warning'],
  ['attributes of a withheld route', BGP + rules(`${WITHHOLD}med = 1`), 'warning'],
  ['a rule for a layer 2 pool', `layer2 = true\n${BGP}${rules(`${OF_PRIVATE}med = 1`)}`, []],
  ['local_pref for eBGP alone', `${BGP}asn = 64513\n${rules('local_pref = 5')}`, []],
  [
    'local_pref for iBGP too',
    `${BGP}asn = 64513\n[[bgp.peer]]\naddress = "10.0.0.2"\nasn = 64512\n${rules('local_pref = 5')}`,
    'warning',
  ],
  ['prepend for iBGP alone', `${BGP}asn = 64512\n${rules('prepend = 2')}`, []],
  ['a source of the other family', `${BGP}source = "2001:db8::1"`, []],
  ["kubectl's name of the ConfigMap", CONFIG_MAP.replace('kube-system', 'cm'), 'warning'],
  ['a pattern for pools to come', BGP + rules(`${WITHHOLD}pools = ["tenant-*"]`), 'warning'],
  ['a misspelt pattern', BGP + rules(`${WITHHOLD}pools = ["prvi*"]`), BOTH],
  [
    'a rule for each family',
    BGP + rules(`${WITHHOLD}${OF_PRIVATE}family = "v4"`, `${WITHHOLD}${OF_PRIVATE}family = "v6"`),
    'warning',
  ],
  [
    'an exclusion that all pools repeat',
    `exclude = ["10.0.0.8"]\n${poolAt('10.0.0.8/29')}exclude = ["10.0.0.8"]`,
    'warning',
  ],
  ['a pool that is withheld for now', BGP + rules(WITHHOLD + OF_PRIVATE, `${OF_PRIVATE}med = 1`), 'warning'],
  ['an allowlist after its end', BGP + rules(WITHHOLD, 'pools = ["public"]'), []],
  ['an allowlist of the routed pools', poolAt('10.0.0.200') + BGP + rules('pools = ["p*"]'), 'warning'],
  [
    'an allowlist without a routed VIP of the host',
    `${poolAt('203.0.113.1')}layer2 = false\n${BGP}${rules('pools = ["p*"]')}`,
    ['third'],
  ],
  ['a typo beside a layer 2 pool', poolAt('10.0.0.200') + BGP + rules(`${WITHHOLD}pools = ["privat"]`), BOTH],
  [
    'a typo beside a layer 2 pool that is advertised',
    poolAt('10.0.0.200') + BGP + rules(`${WITHHOLD}pools = ["privat"]`, 'local = true'),
    [...BOTH, 'third'],
  ],
  ['a key that repeats its default', 'namespaces = []', 'warning'],
] as const) {
  const outcome =
    typeof verdict === 'string'
      ? { warning: 'a warning', clean: 'no problem' }[verdict]
      : `an error that suspends ${verdict.join(' and ') || 'no pool'}`;
  test(`${name} is ${outcome}`, () => assert.deepEqual(verdictOf(file(POOLS + text)), verdict));
}

test('withholding one of two pools that share an aggregate suspends both', () => {
  const pools = POOLS.replace('198.51.100.0', '192.0.2.8').replaceAll(
    '/29"]\n',
    '/29"]\naggregate.v4 = 24\n',
  );
  assert.deepEqual(verdictOf(file(pools + BGP + rules(WITHHOLD + OF_PRIVATE))), BOTH);
  assert.equal(verdictOf(file(pools + BGP + rules(`${OF_PRIVATE}med = 1`))), 'warning');
});

test('a name is no error while the text that may define it is not read', () => {
  const rule = rules(`${WITHHOLD}pools = ["office"]\npeers = ["tor"]`);
  assert.equal(verdictOf(file(CONFIG_MAP + BGP + rule)), 'clean');
  assert.equal(verdictOf(configMap(POOLS + BGP + rule)), 'warning');
  assert.deepEqual(verdictOf(configMap(POOLS + BGP + rule), file(CONFIG_MAP)), BOTH);
});

test('a shared rule may be for the peers of other hosts, if each host defines its own', () => {
  for (const [asn, rule] of [
    [64_513, `${WITHHOLD}peers = ["isp2"]`],
    [64_513, 'local_pref = 5'],
    [64_512, 'prepend = 2'],
  ] as const) {
    const [shared, own] = [POOLS + rules(rule), `${BGP}asn = ${asn}\n`];
    assert.equal(verdictOf(configMap(shared), file(CONFIG_MAP + own)), 'warning', rule);
    assert.equal(verdictOf(file(shared), { file: 'drop-in', text: own }), 'warning', rule);
  }
});

test('a ConfigMap that is checked alone is refused for a typo, but not for the name of the machine that checks it', () => {
  assert.deepEqual(verdictOf(configMap(POOLS + BGP + rules(`${WITHHOLD}pools = ["privat"]`))), BOTH);
  assert.equal(verdictOf(configMap(POOLS + BGP + rules(`${WITHHOLD}hosts = ["10.0.0.11"]`))), 'warning');
});

test('a misreading counts even if there are too many problems to show it', () => {
  const repeated = `namespaces = [${'"shop",'.repeat(MAX_PROBLEMS + 2)}]\n`;
  assert.deepEqual(verdictOf(file(`${POOLS}${repeated}max_leases = 4`)), ['private']);
});
