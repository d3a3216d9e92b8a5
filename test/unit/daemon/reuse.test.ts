import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import type { Reconciler, ReconcilerDeps } from '../../../src/daemon/controllers/reconciler.ts';
import { findTargets, TargetCache } from '../../../src/daemon/evidence/forwarding-test/probe-targets.ts';
import { EndpointCounts } from '../../../src/daemon/state/endpoint-counts.ts';
import { ClusterAddresses } from '../../../src/daemon/state/protected-addresses/cluster-addresses.ts';
import { isConditionsOnly, type StatusChange } from '../../../src/kube/status-patch.ts';
import type { EndpointSlice, NodeName, Service } from '../../../src/kube/types.ts';
import { valuesOf } from '../../../src/lib/reuse/listed-map.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { ownLoopTurn } from '../../../src/sys/time-slices.ts';
import { fc, runs } from '../fast-check.ts';
import { ip } from '../ipam/fixtures.ts';
import { anyHistory, type Change, ChangingCluster } from './support/changing-cluster.ts';
import { HostHistory, ReconcilingHost } from './support/reconciling-host.ts';

/** lbd reuses results from one reconciliation to the next. They must equal those of a reconciler that has just started. */

test('after any changes, the plan equals that of a full recomputation', async (t) => {
  const property = fc.property(anyHistory, async ({ start, changes }) => {
    await using pair = new Pair(t);
    for (const change of start) pair.change(change);
    await pair.settle();
    for (const [step, change] of changes.entries()) {
      // A change may arrive between the allocation and the placement.
      if (step % 3 === 0) pair.reconcile(() => pair.change(change));
      else pair.change(change);
      await pair.settle();
    }
  });
  await fc.assert(property, { numRuns: runs(750), endOnFailure: true });
});

test('after any changes, a new allocator finds no condition to correct', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const property = fc.property(anyHistory, async ({ start, changes }) => {
    await using pair = new Pair(t);
    for (const change of start) pair.change(change);
    await pair.settleConditions();
    for (const change of changes) {
      pair.change(change);
      await pair.settleConditions();
      assert.deepEqual(await pair.writesOfNewAllocator(), []);
    }
  });
  await fc.assert(property, { numRuns: runs(200), endOnFailure: true });
});

test('after any changes, test targets, endpoint counts and protected addresses equal those of a full recomputation', async () => {
  const property = fc.property(anyHistory, ({ start, changes }) => {
    const cluster = new ChangingCluster('');
    const newReaders = () => [new TargetCache(), new EndpointCounts('h1'), new ClusterAddresses()] as const;
    const readers = newReaders();
    const read = (
      [targets, counts, addresses]: typeof readers,
      slices: ReadonlyMap<string, EndpointSlice>,
    ) => {
      const { nodes, services, host, config } = cluster;
      const subnets = host.nics.flatMap((nic) => nic.subnets);
      const view = { nodes, services, subnets, ownNode: nodes.get('h1' as NodeName), hasCilium: false };
      const { families, listed } = runAllSteps(findTargets({ ...view, slices: valuesOf(slices) }, targets));
      const objects = { nodes, endpointSlices: slices, clusterIps: NO_RANGES, served: config.kubernetes };
      return {
        targets: [families, listed?.v4, listed?.endpoints.v4.digest, listed?.selfContainedVips()],
        counts: [...services.keys()].map((key) => counts.count(slices)(key, 'v4')),
        addresses: addresses.of({ ...objects, services: valuesOf(services), pools: config.pools }),
      };
    };
    const giveVip = (index: number, hasVip = true) =>
      cluster.writeStatus(cluster.serviceAt(index) ?? assert.fail(), {
        ips: hasVip ? [ip(`192.0.2.${index}`)] : [],
      });
    for (let index = 0; index < cluster.services.size; index++) giveVip(index);
    for (const change of [...start, ...changes]) {
      cluster.apply(change);
      if (change.kind === 'service') giveVip(change.index, !change.isFar);
      assert.deepEqual(read(readers, cluster.slices), read(newReaders(), new Map(cluster.slices)));
    }
  });
  await fc.assert(property, { numRuns: runs(500), endOnFailure: true });
});

