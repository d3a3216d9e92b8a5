import assert from 'node:assert/strict';
import { test } from 'node:test';
import { separatePools } from '../../../../src/cli/import/addresses.ts';
import { patternsOf } from '../../../../src/cli/import/interfaces.ts';
import { Leftovers } from '../../../../src/cli/import/leftovers.ts';

test('separatePools() leaves each address in one pool, first in those with rules', () => {
  const pool = (name: string, addresses: readonly string[], namespaces?: readonly string[]) => {
    return { origin: name, name, addresses, namespaces };
  };
  const cases = [
    [[pool('a', ['192.0.2.0/24']), pool('b', ['192.0.3.0/24'])], ['a 192.0.2.0/24', 'b 192.0.3.0/24'], 0],
    [[pool('a', ['192.0.2.0/30', '192.0.2.0/29'])], ['a 192.0.2.0/30 192.0.2.4-192.0.2.7'], 0],
    [
      [pool('all', ['192.0.2.0/24', '2001:db8::/126']), pool('shop', ['192.0.2.8', '2001:db8::1'], ['shop'])],
      [
        'all 192.0.2.0-192.0.2.7 192.0.2.9-192.0.2.255 2001:db8:: 2001:db8::2-2001:db8::3',
        'shop 192.0.2.8 2001:db8::1',
      ],
      1,
    ],
    [[pool('a', ['192.0.2.0/24']), pool('b', ['192.0.2.1-192.0.2.9'])], ['a 192.0.2.0/24'], 1],
    [[pool('a', ['192.0.2.0/24']), pool('a', ['192.0.3.0/24'])], ['a 192.0.2.0/24'], 1],
    [
      [pool('a', ['192.0.2.1', '192.0.2.3', '192.0.2.0/29'])],
      ['a 192.0.2.1 192.0.2.3 192.0.2.0 192.0.2.2 192.0.2.4-192.0.2.7'],
      0,
    ],
  ] as const;
  for (const [pools, expected, told] of cases) {
    const leftovers = new Leftovers();
    const separated = separatePools(pools, leftovers);
    assert.deepEqual(
      separated.map(({ name, addresses }) => [name, ...addresses].join(' ')),
      expected,
    );
    assert.equal(leftovers.all().length, told);
  }
});

test('patternsOf() converts regular expressions into patterns that match no other names', () => {
  const digits = (start: string, end = '') => [...'0123456789'].map((digit) => `${start}${digit}${end}`);
  const cases: readonly (readonly [string, readonly string[] | undefined, boolean?])[] = [
    ['eth0', ['eth0']],
    ['^eth[0-9]+', digits('eth', '*')],
    ['^eth[0-9]+$', digits('eth'), false],
    ['^eth[12]$', ['eth1', 'eth2']],
    ['^(eth1|bond0)$', ['eth1', 'bond0']],
    ['^enp0s\\d$', digits('enp0s')],
    ['^bond0\\.100$', ['bond0.100']],
    ['eth.*', ['*eth*']],
    ['^eth.+$', ['eth?*']],
    ['^eth0*$', ['eth0'], false],
    ['^eth[^0]$', undefined],
    ['^eth[9-0]$', undefined],
    ['^e\\d\\d\\d$', undefined],
    ['^eth1|eth2$', undefined],
    ['^ens?\\d$', undefined],
    ['^eth(0|1)$', undefined],
    ['^(?!docker)', undefined],
    ['^a-name-that-is-too-long$', undefined],
  ];
  for (const [expression, patterns, isExact = true] of cases)
    assert.deepEqual(patternsOf(expression), patterns && { patterns, isExact }, expression);
});
