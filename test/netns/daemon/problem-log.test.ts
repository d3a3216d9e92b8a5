/** Nothing here asks for the status. */

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { loggedEnd, loggedProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';

describe('the log of problems', { skip: SKIP }, () => {
  let cluster: Cluster;
  let host: LabHost;
  let lbd: Lbd;

  before(async () => {
    cluster = await Cluster.start({ hosts: 1 });
    [host = assert.fail()] = cluster.hosts;
    lbd = await cluster.startLbd(host);
    await cluster.lab.api.createService({ name: 'web' });
    await lbd.waitForLog('address.held');
  });
  after(() => cluster?.close());

  test('has the beginning and the end of a lost default route', async () => {
    const route = (await host.run(['ip', 'route', 'show', 'default'])).stdout.trim().split(/\s+/);
    await host.run(['ip', 'route', 'del', 'default']);
    assert.equal((await loggedProblem(lbd, 'default-route-lost', { nic: 'eth0' })).level, 'error');
    await host.run(['ip', 'route', 'add', ...route]);
    await loggedEnd(lbd, 'default-route-lost');
  });

  test('has a single failed request, which the retry repairs', async () => {
    await cluster.lab.apiServer.fault('fail', 500, { resources: ['services/status'], times: 1 });
    await cluster.lab.api.createService({ name: 'brief' });
    await loggedProblem(lbd, 'status-unwritten', { service: 'default/brief', detail: /500/ });
    await loggedEnd(lbd, 'status-unwritten');
  });

  test('has a stale port filter, which the status omits under the defaults', async () => {
    const { apiServer } = cluster.lab;
    await apiServer.fault('fail', 401, { users: ['lbd'] }, 'Unauthorized');
    await apiServer.fault('closeWatches');
    await loggedProblem(lbd, 'port-filter-stale');
    await apiServer.fault('clear');
    await loggedEnd(lbd, 'port-filter-stale');
  });

  test('has a problem that only a look at all Services finds', async () => {
    const { api } = cluster.lab;
    await api.createService({ name: 'far', spec: { loadBalancerIP: '198.51.100.1' } });
    await loggedProblem(lbd, 'service-refused', { service: 'default/far' });
    await api.deleteService('far');
    await loggedEnd(lbd, 'service-refused');
  });
});
