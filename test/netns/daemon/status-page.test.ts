import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { fetchReadiness } from '../../../src/cli/control-client.ts';
import { DEFAULT_SOCKET } from '../../../src/config/defaults.ts';
import type { PageDocument } from '../../../src/daemon/status/page-document.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const METRICS = '[metrics]\nlisten = "0.0.0.0:7472"\nstatus_page = true\n';

/** What lbd serves on its metrics port. test/slow/daemon/status-page.test.ts reads it with a browser and with Prometheus. */
describe('the metrics port', { skip: SKIP }, () => {
  let cluster: Cluster;
  let ip: string;
  let owner: LabHost;
  let standby: LabHost;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, toml: METRICS });
    await cluster.startAll();
    ({ ip, owner } = await cluster.serve({ name: 'web' }));
    standby = cluster.others(owner)[0] ?? assert.fail();
    await cluster.settled();
  });
  after(() => cluster?.close());

  /** What the readiness probe of the chart's pod reads. */
  async function reasonsOnSocket(host: LabHost): Promise<readonly string[]> {
    return (await fetchReadiness(host.outside(DEFAULT_SOCKET))).reasons;
  }

  /** Waits until the host answers this on its own port. The HTTP status is at the end. */
  async function answers(host: LabHost, path: string, expected: RegExp): Promise<void> {
    const ask = ['curl', '-sw', '%{http_code}', `http://127.0.0.1:7472${path}`];
    const isThere = async () => expected.test((await host.run(ask)).stdout);
    await waitFor(isThere, { describe: `${path} to answer ${expected}` });
  }

  /** Waits until the page of the standby names this host as the owner. */
  function pageWithOwner({ name }: LabHost): Promise<PageDocument> {
    return waitFor(
      async () => {
        const { stdout } = await cluster.client.run(['curl', '-sf', `http://${standby.ip}:7472/status.json`]);
        const page: PageDocument = JSON.parse(stdout);
        return page.addresses.rows.some((row) => row.ip === ip && row.owner === name) && page;
      },
      { describe: `${name} as the owner on the status page` },
    );
  }

  test('serves the status page, the metrics and the readiness', async () => {
    await answers(standby, '/', /<!doctype html>.*status\.json.*200$/is);
    const { host, pools } = await pageWithOwner(owner);
    assert.equal(host, standby.name);
    assert.deepEqual(
      [pools.rows[0]?.name, pools.rows[0]?.mode, pools.rows[0]?.used],
      ['default', 'layer2', 1],
    );
    await answers(owner, '/metrics', /^lbd_pool_allocated_addresses\{pool="default"\} 1$/m);
    await answers(owner, '/readyz', /^ok\n200$/);
    assert.deepEqual(await reasonsOnSocket(owner), []);
  });

  test('the host without its NIC runs, and says that it does not serve what it should', async () => {
    await owner.linkDown();
    await answers(owner, '/readyz', /^.*isolated .*10\.77\.0\.0\/24\n(.*\n)*503$/);
    assert.match((await reasonsOnSocket(owner))[0] ?? '', /isolated/);
    await answers(owner, '/healthz', /^ok\n200$/);
  });

  test('the status page of the other host shows the failover', async () => {
    await pageWithOwner(standby);
    await answers(standby, '/status.json', new RegExp(`${ip} moved from ${owner.name} to ${standby.name}`));
  });
});
