import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { explanationOf } from '../../support/outcomes.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** Rules of pools in a running lbd: namespaces, and edits of the configuration while Services have addresses. */

/** In no host's subnet, so that no address has to be probed. */
const TOML = `
[[pool]]
name = "default"
addresses = ["198.18.0.0/29"]

[[pool]]
name = "shop"
addresses = ["198.18.1.0/29"]
namespace_selector = "tenant=shop"
`;

describe('rules of pools', { skip: SKIP }, () => {
  let lab: Lab;
  let lbd: Lbd;

  before(async () => {
    lab = await createLab({ hosts: { api: {}, h1: {}, h2: {} } });
    await lab.startApiServer();
    await namespace('shop', { tenant: 'shop' });
    await namespace('crm', {});
    lbd = await lab.startLbd('h1', { binary: BINARY, toml: TOML });
  });
  after(() => lab?.[Symbol.asyncDispose]());

  async function namespace(name: string, labels: Readonly<Record<string, string>>): Promise<void> {
    const body = { apiVersion: 'v1', kind: 'Namespace', metadata: { name, labels } };
    await lab.api.expect('POST', '/api/v1/namespaces', body);
  }

  async function addressOf(name: string, inNamespace: string): Promise<string | undefined> {
    const { addresses } = await lab.api.waitForAddresses(name, { namespace: inNamespace });
    return addresses[0];
  }

  test("a Service gets a VIP from the pool that matches its namespace's labels, even when these change", async () => {
    await lab.api.createService({ name: 'web', namespace: 'shop' });
    await lab.api.createService({ name: 'web', namespace: 'crm' });
    assert.equal(await addressOf('web', 'shop'), '198.18.1.0');
    assert.equal(await addressOf('web', 'crm'), '198.18.0.0');
    const labels = { metadata: { labels: { tenant: 'shop' } } };
    await lab.api.expect('PATCH', '/api/v1/namespaces/crm', labels, 'application/merge-patch+json');
    // The watch of Services may be faster than that of namespaces, so ask until the new labels count.
    let count = 0;
    await waitFor(
      async () => {
        count += 1;
        await lab.api.createService({ name: `later-${count}`, namespace: 'crm' });
        return (await addressOf(`later-${count}`, 'crm')) === '198.18.1.1';
      },
      { describe: 'an address of the other pool' },
    );
    assert.deepEqual(addressesOf(await lab.api.getService('web', 'crm')), ['198.18.0.0']);
  });

  test('no edit of rules and pools changes the address of a Service', async () => {
    const annotations = { 'lbd.io/pool': 'shop' };
    await lab.api.createService({ name: 'named', namespace: 'shop', annotations });
    await lab.api.waitForAddresses('named', { namespace: 'shop' });
    const isKnown = (name: string) => (status: StatusDocument) =>
      status.services.some((each) => each.name === name);
    await lbd.waitForStatus(
      (status) =>
        isKnown('shop/named')(status) && status.services.every(({ state }) => state === 'announced'),
      { describe: 'a Service that names its pool' },
    );
    const before = await statuses();
    assert.ok(before.length >= 3);
    const edits = [
      TOML.replace('"tenant=shop"', '"tenant=none"\nconfine = true'),
      TOML.replaceAll(
        'addresses = ',
        'exclude = ["198.18.0.0/15"]\nmax_per_namespace = 1\nshare = "none"\naddresses = ',
      ),
      `${TOML}[pool.reserve]\n"erp/web" = ["198.18.1.0", "198.18.1.1"]\n`,
      TOML.replace('198.18.0.0/29', '198.18.2.0/29'),
      // Each range is in the other pool now.
      TOML.replace('198.18.0.0', '198.18.9.0')
        .replace('198.18.1.0', '198.18.0.0')
        .replace('198.18.9.0', '198.18.1.0'),
    ];
    for (const toml of edits) {
      const { digest } = (await lbd.status()).config;
      await lbd.reload(toml);
      await lbd.waitForStatus(({ config }) => config.digest !== digest, { describe: 'a reload' });
      // Once lbd has decided about a new Service, it has also decided about all others by the new configuration.
      await lab.api.createService({ name: 'new' });
      await lbd.waitForStatus(isKnown('default/new'), { describe: 'a new Service' });
      assert.deepEqual(await statuses(), before);
      await lab.api.deleteService('new');
      await lbd.waitForStatus((status) => !isKnown('default/new')(status), {
        describe: 'its end',
      });
    }
  });

  test('a released address is kept for the time of keep_released, then the Service that waits for it gets it', async () => {
    const ip = '198.18.3.1';
    const keeping = (time: string) =>
      `${TOML}[[pool]]\nname = "one"\naddresses = ["${ip}"]\nkeep_released = "${time}"\n`;
    await lbd.reload(keeping('1h'));
    const annotations = { 'lbd.io/addresses': ip };
    await lab.api.createService({ name: 'first', annotations });
    await lab.api.waitForAddresses('first');
    // lbd remembers who has the address once it has made a plan with that.
    await lbd.waitForStatus(
      ({ services }) => services.some(({ name, state }) => name === 'default/first' && state === 'announced'),
      { describe: 'the first Service' },
    );
    const { sentAtMs } = await lab.api.deleteService('first');
    await lab.api.createService({ name: 'next', annotations });
    const refused = await lbd.waitForStatus(
      ({ services }) => services.find(({ name, state }) => name === 'default/next' && state === 'refused'),
      { describe: 'a refusal' },
    );
    assert.match(
      refused.services.find(({ name }) => name === 'default/next')?.reason ?? '',
      /keeps .*default\/first/,
    );
    const { released } = (await explanationOf(lbd, ip)).addresses[0] ?? {};
    assert.deepEqual(released?.by, ['default/first']);
    assert.ok((released?.keptForMs ?? 0) > 0);
    await lbd.reload(keeping('2s'));
    const { atMs } = await lab.api.waitForAddresses('next');
    assert.ok(atMs - sentAtMs >= 2_000, `${atMs - sentAtMs} ms`);
  });

  test('lbctl pools and status name the family whose addresses are used up', async () => {
    const pool = '[[pool]]\nname = "dual"\naddresses = ["198.18.4.0/31", "2001:db8:4::/64"]\n';
    const reserve = '[pool.reserve]\n"erp/web" = ["198.18.4.1"]\n';
    await lbd.reload(`${TOML}${pool}${reserve}`);
    const annotations = { 'lbd.io/pool': 'dual' };
    await lab.api.createService({ name: 'last', annotations });
    await lab.api.waitForAddresses('last');
    const { pools } = await lbd.waitForStatus(
      ({ services }) => services.some(({ name, state }) => name === 'default/last' && state === 'announced'),
      { describe: 'the Service with the last address' },
    );
    const families = pools.find(({ name }) => name === 'dual')?.families;
    assert.deepEqual(
      families?.map(({ used, free }) => [used, free]),
      [
        [1, '0'],
        [0, String(1n << 64n)],
      ],
    );
    const { stdout } = await lbd.lbctl(['pools']);
    assert.match(stdout, /^dual +v4 +1 +0 \(full\) +1 +- +everyone\n +v6 +0 +2\^64 +- +-$/m);
    const one = await lbd.lbctl(['pools', 'dual']);
    assert.match(
      one.stdout,
      /^.*\n198\.18\.4\.1 +reserved +erp\/web .*LoadBalancer\n198\.18\.4\.0 +used +default\/last\n$/,
    );
  });

  test('lbctl reassign gives a Service an address of the new pool, first beside the old one', async () => {
    const named = (name: string, range: string) =>
      `${TOML}[[pool]]\nname = "${name}"\naddresses = ["${range}"]\nauto_assign = false\n`;
    const reload = async (toml: string, pool: string) => {
      await lbd.reload(toml);
      const isLoaded = ({ pools }: StatusDocument) => pools.some(({ name }) => name === pool);
      await lbd.waitForStatus(isLoaded, { describe: `pool ${pool}` });
    };
    const reassign = async (...args: readonly string[]) => (await lbd.lbctl(['reassign', ...args])).stdout;
    const addresses = async () => addressesOf(await lab.api.getService('moves'));
    await reload(named('old', '198.18.5.0/29'), 'old');
    await lab.api.createService({ name: 'moves', annotations: { 'lbd.io/pool': 'old,new' } });
    await lab.api.waitForAddresses('moves');
    await lbd.waitForStatus(
      ({ services }) => services.some(({ name, state }) => name === 'default/moves' && state === 'announced'),
      { describe: 'the Service in the old pool' },
    );
    await reload(named('new', '198.18.6.0/29'), 'new');
    const line = /^default\/moves +198\.18\.5\.0 +198\.18\.6\.0(, 198\.18\.5\.0)?$/m;
    assert.match(await reassign('moves', '--dry-run'), line);
    assert.deepEqual(await addresses(), ['198.18.5.0']);
    assert.match(await reassign('moves', '--keep-old'), line);
    assert.deepEqual(await addresses(), ['198.18.6.0', '198.18.5.0']);
    await reassign('moves', '--finish');
    assert.deepEqual(await addresses(), ['198.18.6.0']);
  });

  test('lbctl pools reports no address as free before lbd knows the Services', {
    skip: NO_FAULTS,
  }, async () => {
    await lab.apiServer.fault('refuseConnections');
    const lonely = await lab.startLbd('h2', { binary: BINARY, toml: TOML });
    const { code, stdout, stderr } = await lonely.lbctl(['pools'], { mayFail: true });
    assert.deepEqual([code, stdout], [1, '']);
    assert.match(stderr, /waiting .*API server/);
  });

  async function statuses(): Promise<readonly string[]> {
    const { services } = await lbd.status();
    return services
      .map(({ name, addresses }) => `${name} ${addresses.join(' ')}`)
      .filter((text) => !text.startsWith('default/'))
      .sort();
  }
});
