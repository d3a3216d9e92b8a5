import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { SuspendedRoutes } from '../../../../src/daemon/state/suspended-routes.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { temporaryDirectory } from '../../cli/support/fake-daemon.ts';

const OLD = { uid: 'old', ingress: [{ ip: '192.0.2.1', hostname: undefined, ipMode: undefined }] };
const PENDING = { uid: 'pending', ingress: [] };
const NEW = { uid: 'new', ingress: [{ ip: '192.0.2.2', hostname: undefined, ipMode: undefined }] };
const ALL = [OLD, PENDING, NEW];

function host(context: TestContext) {
  const directory = temporaryDirectory(context);
  const start = (suspendedPools: readonly string[], saved: typeof ALL, hasOldRoutes = false) => {
    const routes = new SuspendedRoutes({
      config: { suspendedPools, state: { directory } },
      services: () => new Map(saved.map((each) => [each.uid, each])),
      hasOldRoutes,
      logger: SILENT_LOGGER,
    });
    routes.start();
    return routes;
  };
  return { directory, start };
}

/** Stops `routes`, and lists the Services that it withholds in the pool "private". */
async function withheldBy(routes: SuspendedRoutes): Promise<readonly string[]> {
  await routes.close();
  return ALL.filter((each) => routes.withholds('private', [each])).map(({ uid }) => uid);
}

test('a suspended pool advertises only the Services that had a VIP at the first start, also after another', async (t) => {
  const { start } = host(t);
  assert.deepEqual(await withheldBy(start(['private'], [OLD, PENDING])), ['pending', 'new']);
  assert.deepEqual(await withheldBy(start(['private'], ALL)), ['pending', 'new']);
});

test('an error that shows only after the start keeps the routes of the older Services', async (t) => {
  const { start } = host(t);
  for (const services of [[OLD, PENDING], ALL]) {
    const routes = start([], services);
    routes.reconfigure({ suspendedPools: ['private'] });
    assert.deepEqual(await withheldBy(routes), ['pending', 'new']);
  }
});

test('other pools, static VIPs and VIPs that an older Service shares are advertised', async (t) => {
  const routes = host(t).start(['private'], [OLD]);
  await routes.close();
  assert.ok(
    !routes.withholds('public', [NEW]) &&
      !routes.withholds('private', []) &&
      !routes.withholds('private', [NEW, OLD]),
  );
});

test('a fix by a reload or a restart forgets the older Services', async (t) => {
  const { start } = host(t);
  const routes = start(['private'], []);
  routes.reconfigure({});
  assert.deepEqual(await withheldBy(routes), []);
  assert.deepEqual(await withheldBy(start(['private'], [OLD])), ['pending', 'new']);
  assert.deepEqual(await withheldBy(start([], ALL)), []);
  assert.deepEqual(await withheldBy(start(['private'], [OLD, NEW])), ['pending']);
});

test('a new host advertises nothing of a suspended pool, but a host that has lost its Services keeps its routes', async (t) => {
  const joining = host(t).start([], []);
  joining.reconfigure({ suspendedPools: ['private'] });
  assert.deepEqual(await withheldBy(joining), ['old', 'pending', 'new']);
  const restarted = host(t).start(['private'], [], true);
  restarted.reconfigure({ suspendedPools: ['private'] });
  assert.deepEqual(await withheldBy(restarted), []);
});

test('a host without a misreading writes no file', async (t) => {
  const { directory, start } = host(t);
  const routes = start([], ALL);
  routes.reconfigure({});
  await routes.close();
  assert.deepEqual(readdirSync(directory), []);
});
