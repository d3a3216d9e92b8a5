import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import type { Config } from '../../../../../src/config/types.ts';
import {
  describeDrift,
  isOutvoted,
  sharedConfig,
  sharedDigest,
} from '../../../../../src/daemon/controllers/gossip/config-digest.ts';
import { fc, runs } from '../../../fast-check.ts';

type Pools = Readonly<Record<string, string>>;

const POOLS: Pools = { default: '192.0.2.0/25', edge: '192.0.2.128/26', six: '2001:db8::/64' };

function configOf(pools: Pools, text = ''): Config {
  const tables = Object.entries(pools).map(([name, addresses]) => {
    return `[[pool]]\nname = "${name}"\naddresses = ["${addresses}"]\n`;
  });
  const parsed = parseConfig(`${text}\n${tables.join('')}`, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value.config;
}

function drift(theirs: Pools, text = '', ownText = ''): string | undefined {
  return describeDrift(configOf(POOLS, ownText), sharedConfig(configOf(theirs, text), undefined));
}

test('sharedDigest() has sixteen digits and is equal for configurations that mean the same', () => {
  assert.match(sharedDigest(configOf(POOLS)), /^[0-9a-f]{16}$/);
  const { default: first, ...rest } = POOLS;
  assert.equal(drift(POOLS), undefined);
  assert.equal(drift({ ...rest, default: first ?? '' }), undefined);
  assert.equal(drift({ ...POOLS, default: '192.0.2.0-192.0.2.127' }), undefined);
  // These settings may differ from host to host.
  assert.equal(drift(POOLS, 'host.name = "other"\nlog.level = "debug"\nlocal.lifetime = "10s"'), undefined);
  // Each rack may have its own routers.
  assert.equal(drift(POOLS, 'bgp = { asn = 64512, peer = [{}] }'), undefined);
});

test('describeDrift() names the one pool that differs or is missing, and reports an extra one', () => {
  assert.equal(drift({ ...POOLS, edge: '192.0.2.128/27' }), 'pool "edge" differs');
  const { six, ...without } = POOLS;
  assert.equal(drift(without), 'pool "six" is missing there');
  const more = drift({ ...POOLS, more: '198.51.100.0/24' });
  assert.equal(more, 'pool "more" is missing here');
  const whole = sharedConfig(configOf(POOLS), undefined);
  assert.equal(describeDrift(configOf(without), whole), 'pool "six" is missing here');
  const words = 'it has a pool that is missing here (run "lbctl pools" there to see it)';
  assert.equal(describeDrift(configOf(without), { configDigest: whole.configDigest }), words);
  assert.ok(six);
});

test('describeDrift() names two differences', () => {
  const { edge = '', six = '', ...rest } = POOLS;
  const cases: readonly (readonly [Pools, string, string?])[] = [
    [{ ...rest, edge: six, six: edge }, 'pool "edge" and pool "six" differ'],
    [{ ...POOLS, default: '192.0.2.0/26', edge: '192.0.2.64/26' }, 'pool "default" and pool "edge" differ'],
    [rest, 'pool "edge" and pool "six" are missing there'],
    [{ ...rest, edge: '192.0.2.128/27' }, 'pool "six" is missing there, and pool "edge" differs'],
    [{ ...rest, edge, sixth: six }, 'pool "six" has a different name there'],
    [
      { ...rest, edge, more: '198.51.100.0/24' },
      'pool "six" is missing there, and pool "more" is missing here',
    ],
    [
      { ...POOLS, six: '2001:db8:1::/64', more: '198.51.100.0/24' },
      'pool "six" differs, and pool "more" is missing here',
    ],
    [
      { ...POOLS, edge: '192.0.2.128/27' },
      'virtual.interface and pool "edge" differ',
      '[virtual]\ninterface = "lb0"\n',
    ],
  ];
  for (const [theirs, words, text] of cases) assert.equal(drift(theirs, text), words);
});

test('describeDrift() names any one or two of many pools that differ or are missing', async () => {
  const names = Array.from({ length: 40 }, (_, index) => `p${index}`);
  const many = Object.fromEntries(names.map((name, index) => [name, `10.0.${index}.0/24`]));
  const own = configOf(many);
  const change = fc.record({
    name: fc.constantFrom(...names),
    to: fc.option(fc.nat(255), { nil: undefined }),
  });
  await fc.assert(
    fc.property(
      fc.uniqueArray(change, { minLength: 1, maxLength: 2, selector: ({ name }) => name }),
      (changes) => {
        const theirs = new Map(Object.entries(many));
        changes.forEach(({ name, to }, index) => {
          if (to === undefined) theirs.delete(name);
          else theirs.set(name, `172.${16 + index}.${to}.0/24`);
        });
        const named = describeDrift(own, sharedConfig(configOf(Object.fromEntries(theirs)), undefined)) ?? '';
        assert.deepEqual(
          (named.match(/"p\d+"/g) ?? []).sort(),
          changes.map(({ name }) => `"${name}"`).sort(),
          named,
        );
        const missing = changes.filter(({ to }) => to === undefined).length;
        assert.equal(/ (is|are) missing there/.test(named), missing > 0, named);
        assert.equal(/ differs?$/.test(named), missing < changes.length, named);
      },
    ),
    { seed: 1, numRuns: runs(100) },
  );
});

test('describeDrift() names a setting that must be the same on every host', () => {
  const differs = (text: string, ownText = '') => drift(POOLS, text, ownText);
  assert.equal(
    differs('kubernetes.load_balancer_class = "example.com/lbd"'),
    'kubernetes.load_balancer_class differs',
  );
  const gossip = '[gossip]\nseeds = ["192.0.2.1"]\n';
  assert.equal(differs(`${gossip}weight = 50`, gossip), undefined);
  assert.equal(differs(`${gossip}profile = "fast"`, gossip), 'gossip.timing differs');
  assert.equal(
    differs(`${gossip}exclude_labelled_nodes = false`, gossip),
    'which Nodes gossip excludes differs',
  );
  assert.equal(differs(`${gossip}exclude_not_ready = true`, gossip), 'which Nodes gossip excludes differs');
});

test('sharedDigest() equals that of an earlier lbd while no newer setting is used', () => {
  const digest = (text: string) => sharedDigest(configOf(POOLS, `[gossip]\nseeds = ["192.0.2.1"]\n${text}`));
  assert.equal(digest(''), '630e77bb82bb3cca');
  assert.equal(digest('exclude_not_ready = false'), digest(''));
  assert.equal(digest('exclude_labelled_nodes = "last"'), digest(''));
  assert.notEqual(digest('exclude_labelled_nodes = true'), digest(''));
});

test('sharedDigest() counts local.keep_connections only when it is off', () => {
  assert.equal(drift(POOLS, 'local.keep_connections = true'), undefined);
  assert.equal(drift(POOLS, 'local.keep_connections = false'), 'local.keep_connections differs');
});

test('sharedDigest() counts kubernetes.compat only when it is set', () => {
  const compat = (...projects: string[]) => `kubernetes.compat = ${JSON.stringify(projects)}`;
  assert.equal(drift(POOLS, compat()), undefined);
  assert.equal(drift(POOLS, compat('metallb')), 'kubernetes.compat differs');
  assert.equal(drift(POOLS, '', compat('metallb')), 'kubernetes.compat differs');
  assert.equal(
    drift(POOLS, compat('purelb', 'metallb'), compat('metallb', 'purelb')),
    'kubernetes.compat differs',
  );
});

test('sharedDigest() counts a rule of a pool only when it is set', () => {
  const pool = '[[pool]]\nname = "ruled"\naddresses = ["203.0.113.0/24"]\n';
  const differs = (text: string, ownText = '') => drift(POOLS, pool + text, pool + ownText);
  assert.equal(differs('exclude = []\navoid_buggy_ips = false\n'), undefined);
  assert.equal(differs('avoid_buggy_ips = true\n'), 'pool "ruled" differs');
  const [one, two] = ['"203.0.113.1"', '"203.0.113.8/29"'];
  assert.equal(differs(`exclude = [${one}, ${two}]\n`), 'pool "ruled" differs');
  assert.equal(differs(`exclude = [${one}, ${two}]\n`, `exclude = [${two}, ${one}]\n`), undefined);
});

test('describeDrift() names differences for routed VIPs: the interface, its routes, a pool’s aggregate', () => {
  const differs = (text: string, ownText = '') => drift(POOLS, text, ownText);
  const virtual = (text: string) => `[virtual]\n${text}\n`;
  assert.equal(differs(virtual('interface = "lb0"')), 'virtual.interface differs');
  assert.equal(differs(virtual('type = "bridge"')), 'virtual.type differs');
  assert.equal(differs(virtual('table = 1000')), 'virtual.table or protocol differs');
  assert.equal(
    differs(virtual('protocol = 200'), virtual('protocol = 108')),
    'virtual.table or protocol differs',
  );
  assert.equal(differs(virtual('interface = "kube-lb0"')), undefined);
  const pool = '[[pool]]\nname = "routed"\naddresses = ["203.0.113.0/24", "2001:db8:1::/112"]\n';
  const wide = `${pool}aggregate = { v4 = 24, v6 = 64 }\n`;
  assert.equal(differs(wide, pool), 'pool "routed" differs');
  assert.equal(differs(`${pool}aggregate = { v4 = 24, v6 = 112 }\n`, wide), 'pool "routed" differs');
  assert.equal(differs(wide, wide), undefined);
});

test('describeDrift() reports more than two differences without names, and never names a wrong one', () => {
  const several = 'several settings differ';
  for (let index = 0; index < runs(100); index++) {
    const two = { ...POOLS, default: `10.0.${index}.0/24`, edge: `10.1.${index}.0/24` };
    assert.equal(drift(two), 'pool "default" and pool "edge" differ');
    assert.equal(drift({ ...two, six: `fd00:${index}::/64` }), several);
    assert.equal(drift({ ...two, more: `10.2.${index}.0/24` }), several);
  }
  // Only the other host has these two pools, so this host does not know their names.
  assert.equal(drift({ ...POOLS, more: '198.51.100.0/24', most: '203.0.113.0/24' }), several);
});

test('describeDrift() names the pool that differs among a hundred', () => {
  const many = Object.fromEntries(
    Array.from({ length: 100 }, (_, index) => [`p${index}`, `10.0.${index}.0/24`]),
  );
  const own = configOf(many);
  for (const name of Object.keys(many)) {
    const other = sharedConfig(configOf({ ...many, [name]: '192.0.2.0/24' }), undefined);
    const named = describeDrift(own, other) ?? '';
    assert.ok(named.includes(`pool "${name}"`) && named.endsWith('" differs'), `${name}: ${named}`);
    assert.ok(named.split(' or ').length <= 2, named);
  }
});

test('isOutvoted() is true when another digest is more common among live hosts', () => {
  const own = '1111111111111111';
  const other = '2222222222222222';
  const cases: readonly (readonly [boolean, ...string[]])[] = [
    [false, own],
    [false, own, other],
    [true, own, other, other],
    [false, own, own, other, other],
    [false, own, other, '3333333333333333'],
    [true, own, other, '3333333333333333', other],
  ];
  for (const [expected, ...living] of cases) assert.equal(isOutvoted(own, living), expected, living.join());
});

test('service_ports_only is no difference, hides none, and outvotes no host', () => {
  const texts = ['', 'firewall.service_ports_only = true', 'firewall.service_ports_only = false'];
  const changed = { ...POOLS, edge: '192.0.2.128/27' };
  const twoChanged = { ...changed, six: '2001:db8:1::/64' };
  for (const own of texts)
    for (const theirs of texts) {
      assert.equal(drift(POOLS, theirs, own), undefined);
      assert.equal(drift(changed, theirs, own), drift(changed));
      assert.equal(drift(twoChanged, theirs, own), drift(twoChanged));
      const [one, other] = [sharedDigest(configOf(POOLS, own)), sharedDigest(configOf(POOLS, theirs))];
      assert.equal(isOutvoted(one, [one, other, other]), false);
    }
});
