import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

/** A pool with addresses that only h2 depends on: its router, which is off, and its DNS server. Only .0 and .3 are free for Services. */
const ROUTER = '198.51.100.1';
const NAME_SERVER = '198.51.100.2';
/** In no pool at first. */
const SECOND_NAME_SERVER = '198.51.101.0';

describe('a host that depends on addresses in a pool', { skip: SKIP }, () => {
  let cluster: Cluster;
  let allocator: LabHost;
  let other: LabHost;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, pool: ['198.51.100.0/30'] });
    [allocator, other] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
    await other.ipBatch([`route add 192.0.2.0/24 via ${ROUTER} dev eth0 onlink`]);
    await other.writeFile(
      '/etc/resolv.conf',
      `nameserver ${NAME_SERVER}\nnameserver ${SECOND_NAME_SERVER}\n`,
      0o644,
    );
    // The first host to start allocates.
    const lbd = await cluster.startLbd(allocator);
    await lbd.waitForStatus(({ kubernetes }) => kubernetes.allocator.holder === allocator.name, {
      describe: 'the allocator',
    });
    await cluster.startLbd(other);
    await cluster.joined();
  });
  after(() => cluster?.close());

  test('protects them: the allocator gives Services the others, and names the host', async () => {
    const lbd = cluster.lbd(allocator);
    const why = `${other.name} needs`;
    await lbd.waitForStatus(
      ({ pools }) => pools[0]?.blocked.filter(({ reason }) => reason.includes(why)).length === 2,
      { describe: 'the needs of the other host' },
    );
    const { api } = cluster.lab;
    for (const [name, expected] of [
      ['first', '198.51.100.0'],
      ['second', '198.51.100.3'],
    ] as const) {
      await api.createService({ name });
      assert.deepEqual((await api.waitForAddresses(name)).addresses, [expected]);
    }
    const { pools } = await lbd.status();
    assert.deepEqual(
      pools[0]?.blocked.map(({ ip, reason }) => [ip, reason.includes(why)]),
      [ROUTER, NAME_SERVER].map((ip) => [ip, true]),
    );
  });

  test('protects an address in a pool that the allocator is configured with first', async () => {
    const { api } = cluster.lab;
    await api.createService({ name: 'waiting' });
    const toml = cluster.toml(allocator).replace('"198.51.100.0/30"', `$&, "${SECOND_NAME_SERVER}/31"`);
    await cluster.lbd(allocator).reload(toml);
    assert.deepEqual((await api.waitForAddresses('waiting')).addresses, ['198.51.101.1']);
  });
});
