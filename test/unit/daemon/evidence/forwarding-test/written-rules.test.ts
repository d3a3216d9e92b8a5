/** Which rules `ProxyOutage` calls outdated, beside a model of how kube-proxy writes them and reports its health. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ProxyOutage } from '../../../../../src/daemon/evidence/forwarding-test/proxy-outage.ts';
import { ProxyWatch } from '../../../../../src/daemon/evidence/forwarding-test/proxy-watch.ts';
import {
  SAVED_FORWARDING,
  type SavedForwarding,
} from '../../../../../src/daemon/evidence/forwarding-test/saved-forwarding.ts';
import {
  HISTORY_STEP_MS,
  MAX_HISTORY_MS,
  WrittenRules,
} from '../../../../../src/daemon/evidence/forwarding-test/written-rules.ts';
import { BOTH_FAMILIES, type Family } from '../../../../../src/lib/ip.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { endpointsOf, type Frontends, V4 } from './endpoints-of.ts';

const HEALTH_TIMEOUT_MS = 60_000;
const LOOK_EVERY_MS = 2_000;
/** In virtual time: from a failed write until the outage counts. */
const SETTLED_S = 100;

type Saved = SavedForwarding['proxyOutage'];
type Proxier = {
  canWrite: boolean;
  writtenAtMs: number;
  queuedAtMs: number;
  pendingSinceMs?: number | undefined;
};

/** A dual-stack Service, and one host's kube-proxy and lbd. */
class Host {
  readonly proxiers: Record<Family, Proxier> = {
    v4: { canWrite: true, writtenAtMs: 1, queuedAtMs: 1 },
    v6: { canWrite: true, writtenAtMs: 1, queuedAtMs: 1 },
  };
  runsKubeProxy = true;
  /** As before Kubernetes 1.33. */
  sharesMetrics = false;
  failsScrapes = false;
  #nowMs = 1_000_000;
  #pods = { 'web-4': ['10.244.0.1'], 'web-6': ['fd00::1'] };
  #podCount = 1;
  #endpoints = endpointsOf(this.#pods);
  #outage = this.#start(undefined);

  /** lbd lists the change only after it has read from the metrics that kube-proxy wrote it. */
  async changeUnseen(change: () => void): Promise<void> {
    const before = this.#endpoints;
    change();
    const changed = this.#endpoints;
    this.#endpoints = before;
    await this.run(2);
    this.#endpoints = changed;
  }

  replacePods(families: readonly Family[] = BOTH_FAMILIES): void {
    const number = ++this.#podCount;
    if (families.includes('v4')) this.#pods['web-4'] = [`10.244.0.${number}`];
    if (families.includes('v6')) this.#pods['web-6'] = [`fd00::${number}`];
    this.change(families);
  }

  emptyService(): void {
    this.#pods = { 'web-4': [], 'web-6': [] };
    this.change(BOTH_FAMILIES);
  }

