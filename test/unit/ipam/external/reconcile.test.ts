import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KEEP_UNUSED_MS, type ReconcileInput, reconcile } from '../../../../src/ipam/external/reconcile.ts';
import type { IpamRecord, WantedRecord } from '../../../../src/ipam/external/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { instant } from '../../../../src/lib/time.ts';
import { finished } from '../../../support/finished.ts';
import { ip } from '../fixtures.ts';

const A = ip('192.0.2.1');

function record(id: number, service?: string): IpamRecord {
  return { ip: A, id, service: service as ServiceKey | undefined, text: 'printer', hostName: '' };
}

function wish(change: Partial<WantedRecord> = {}): WantedRecord {
  const service = 'shop/web' as ServiceKey;
  return { ip: A, service, hostName: undefined, pool: 'web', isInUse: true, mayBeWritten: true, ...change };
}

/** What is done, in words: `make`, `rename 1`, `remove 2`. */
function done(records: readonly IpamRecord[], wanted?: WantedRecord, change: Partial<ReconcileInput> = {}) {
  const changes = finished(
    reconcile({
      wanted: new Map(wanted === undefined ? [] : [[wanted.ip, wanted]]),
      records,
      unusedSince: new Map(records.map(({ id }) => [`${A} ${id}`, instant(0)])),
      now: instant(KEEP_UNUSED_MS),
      mayDeleteRecords: true,
      isRefused: () => false,
      isDeletionRefused: () => false,
      keepMs: () => undefined,
      exists: () => true,
      ...change,
    }),
  );
  return [
    ...changes.create.map(() => 'make'),
    ...changes.update.map((each) => `rename ${each.record.id}`),
    ...changes.remove.map(({ id }) => `remove ${id}`),
  ].join(', ');
}

const CASES: readonly (readonly [what: string, ...Parameters<typeof done>, expected: string])[] = [
  ['makes a missing record', [], wish(), {}, 'make'],
  ['makes none before the network was asked', [], wish({ mayBeWritten: false }), {}, ''],
  ['makes none outside the pools of the register', [], wish({ pool: undefined }), {}, ''],
  ['makes none that the register refused', [], wish(), { isRefused: () => true }, ''],
  ['changes none that the register refused', [record(1, 'shop/old')], wish(), { isRefused: () => true }, ''],
  [
    'deletes none that the register keeps',
    [record(1, 'shop/old')],
    undefined,
    { isDeletionRefused: () => true },
    '',
  ],
  ['leaves a right record', [record(1, 'shop/web')], wish(), {}, ''],
  ['writes another Service into its own record', [record(1, 'shop/old')], wish(), {}, 'rename 1'],
  [
    'writes the host name of the Service',
    [record(1, 'shop/web')],
    wish({ hostName: 'a.example' }),
    {},
    'rename 1',
  ],
  ["leaves somebody else's record of an address in use", [record(1)], wish(), {}, ''],
  ["leaves somebody else's record of any other address", [record(1)], undefined, {}, ''],
  ['gives way to a record with a lower id', [record(1), record(2, 'shop/web')], wish(), {}, 'remove 2'],
  ['keeps its record against one with a higher id', [record(2), record(1, 'shop/web')], wish(), {}, ''],
  [
    'removes a record that it made twice',
    [record(2, 'shop/web'), record(1, 'shop/web')],
    wish(),
    {},
    'remove 2',
  ],
  ['removes a leftover', [record(1, 'shop/old')], undefined, {}, 'remove 1'],
  [
    'keeps a leftover for 10 minutes',
    [record(1, 'a/b')],
    undefined,
    { now: instant(KEEP_UNUSED_MS - 1) },
    '',
  ],
  [
    'keeps a leftover for keep_released',
    [record(1, 'a/b')],
    undefined,
    { keepMs: () => KEEP_UNUSED_MS + 1 },
    '',
  ],
  [
    'counts from when it saw the leftover first',
    [record(1, 'a/b')],
    undefined,
    { unusedSince: new Map() },
    '',
  ],
  [
    'removes nothing while the Services are doubted',
    [record(1, 'a/b')],
    undefined,
    { mayDeleteRecords: false },
    '',
  ],
];

test('reconcile() keeps the record of a waiting Service, which will get that address', () => {
  const other = wish({ ip: ip('192.0.2.2'), service: 'shop/api' as ServiceKey, isInUse: false });
  const mine = wish({ isInUse: false });
  const wanted = new Map([mine, other].map((each) => [each.ip, each]));
  const records = [record(1, 'shop/api')];
  assert.equal(done(records, undefined, { wanted }), '');
  assert.equal(done(records, undefined, { wanted, exists: () => false }), 'make, rename 1', 'it is gone');
  const settled = new Map([mine, { ...other, isInUse: true }].map((each) => [each.ip, each]));
  assert.equal(done(records, undefined, { wanted: settled }), 'make, rename 1', 'it has another one');
});

for (const [what, records, wanted, change, expected] of CASES)
  test(`reconcile() ${what}`, () => assert.equal(done(records, wanted, change), expected));

test("reconcile() counts an unused record's age from when it was first seen until it is deleted", () => {
  const since = new Map([[`${A} 1`, instant(0)]]);
  const input = {
    wanted: new Map(),
    records: [record(1, 'shop/old')],
    unusedSince: since,
    mayDeleteRecords: true,
  };
  const others = {
    isRefused: () => false,
    isDeletionRefused: () => false,
    keepMs: () => undefined,
    exists: () => false,
  };
  const { remove, unusedSince } = finished(reconcile({ ...input, ...others, now: instant(KEEP_UNUSED_MS) }));
  assert.equal(remove.length, 1);
  assert.deepEqual(unusedSince, since);
});

test("reconcile() keeps only a namespace's newest unused records, up to its quota", () => {
  const owners = ['tenant/a', 'tenant/b', 'shop/web', 'tenant/a'];
  const records = owners.map((owner, id) => ({ ...record(id, owner), ip: ip(`192.0.2.${id}`) }));
  const unusedSince = new Map(records.map((each) => [`${each.ip} ${each.id}`, instant(each.id + 1)]));
  assert.equal(done(records, undefined, { unusedSince }), '');
  const quotaOf = () => ({ name: 'web', limit: 1 });
  assert.equal(done(records, undefined, { unusedSince, quotaOf }), 'remove 1, remove 0');
});
