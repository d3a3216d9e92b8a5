import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { StatusWrites } from '../../../src/daemon/controllers/allocation/status-writes.ts';
import { planAllocation } from '../../../src/daemon/plan/allocation-plan.ts';
import { conditionsOfWrite } from '../../../src/daemon/status/conditions.ts';
import { allocate } from '../../../src/ipam/allocate.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import type { Service } from '../../../src/kube/types.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { instant } from '../../../src/lib/time.ts';
import { Client } from '../../support/apiserver/client.ts';
import { pool, usable } from '../ipam/fixtures.ts';
import { Harness, type TestCluster } from '../kube/harness.ts';

/** Allocation with a real client of the API server, while Services change faster than it can follow. */

const SERVICES = '/api/v1/namespaces/default/services';
const POOLS = [pool('p', ['192.0.2.0/24'])];

/** What the daemon does with Services, without a network. */
class AllocatingHost {
  readonly cluster: TestCluster;
  readonly #allocator: StatusWrites;
  readonly #former = new FormerAddresses();
  #isClosed = false;
  writes = 0;

  constructor(cluster: TestCluster) {
    this.cluster = cluster;
    this.#allocator = new StatusWrites({
      logger: SILENT_LOGGER,
      now: () => instant(0),
      onAllocated: () => {},
      isConfirming: () => false,
      event: () => {},
      onChange: () => this.#plan(),
      writeStatus: async (write) => {
        this.writes += 1;
        const change = { ips: write.addresses, conditions: conditionsOfWrite(write) };
        const outcome = await cluster.view.writeStatus(write.service, change);
        if (typeof outcome === 'string') return { kind: outcome };
        return { kind: 'failed', message: outcome.error.message, retryAfterMs: undefined };
      },
    });
  }

  /** Plans after each change, as the daemon does, until `isDone`. */
  async until(isDone: () => boolean, what: string): Promise<void> {
    await this.cluster.until(() => {
      this.#plan();
      return isDone();
    }, what);
  }

  addressOf(name: string): string | undefined {
    return this.cluster.service(name)?.ingress[0]?.ip;
  }

  close(): void {
    this.#isClosed = true;
    this.#allocator.close();
  }

  #plan(): void {
    const { view } = this.cluster;
    if (this.#isClosed || !view.synced()) return;
    const services = view.services();
    const mayAllocate = view.mayAllocate();
    const { allocations } = allocate({
      pools: POOLS,
      services: mayAllocate ? this.#allocator.withPendingWrites(services) : services.values(),
      loadBalancerClass: undefined,
      availabilityOf: usable,
      former: this.#former,
      probeAheadCount: 0,
    });
    const hasPendingWrite = (service: Service) => this.#allocator.hasPendingWrite(service);
    const belongsTo = () => true;
    const { writes } = runAllSteps(
      planAllocation({ services, allocations, hasPendingWrite, belongsTo, mayAllocate }),
    );
    this.#former.learn(allocations, services);
    this.#allocator.startWrites(writes, services, mayAllocate);
  }
}

describe('allocation', () => {
  let harness: Harness;
  let host: AllocatingHost;
  let admin: Client;

  before(async () => {
    harness = await Harness.start();
    admin = new Client(harness.api);
    harness.closeWith(async () => admin.close());
    const cluster = harness.cluster();
    host = new AllocatingHost(cluster);
    harness.closeWith(async () => host.close());
    await cluster.ready();
  });
  after(() => harness.close());

  async function serve(names: readonly string[]): Promise<readonly (string | undefined)[]> {
    for (const name of names) harness.loadService(name);
    await host.until(() => names.every((name) => host.addressOf(name) !== undefined), 'each has an address');
    const addresses = names.map((name) => host.addressOf(name));
    assert.equal(new Set(addresses).size, names.length);
    return addresses;
  }

  test('Services that are deleted and created again while the watch is broken get their addresses back', async () => {
    const names = ['a', 'b', 'c', 'd'];
    const addresses = await serve(names);
    const uids = names.map((name) => host.cluster.service(name)?.uid);
    const { faults } = harness.api;
    await faults.refuseConnections();
    await faults.acceptConnections();
    faults.drop({ users: ['lbd'] });
    // In another order, so that the lowest free address would be another one.
    for (const name of names.toReversed()) {
      assert.equal((await admin.delete(`${SERVICES}/${name}`)).code, 200);
      harness.loadService(name);
    }
    faults.clear();
    await host.until(
      () => names.every((name, index) => host.cluster.service(name)?.uid !== uids[index]),
      'the new Services are known',
    );
    await host.until(() => names.every((name) => host.addressOf(name) !== undefined), 'each has an address');
    assert.deepEqual(
      names.map((name) => host.addressOf(name)),
      addresses,
    );
  });

  test('a Service whose type changes 100 times a second disturbs no other, and has one address in the end', async () => {
    const names = ['still-1', 'still-2', 'flips'];
    const before = await serve(names);
    const { writes } = host;
    const flips = 200;
    const startedMs = performance.now();
    for (let flip = 1; flip <= flips; flip++) {
      const type = flip % 2 === 0 ? 'LoadBalancer' : 'ClusterIP';
      assert.equal((await admin.patch(`${SERVICES}/flips`, { spec: { type } })).code, 200);
      // The host works meanwhile.
      await host.until(() => performance.now() - startedMs >= flip * 10, 'the next change');
    }
    await host.until(() => host.addressOf('flips') !== undefined, 'it has an address');
    assert.deepEqual(
      names.map((name) => host.addressOf(name)),
      before,
    );
    assert.ok(host.writes - writes <= 2 * flips, `${host.writes - writes} writes`);
  });
});