  /** Without `frontends`, a change that leaves the Service as it is. */
  change(families: readonly Family[], frontends?: Frontends): void {
    this.#nowMs += 1;
    this.#endpoints = endpointsOf(this.#pods, frontends);
    for (const proxier of this.runsKubeProxy ? families.map((family) => this.proxiers[family]) : []) {
      proxier.queuedAtMs = this.#nowMs;
      proxier.pendingSinceMs = proxier.canWrite ? undefined : (proxier.pendingSinceMs ?? this.#nowMs);
      if (proxier.canWrite) proxier.writtenAtMs = this.#nowMs;
    }
  }

  breakWrites(families: readonly Family[] = BOTH_FAMILIES): void {
    for (const family of families) this.proxiers[family].canWrite = false;
  }

  startKubeProxy(canWrite: boolean): void {
    this.runsKubeProxy = true;
    for (const family of BOTH_FAMILIES) this.proxiers[family] = { canWrite, writtenAtMs: 0, queuedAtMs: 0 };
    this.change(BOTH_FAMILIES);
  }

  restartLbd(edit = (saved: Saved) => saved): void {
    const text = JSON.stringify({ proxyOutage: edit(this.#outage.saved(true)) });
    this.#outage = this.#start(SAVED_FORWARDING.parse(JSON.parse(text)).proxyOutage);
  }

  get vipsWithoutEndpoints() {
    return this.#outage.vipsWithoutEndpoints(this.#endpoints);
  }

  /** Lets time pass. Returns the IP families whose rules were outdated at any moment. */
  async run(seconds: number): Promise<readonly Family[]> {
    const stale = new Set<Family>();
    for (let ms = 0; ms < seconds * 1_000; ms += LOOK_EVERY_MS) {
      this.#nowMs += LOOK_EVERY_MS;
      await this.#outage.check({
        endpoints: this.#endpoints,
        isStillUsed: true,
        isUrgent: false,
        agent: undefined,
      });
      for (const family of BOTH_FAMILIES) if (this.#outage.hasStaleRules(family)) stale.add(family);
    }
    return [...stale].sort();
  }

  #start(saved: Saved): ProxyOutage {
    const now = () => instant(this.#nowMs);
    const all = () => Object.values(this.proxiers);
    const isLate = ({ pendingSinceMs = this.#nowMs }: Proxier) =>
      this.#nowMs - pendingSinceMs >= HEALTH_TIMEOUT_MS;
    const queryRules = async () => {
      if (this.failsScrapes) return 'unknown';
      return all().every(({ writtenAtMs }) => writtenAtMs > 0) ? 'written' : 'unwritten';
    };
    const queryHealth = async () => {
      if (!this.runsKubeProxy) return 'absent';
      return all().some(isLate) ? 'unhealthy' : 'healthy';
    };
    const lastProxySync = (family: Family) => {
      const proxiers = this.sharesMetrics ? all() : [this.proxiers[family]];
      const atMs = this.failsScrapes ? 0 : Math.max(...proxiers.map(({ writtenAtMs }) => writtenAtMs));
      const isBehind = proxiers.some(({ queuedAtMs }) => queuedAtMs > atMs);
      return { atS: atMs / 1_000, ageMs: this.#nowMs - atMs, isBehind };
    };
    const kubeProxy = new ProxyWatch({ now, queryRules });
    kubeProxy.hasProxy = true;
    return new ProxyOutage({ now, queryHealth, lastProxySync, hasOtherProxy: () => false }, kubeProxy, saved);
  }
}

async function atRest(settings: Partial<Pick<Host, 'sharesMetrics' | 'failsScrapes'>> = {}): Promise<Host> {
  const host = Object.assign(new Host(), settings);
  await host.run(10);
  return host;
}

describe('a kube-proxy that cannot write', () => {
  for (const sharesMetrics of [false, true]) {
    const metrics = sharesMetrics ? 'shared metrics' : 'metrics for each family';

    test(`has outdated rules if a pod was replaced while it called itself healthy, with ${metrics}`, async () => {
      const host = await atRest({ sharesMetrics });
      host.breakWrites();
      host.replacePods();
      assert.deepEqual(await host.run(SETTLED_S), BOTH_FAMILIES);
      host.restartLbd();
      assert.deepEqual(await host.run(2), BOTH_FAMILIES);
      host.startKubeProxy(true);
      assert.deepEqual(await host.run(SETTLED_S), []);
    });

    for (const gapS of [0, 2, 30])
      test(`has current rules if it wrote the new pod ${gapS} s before it failed, with ${metrics}`, async () => {
        const host = await atRest({ sharesMetrics });
        host.replacePods();
        await host.run(gapS);
        host.breakWrites();
        host.change(BOTH_FAMILIES);
        assert.deepEqual(await host.run(SETTLED_S), []);
      });

    test(`IPv6 has current IPv4 rules while their pods change and lbd restarts, with ${metrics}`, async () => {
      const host = await atRest({ sharesMetrics });
      host.breakWrites(['v6']);
      host.change(['v6']);
      for (let round = 0; round < 20; round++) {
        host.replacePods(['v4']);
        if (round === 15) host.restartLbd();
        assert.deepEqual(await host.run(8), []);
      }
    });
  }

  for (const family of BOTH_FAMILIES)
    test(`${family} has outdated rules only there, although it goes on writing the other family`, async () => {
      const host = await atRest();
      host.breakWrites([family]);
      host.replacePods();
      await host.run(SETTLED_S);
      for (const act of [() => host.replacePods(), () => host.restartLbd()]) {
        act();
        assert.deepEqual(await host.run(10), [family]);
      }
    });

  test('IPv6 has current IPv4 rules if it writes a change before lbd lists it', async () => {
    const host = await atRest();
    host.breakWrites(['v6']);
    host.change(['v6']);
    await host.run(SETTLED_S);
    await host.changeUnseen(() => host.replacePods(['v4']));
    assert.deepEqual(await host.run(10), []);
    host.breakWrites(['v4']);
    host.replacePods(['v4']);
    assert.deepEqual(await host.run(10), ['v4']);
  });

  test('has outdated rules if the change was followed by many harmless ones', async () => {
    const host = await atRest();
    host.breakWrites();
    host.replacePods();
    for (let second = 0; second < SETTLED_S; second += 2, await host.run(2)) host.change(BOTH_FAMILIES);
    assert.deepEqual(await host.run(2), BOTH_FAMILIES);
  });

  test('still serves a Service that has lost all its pods meanwhile', async () => {
    const host = await atRest();
    host.breakWrites(['v4']);
    host.emptyService();
    assert.deepEqual([await host.run(SETTLED_S), host.vipsWithoutEndpoints], [[], [V4]]);
  });

  test('is not judged by metrics that lbd could not read, but by the next ones', async () => {
    const host = await atRest({ failsScrapes: true });
    host.breakWrites(['v6']);
    host.replacePods();
    assert.deepEqual(await host.run(2 * SETTLED_S), []);
    host.failsScrapes = false;
    assert.deepEqual(await host.run(2), ['v6']);
  });

  test('after a restart has the current rules of its previous process', async () => {
    const host = await atRest();
    host.replacePods();
    await host.run(2);
    host.runsKubeProxy = false;
    await host.run(12);
    host.startKubeProxy(false);
    assert.deepEqual(await host.run(SETTLED_S), []);
  });
});

describe('after a restart of lbd, the rules of a kube-proxy that has exited', () => {
  const NEW_PORT = { ports: [{ port: 8_000 }] };
  const cases = [
    ['are current if nothing has changed', () => {}, []],
    ['are outdated if a port has changed', (host: Host) => host.change([], NEW_PORT), BOTH_FAMILIES],
    ['are outdated if a pod has changed', (host: Host) => host.replacePods(['v6']), ['v6']],
  ] as const;
  for (const [what, change, stale] of cases)
    test(what, async () => {
      const host = await atRest();
      host.runsKubeProxy = false;
      await host.run(SETTLED_S);
      host.restartLbd();
      // A process that exits before it has listed the endpoints passes the digests on.
      host.restartLbd();
      change(host);
      assert.deepEqual(await host.run(10), stale);
    });

  test('are outdated if the saved state has no digest', async () => {
    const host = await atRest();
    host.runsKubeProxy = false;
    await host.run(SETTLED_S);
    host.restartLbd((saved) => saved && { ...saved, v4: undefined, v6: undefined });
    assert.deepEqual(await host.run(10), BOTH_FAMILIES);
  });
});

test('the history has a limited number of versions, however often the endpoints change', () => {
  const rules = new WrittenRules(undefined);
  const endMs = 3 * MAX_HISTORY_MS;
  for (let ms = 0; ms <= endMs; ms += 1_000) rules.remember(endpointsOf({}).v4, instant(ms));
  const versions = new Set();
  for (let ageMs = 0; ageMs <= endMs; ageMs += 1_000) {
    rules.assumeCurrent(undefined);
    rules.recordSync({ atS: 1, ageMs, isBehind: true }, true, endpointsOf({}).v4, instant(endMs));
    versions.add(rules.endpoints);
  }
  assert.equal(versions.size, MAX_HISTORY_MS / HISTORY_STEP_MS);
});
