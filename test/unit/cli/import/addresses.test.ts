import assert from 'node:assert/strict';
import { test } from 'node:test';
import { removePoolOverlaps } from '../../../../src/cli/import/addresses.ts';
import { ImportWarnings } from '../../../../src/cli/import/warnings.ts';

test('removePoolOverlaps() leaves each address in one pool, first in those with rules', () => {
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
    const leftovers = new ImportWarnings();
    const separated = removePoolOverlaps(pools, leftovers);
    assert.deepEqual(
      separated.map(({ name, addresses }) => [name, ...addresses].join(' ')),
      expected,
    );
    assert.equal(leftovers.all().length, told);
  }
});
