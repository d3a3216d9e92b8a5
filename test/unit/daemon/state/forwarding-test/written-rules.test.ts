/** Which rules `ProxyOutage` calls outdated in each IP family. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ProxyOutage } from '../../../../../src/daemon/evidence/forwarding-test/proxy-outage.ts';
import { ProxyWatch } from '../../../../../src/daemon/evidence/forwarding-test/proxy-watch.ts';
import {
  SAVED_FORWARDING,
  type SavedForwarding,
} from '../../../../../src/daemon/evidence/forwarding-test/saved-forwarding.ts';
import type { ProxyHealth } from '../../../../../src/kube/io/kube-proxy-metrics.ts';
import { BOTH_FAMILIES, type Family } from '../../../../../src/lib/ip.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { endpointsOf, type Frontends } from './endpoints-of.ts';

const LOOK_EVERY_MS = 2_000;
/** In virtual time: until an outage counts. */
const SETTLED_S = 40;

type Saved = SavedForwarding['proxyOutage'];

/** A dual-stack Service, and one host's kube-proxy and lbd. */
class Host {
  health: ProxyHealth = 'healthy';
  #nowMs = 1_000_000;
  #pods = { 'web-4': ['10.244.0.1'], 'web-6': ['fd00::1'] };
  #podCount = 1;
  #endpoints = endpointsOf(this.#pods);
  #outage = this.#start(undefined);

  replacePods(families: readonly Family[]): void {
    const number = ++this.#podCount;
    if (families.includes('v4')) this.#pods['web-4'] = [`10.244.0.${number}`];
    if (families.includes('v6')) this.#pods['web-6'] = [`fd00::${number}`];
    this.change();
  }

  change(frontends?: Frontends): void {
    this.#endpoints = endpointsOf(this.#pods, frontends);
  }

  restartLbd(edit = (saved: Saved) => saved): void {
    const text = JSON.stringify({ proxyOutage: edit(this.#outage.saved(true)) });
    this.#outage = this.#start(SAVED_FORWARDING.parse(JSON.parse(text)).proxyOutage);
  }

  /** Lets time pass. Returns the IP families whose rules were outdated at any moment. */
  async run(seconds: number): Promise<readonly Family[]> {
    const stale = new Set<Family>();
    for (let ms = 0; ms < seconds * 1_000; ms += LOOK_EVERY_MS) {
      this.#nowMs += LOOK_EVERY_MS;
      await this.#outage.check({ endpoints: this.#endpoints, isStillUsed: true, isUrgent: false });
      for (const family of BOTH_FAMILIES) if (this.#outage.hasStaleRules(family)) stale.add(family);
    }
    return [...stale].sort();
  }

  #start(saved: Saved): ProxyOutage {
    const now = () => instant(this.#nowMs);
    const kubeProxy = new ProxyWatch({ now, queryRules: async () => 'written' });
    kubeProxy.hasProxy = true;
    return new ProxyOutage(
      { now, queryHealth: async () => this.health, hasOtherProxy: () => false },
      kubeProxy,
      saved,
    );
  }
}

async function atRest(): Promise<Host> {
  const host = new Host();
  await host.run(10);
  return host;
}

for (const family of BOTH_FAMILIES)
  test(`an unhealthy kube-proxy has outdated rules only in ${family} if pods change there, until it is healthy`, async () => {
    const host = await atRest();
    host.health = 'unhealthy';
    host.replacePods([family]);
    assert.deepEqual(await host.run(SETTLED_S), [family]);
    host.restartLbd();
    assert.deepEqual(await host.run(2), [family]);
    host.health = 'healthy';
    assert.deepEqual(await host.run(SETTLED_S), []);
  });

describe('after a restart of lbd, the rules of a kube-proxy that has exited', () => {
  const NEW_PORT = { ports: [{ port: 8_000 }] };
  const cases = [
    ['are current if nothing has changed', () => {}, []],
    ['are outdated if a port has changed', (host: Host) => host.change(NEW_PORT), BOTH_FAMILIES],
    ['are outdated if a pod has changed', (host: Host) => host.replacePods(['v6']), ['v6']],
  ] as const;
  for (const [what, change, stale] of cases)
    test(what, async () => {
      const host = await atRest();
      host.health = 'absent';
      await host.run(SETTLED_S);
      host.restartLbd();
      // A process that exits before it has listed the endpoints passes the digests on.
      host.restartLbd();
      change(host);
      assert.deepEqual(await host.run(10), stale);
    });

  test('are outdated if the saved state has no digest', async () => {
    const host = await atRest();
    host.health = 'absent';
    await host.run(SETTLED_S);
    host.restartLbd((saved) => saved && { ...saved, v4: undefined, v6: undefined });
    assert.deepEqual(await host.run(10), BOTH_FAMILIES);
  });
});
