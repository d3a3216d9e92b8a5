import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { untilOthersPrepared } from '../../support/former-owners.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';

const RESTARTS = 3;

test('a standby that restarts reports no conflict with the owner of a VIP', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 2 });
  context.after(() => cluster.close());
  const managers = await ServiceManager.startAll(cluster);
  const { ip, owner } = await cluster.serve({ name: 'web' });
  // The standby finds the Service in its cache, and reads its old rules from the kernel before it joins the election.
  await untilOthersPrepared(cluster, ip, owner);
  const standby = managers.find(({ host }) => host !== owner) ?? assert.fail();
  for (let count = 0; count < RESTARTS; count++) await standby.restartUntilRules('ip lbd');
  assert.deepEqual(
    standby.logs.filter(({ event }) => event?.startsWith('address.')),
    [],
  );
  const events = await cluster.lab.api.eventsOf('web');
  assert.deepEqual(
    events.filter((text) => text.startsWith('AddressConflict')),
    [],
  );
  assert.equal(await cluster.ownerOf(ip), owner);
});
