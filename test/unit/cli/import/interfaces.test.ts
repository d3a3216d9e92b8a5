import assert from 'node:assert/strict';
import { test } from 'node:test';
import { interfacePatterns, regexToGlobs } from '../../../../src/cli/import/interfaces.ts';
import { ImportWarnings } from '../../../../src/cli/import/warnings.ts';
import { interfaceProblem, MAX_INTERFACES } from '../../../../src/config/schema/schema-text.ts';
import { matchesAny } from '../../../../src/lib/text/glob.ts';
import { fc } from '../../fast-check.ts';

const NICS =
  `eth0 eth1 eth10 eth0.2 eth0.100 eno1 eno1np0 ens3 ens18 ens192 ens1f0 ens1f0np0 enp2s0 enp0s31f6 enp129s0f1 enp2s0.20 end0
  enx00e04c680001 enP4p65s0 em1 bond0 bond0.100 br0 br-lan vlan20 wlan0 wlp3s0 lo veth0 lxc12ab cilium_host docker0 tailscale0`.split(
    /\s+/,
  );

function converted(expressions: readonly string[]) {
  const leftovers = new ImportWarnings();
  const fields = leftovers.fieldsOf({ interfaces: expressions }, 'policy', 'spec');
  const patterns = interfacePatterns(fields, 'interfaces', fields.texts('interfaces'));
  return { patterns, notes: leftovers.all().map(({ text }) => text) };
}

test('regexToGlobs() is exact wherever globs can express the regular expression', () => {
  const digits = (start: string, end = '') => [...'0123456789'].map((digit) => `${start}${digit}${end}`);
  const cases: readonly (readonly [string, readonly string[]])[] = [
    ['eth0', ['eth0']],
    ['^eth[0-9]+', digits('eth', '*')],
    ['^eth[[:digit:]]$', digits('eth')],
    ['^eth[12]$', ['eth1', 'eth2']],
    ['^(eth1|bond0)$', ['eth1', 'bond0']],
    ['^enp0s\\d$', digits('enp0s')],
    ['^bond0(?:\\.100)?$', ['bond0', 'bond0.100']],
    ['eth.*', ['*eth*']],
    ['^eth.+$', ['eth?*']],
    ['en*', ['*e*']],
    ['.*', ['*']],
    ['^eth1|eth2$', ['eth1*', '*eth2']],
    ['^(enp|eno|eth).*', ['enp*', 'eno*', 'eth*']],
    ['^e(th|n(o|s))1$', ['eth1', 'eno1', 'ens1']],
  ];
  for (const [expression, patterns] of cases)
    assert.deepEqual(regexToGlobs(expression), { patterns, isExact: true }, expression);
});

test('regexToGlobs() refuses what it cannot read, and interfacePatterns() says so', () => {
  const unread = [
    '^eth[9-0]$',
    '^(?!docker)',
    '(?i)eth',
    '^a-name-that-is-too-long$',
    '(eth',
    'eth)',
    '*',
    'a^b',
    'e{3,1}',
    '(ab)+',
    '[[:odd:]]',
    '('.repeat(10_000),
    '(a|b)'.repeat(40),
    '(a{99}){99}',
  ];
  for (const expression of unread) {
    assert.equal(regexToGlobs(expression), undefined, expression);
    assert.match(converted([expression]).notes.join(), /add the missing ones/);
  }
});

test('interfacePatterns() selects the same usual NICs as common expressions', () => {
  const lists = [
    ['^eth[0-9]+$'],
    ['^ens\\d+$', '^eno\\d+$'],
    ['^enp[0-9]+s[0-9]+$', '^eth[0-9]+$'],
    ['^eth[0-9]+', '^eno[0-9]+', '^enp[0-9]+s[0-9]+'],
    ['^(eth|ens|eno|bond|br|vlan)[0-9]+$'],
    ['^en[ops][0-9]+(s[0-9]+)?(f[0-9]+)?'],
    ['^enx[0-9a-f]{12}$'],
    ['^enx[0-9a-f]+'],
    ['^en[a-zA-Z0-9]+'],
    ['^eth[^0]$'],
    ['^eth[1-9][0-9]*$'],
    ['^eth[0-9]{1,2}$'],
    ['^bond[0-9]+\\.[0-9]+$'],
    ['^eth+', '^wl\\w+'],
    ['eth', 'ens', 'eno', 'enp', 'end', 'em', 'wls', 'bond', 'vlan', 'wlan', 'wlp'].map(
      (name) => `^${name}[0-9]+`,
    ),
  ];
  for (const list of lists) {
    const { patterns, notes } = converted(list);
    assert.deepEqual(
      NICS.filter((nic) => matchesAny(patterns, nic)),
      NICS.filter((nic) => list.some((expression) => new RegExp(expression).test(nic))),
      `${list} became ${patterns}`,
    );
    assert.doesNotMatch(notes.join(), /missing/);
  }
  assert.match(converted(['^enp[0-9]+s[0-9]+$']).notes.join(), /approximation/);
});

test('interfacePatterns() gives valid patterns, which differ from the expression only with a note', async () => {
  const part = fc.constantFrom(
    ...'^ $ e n eth s 0 1 . \\. \\d [0-9] [a-z] [ops] [^0] * + ? {2} (s|p) (f0)? | ( )'.split(' '),
  );
  const property = fc.property(fc.array(part, { minLength: 1, maxLength: 8 }), (parts) => {
    const expression = parts.join('');
    // JavaScript, unlike RE2, does not let an anchor repeat.
    fc.pre(!/[$^][?{]/.test(expression));
    const { patterns, notes } = converted([expression]);
    assert.ok(patterns.length <= MAX_INTERFACES && !patterns.some(interfaceProblem));
    if (notes.length > 0 || patterns[0] === expression) return;
    for (const nic of NICS) assert.equal(matchesAny(patterns, nic), new RegExp(expression).test(nic), nic);
  });
  await fc.assert(property, { numRuns: 2_000 });
});
