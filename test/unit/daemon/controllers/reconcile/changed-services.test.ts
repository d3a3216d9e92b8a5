import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ChangedServices,
  type ServiceLists,
} from '../../../../../src/daemon/controllers/reconcile/changed-services.ts';

/** Lists with only the fields that tell which Service an item concerns. Each call returns new items. */
function listsOf(service: string, ip: string): ServiceLists {
  const lists = {
    services: [{ key: service }],
    slices: [{ service }],
    allocations: [{ service }],
    unserved: [{ key: service }],
    planned: [{ ip, services: [service] }],
    wanted: [{ ip }],
    claims: [{ ip }],
  };
  return lists as unknown as ServiceLists;
}

test('a replaced item of any list marks only its Service as changed', () => {
  const [web, db] = [listsOf('default/web', '192.0.2.1'), listsOf('default/db', '192.0.2.2')];
  const names = Object.keys(web) as (keyof ServiceLists)[];
  const withDb = (lists: ServiceLists) =>
    Object.fromEntries(names.map((name) => [name, [...lists[name], ...db[name]]])) as unknown as ServiceLists;
  for (const name of names) {
    const changes = new ChangedServices();
    assert.equal(changes.update(withDb(web)), undefined);
    assert.deepEqual(changes.update(withDb(web)), new Set());
    const changed = { ...web, [name]: listsOf('default/web', '192.0.2.1')[name] };
    assert.deepEqual(changes.update(withDb(changed)), new Set(['default/web']), name);
  }
});

test('new endpoints mark all Services that share a VIP with theirs, also while it waits for another VIP', () => {
  const ip = '192.0.2.1';
  for (const allocation of [
    { kind: 'settled', addresses: [ip] },
    { kind: 'probing', addresses: ['192.0.2.3'], current: [ip] },
  ]) {
    const lists = {
      ...listsOf('default/web', ip),
      allocations: [{ service: 'default/web', ...allocation }],
      planned: [
        { ip, services: ['default/web', 'default/idle'] },
        { ip: '192.0.2.2', services: ['default/db'] },
      ],
    } as unknown as ServiceLists;
    const changes = new ChangedServices();
    changes.update(lists);
    assert.deepEqual(changes.update({ ...lists, slices: [] }), new Set(['default/web', 'default/idle']));
  }
});
