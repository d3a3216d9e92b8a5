import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PoolOverlaps } from '../../../../../src/daemon/state/protected-addresses/pool-overlaps.ts';
import { ProtectedAddresses } from '../../../../../src/daemon/state/protected-addresses/protected-addresses.ts';
import { blockedCount } from '../../../../../src/daemon/status/blocked-count.ts';
import { countsByPool } from '../../../../../src/daemon/status/pool-status.ts';
import { hostPrefixOf } from '../../../../../src/lib/ip.ts';
import { ip, pool, range, run, service } from '../../../ipam/fixtures.ts';

const NEEDS = new ProtectedAddresses([
  { prefix: { network: ip('10.96.0.0'), length: 12 }, why: 'the clusterIP range' },
  { prefix: hostPrefixOf(ip('192.0.2.1')), why: 'a router' },
  { prefix: hostPrefixOf(ip('192.0.2.2')), why: 'the API server' },
  { prefix: hostPrefixOf(ip('192.0.2.3')), why: 'a name server' },
]);
const needOf = NEEDS.of.bind(NEEDS);

test('the blocked addresses and the usage of a pool include its free protected addresses', () => {
  const pools = [
    pool('lan', ['192.0.2.0/29'], true, { exclude: [range('192.0.2.3')] }),
    pool('careless', ['10.111.255.0-10.112.0.3']),
    pool('other', ['203.0.113.0/29']),
  ];
  const services = [
    service('api', { status: ['192.0.2.2'] }),
    service('first', { status: ['10.111.255.0'] }),
  ];
  const { usage, ledger, allocations } = run(pools, services, { protectionOf: needOf, probeAheadCount: 8 });
  const named = new PoolOverlaps().withProtectedAddresses(usage, NEEDS, ledger);
  assert.deepEqual(
    named.map(({ blocked }) => blocked),
    [
      [{ ip: '192.0.2.1', reason: '192.0.2.1 is a router' }],
      [
        {
          ip: '10.111.255.1',
          reason: '10.111.255.1 is in 10.96.0.0/12, the clusterIP range',
          count: 255,
        },
      ],
      [],
    ],
  );
  assert.deepEqual(named.map(blockedCount), [1, 255, 0]);
  const figures = countsByPool({
    ledger,
    usage: named,
    ipamAddresses: [],
    readAgoMs: () => undefined,
    services: new Map(),
    allocations,
    former: [],
    releaseOf: () => undefined,
    isKept: () => false,
    modeOf: () => undefined,
  });
  const taken = [...figures.values()].map(([first]) => first && [first.used, first.taken, first.free]);
  assert.deepEqual(taken, [
    [1, 1, '5'],
    [1, 255, '4'],
    [0, 0, '8'],
  ]);
});
