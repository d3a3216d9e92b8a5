import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../support/released.ts';
import { SKIP } from '../support/scenario.ts';

/**
 * A pool with addresses on which only h2 lives: its router, which is off, and its name server. Free for Services are .0 and .3. The
 * third host has the released version, which knows nothing of this.
 */
const ROUTER = '198.51.100.1';
const NAME_SERVER = '198.51.100.2';
/** In no pool at first. */
const SECOND_NAME_SERVER = '198.51.101.0';

describe('a host that needs addresses of a pool', { skip: SKIP || NO_RELEASED }, () => {
  let cluster: Cluster;
  let allocator: LabHost;
  let other: LabHost;
  let old: LabHost;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, pool: ['198.51.100.0/30'], gossip: SLOW_TIMERS });
    const [h1, h2, h3] = cluster.hosts;
    assert.ok(h1 && h2 && h3);
    [allocator, other, old] = [h1, h2, h3];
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
      timeoutMs: 20_000,
    });
    await Promise.all([cluster.startLbd(other), cluster.startLbd(old, { binary: releasedBinary() })]);
    await cluster.joined();
  });
  after(() => cluster?.close());

  test('keeps them: the allocator gives Services the others, and names the host', async () => {
    const lbd = cluster.lbd(allocator);
    const why = `an address that the host ${other.name} needs`;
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
      pools[0]?.blocked.map(({ reason }) => reason),
      [ROUTER, NAME_SERVER].map((ip) => `${ip} is ${why}`),
    );
  });

  test('still has a member of the released version, which serves a Service as well', async () => {
    const lbd = cluster.lbd(old);
    const { addresses, election } = await lbd.waitForStatus(
      (status) => status.addresses.filter(({ state }) => state === 'held').length === 2,
      { describe: 'both addresses on the host of the released version' },
    );
    assert.equal(addresses.length, 2);
    assert.deepEqual(
      election?.members.map(({ state }) => state),
      ['alive', 'alive', 'alive'],
    );
    assert.deepEqual(election?.traffic?.refused ?? {}, {});
  });

  test('keeps an address of a pool that the allocator gets first', async () => {
    const { api } = cluster.lab;
    await api.createService({ name: 'waiting' });
    const toml = cluster.toml(allocator).replace('"198.51.100.0/30"', `$&, "${SECOND_NAME_SERVER}/31"`);
    await cluster.lbd(allocator).reload(toml);
    assert.deepEqual((await api.waitForAddresses('waiting')).addresses, ['198.51.101.1']);
  });
});