test('a change of one Service or its endpoints places only that Service again', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  await using pair = new Pair(t, 100);
  const examinedAfter = async (change: Change) => {
    await pair.settleConditions();
    // Begin just after a comparison of all conditions, so that the periodic one does not interfere.
    pair.host.reconciler.triggers.clusterChanged(undefined);
    await pair.settleConditions();
    pair.examined.clear();
    pair.change(change);
    await pair.settleConditions();
    return [...pair.examined].sort();
  };
  const slice = {
    kind: 'slice',
    part: 0,
    pods: [{ node: 'h1', state: 'ready' }],
    isMaintained: false,
  } as const;
  assert.deepEqual(await examinedAfter({ ...slice, pods: [...slice.pods], index: 1 }), ['reported web-1']);
  assert.deepEqual(await examinedAfter({ ...slice, pods: [...slice.pods], index: 2 }), [
    'placed web-2',
    'reported web-2',
  ]);
  const plain = { isLocal: false, isFar: false, isShared: false, isUdp: false, hasExternalIp: false };
  const examined = await examinedAfter({ ...plain, kind: 'service', index: 100, annotation: '' });
  // In a cluster this small, nothing delays the comparison of all conditions.
  assert.deepEqual(
    examined.filter((what) => !what.startsWith('reported')),
    ['placed web-100', 'planned web-100'],
  );
});

const NO_RANGES = [] as const;

/** One host that keeps running, beside one that gets a new reconciler for each reconciliation. */
class Pair implements AsyncDisposable {
  readonly host: ReconcilingHost;
  /** For which Services the running host has computed what. */
  readonly examined = new Set<string>();
  readonly #t: TestContext;
  readonly #directory = mkdtempSync(join(tmpdir(), 'lbd-reuse-'));
  readonly #cluster: ChangingCluster;
  readonly #histories: readonly [HostHistory, HostHistory];
  #writeCount = 0;

  constructor(t: TestContext, services?: number) {
    this.#t = t;
    const cluster = new ChangingCluster(this.#directory, services);
    this.#cluster = cluster;
    this.#histories = [new HostHistory(cluster), new HostHistory(cluster)];
    const note = (what: string, key: string | undefined) =>
      void this.examined.add(`${what} ${key?.split('/')[1]}`);
    this.host = new ReconcilingHost(cluster, this.#histories[0], (deps) => ({
      cluster: { ...deps.cluster, writeStatus: (service, change) => this.#write(service, change) },
      features: {
        ...deps.features,
        followsCordon: (ip, users) => {
          note('placed', users[0]?.key);
          return deps.features.followsCordon(ip, users);
        },
      },
      prefixPool: {
        ...deps.prefixPool,
        withCurrentPrefix: (service) => {
          if (service.conditions?.['lbd.io/Announced'] === undefined) note('planned', service.key);
          return service;
        },
      },
      hostPool: { ...deps.hostPool, whereIs: (_ip, key) => note('reported', key) },
    }));
    this.host.due = 'all';
  }

  /** Changes the cluster, and notifies the running host as the daemon does. */
  change(change: Change): void {
    const cluster = this.#cluster;
    const { triggers, conditions } = this.host.reconciler;
    const before = 'index' in change ? cluster.serviceAt(change.index) : undefined;
    cluster.apply(change);
    if (change.kind === 'pools')
      for (const { vipModes } of this.#histories) vipModes.reconfigure(cluster.config);
    for (const { podMoves } of this.#histories) podMoves.advance(cluster.now);
    if (change.kind === 'slice') triggers.clusterChanged('endpoints');
    else if (change.kind === 'service' || change.kind === 'delete')
      triggers.clusterChanged({ before, after: cluster.serviceAt(change.index) });
    else if (change.kind === 'claim') conditions.schedule();
    else if (change.kind === 'held') triggers.vipsChanged();
    else triggers.clusterChanged(undefined);
  }

  /** Reconciles on both hosts, and compares the results. */
  reconcile(midway?: () => void): void {
    using restarted = this.#restarted(() => ({ mayAllocate: () => false }));
    const writeCount = this.#writeCount;
    if (midway !== undefined) this.host.due = 'all';
    for (const each of [this.host, restarted]) each.allocate();
    midway?.();
    // After a write, the daemon waits for the response and begins again.
    if (this.#writeCount === writeCount) {
      for (const each of [this.host, restarted]) each.finish();
      assert.deepEqual(planOf(this.host.reconciler), planOf(restarted.reconciler));
      const [own, other] = this.#histories.map(({ podMoves }) => [podMoves.deadline(), podMoves.isMoving]);
      assert.deepEqual(own, other);
      const { electionInput } = this.host.reconciler.vipPlan ?? assert.fail();
      this.#cluster.election.ownership.planChanged(electionInput, this.#cluster.now);
    }
  }

  async settle(): Promise<void> {
    for (let rounds = 0; this.host.due !== 'nothing'; rounds++) {
      assert.ok(rounds < 20, 'the statuses do not settle');
      this.reconcile();
      await ownLoopTurn();
    }
  }

  /** Lets time pass until no condition waits for the rate limit of one write per second. */
  async settleConditions(): Promise<void> {
    for (let writeCount = -1; writeCount !== this.#writeCount;) {
      writeCount = this.#writeCount;
      for (const ms of [200, 1_000]) {
        await this.settle();
        await this.pass(ms);
      }
    }
  }

  async pass(ms: number): Promise<void> {
    this.#cluster.apply({ kind: 'time', ms } as Change);
    this.#t.mock.timers.tick(ms);
    for (let turn = 0; turn < 2; turn++) await ownLoopTurn();
  }

  /** The conditions that a host would write that becomes the allocator with the running host's plan. */
  async writesOfNewAllocator(): Promise<readonly StatusChange[]> {
    const writes: StatusChange[] = [];
    using restarted = this.#restarted(() => ({
      writeStatus: async (_service, change) => {
        if (change.ips === undefined) writes.push(change);
        return 'written';
      },
    }));
    const reference = planOf(this.host.reconciler);
    restarted.allocate();
    restarted.finish();
    // Time has passed since the running host's last reconciliation, which may have ended a move of pods.
    const isComparable = isDeepStrictEqual(planOf(restarted.reconciler), reference);
    await this.pass(1);
    restarted.reconciler.close();
    this.host.allocate();
    this.host.finish();
    return isComparable ? writes : [];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.host[Symbol.dispose]();
    for (const { vipModes } of this.#histories) await vipModes.close();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  #restarted(changes: () => Partial<ReconcilerDeps['cluster']>): ReconcilingHost {
    return new ReconcilingHost(this.#cluster, this.#histories[1], (deps) => ({
      // A copy has no index yet.
      cluster: { ...deps.cluster, endpointSlices: () => new Map(this.#cluster.slices), ...changes() },
    }));
  }

  async #write(service: Service, change: StatusChange): Promise<'written'> {
    this.#writeCount += 1;
    await undefined;
    const before = this.#cluster.services.get(service.key);
    this.#cluster.writeStatus(service, change);
    const written = { before, after: this.#cluster.services.get(service.key) };
    this.host.reconciler.triggers.clusterChanged({ ...written, isConditionsOnly: isConditionsOnly(written) });
    return 'written';
  }
}

function planOf({ vipPlan, unservedServices }: Reconciler) {
  const { addresses, wanted, electionInput, unserved, scaledToZero, routeFacts } = vipPlan ?? assert.fail();
  const [all, elected] = [wanted, electionInput].map(({ poolChoiceOf: _, ...rest }) => rest);
  return { addresses, all, elected, unserved, scaledToZero, routeFacts, unservedServices };
}
