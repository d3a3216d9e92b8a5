/** lbd's own code creates the allocator's Lease, with the packaged role and with one that may create any Lease. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it, type TestContext } from 'node:test';
import { ApiClient, type ApiRequest } from '../../src/kube/io/api-client.ts';
import { checkAccess } from '../../src/kube/io/credentials/access-check.ts';
import { Credentials } from '../../src/kube/io/credentials/credentials.ts';
import { now } from '../../src/kube/io/get-once.ts';
import { LeaseDriver } from '../../src/kube/io/lease-driver.ts';
import { LEASE_NAME } from '../../src/kube/lease.ts';
import { accessRules } from '../../src/kube/permissions.ts';
import { resourcePath } from '../../src/kube/resource-paths.ts';
import { SILENT_LOGGER as logger } from '../../src/lib/log/logger.ts';
import { at } from '../support/apiserver/json.ts';
import { CREATE_ANY_LEASE, type Rule } from '../support/apiserver/types.ts';
import { waitFor } from '../support/wait.ts';
import { temporaryDirectory } from '../unit/cli/support/fake-daemon.ts';
import { contract, ok } from './target.ts';

const presentRules = (namespace: string): readonly Rule[] =>
  accessRules({ namespace, leaseNamespace: namespace });

const formerRules = (namespace: string): readonly Rule[] => [
  ...presentRules(namespace).map((rule) =>
    rule.resources.includes('leases') ? { ...rule, verbs: ['get', 'patch'] } : rule,
  ),
  { ...CREATE_ANY_LEASE, namespace },
];

/** A host that has found no Lease. Its request to create one waits for `create()`. */
async function candidate(t: TestContext, kubeconfig: string, namespace: string, identity: string) {
  const isAboutToCreate = Promise.withResolvers<void>();
  const mayCreate = Promise.withResolvers<void>();
  class DelayedClient extends ApiClient {
    override async request(request: ApiRequest): Promise<unknown> {
      if (request.verb === 'create') {
        isAboutToCreate.resolve();
        await mayCreate.promise;
      }
      return super.request(request);
    }
  }
  const credentials = new Credentials({ path: kubeconfig, context: undefined, logger, now });
  const driver = new LeaseDriver({
    client: new DelayedClient(credentials, now),
    namespace,
    identity,
    logger,
    now,
    random: () => 0,
    shouldDefer: () => false,
    isOutvoted: () => false,
    drained: async () => {},
    notify() {},
  });
  t.after(async () => {
    mayCreate.resolve();
    await driver.stop();
    credentials.close();
  });
  driver.start();
  await isAboutToCreate.promise;
  return {
    /** Resolves with the holder that this host then knows. */
    create() {
      mayCreate.resolve();
      return waitFor(() => driver.status().holder, { describe: `a holder on ${identity}` });
    },
  };
}

for (const [role, rulesIn] of [
  ['the present role', presentRules],
  ['the role of 0.3.0', formerRules],
] as const)
  contract(`creating the Lease with ${role}`, (context) => {
    async function prepare(t: TestContext) {
      const { target, admin } = context();
      const namespace = await context().namespace();
      await target.createUser(namespace, { rules: rulesIn(namespace) });
      const kubeconfig = join(temporaryDirectory(t), 'kubeconfig');
      writeFileSync(kubeconfig, target.kubeconfigFor(namespace), { mode: 0o600 });
      const { path } = resourcePath('Lease', { namespace, name: LEASE_NAME });
      const storedHolder = async () => at(ok(await admin.get(path)), 'spec', 'holderIdentity');
      const host = (name: string) => candidate(t, kubeconfig, namespace, name);
      return { namespace, kubeconfig, storedHolder, host };
    }

    it('hosts that create it at the same time agree on one holder', async (t) => {
      const { host, storedHolder } = await prepare(t);
      const hosts = await Promise.all(['a', 'b', 'c', 'd', 'e'].map(host));
      const holders = await Promise.all(hosts.map(({ create }) => create()));
      assert.deepEqual([...new Set(holders)], [await storedHolder()]);
    });

    it('a delayed request does not overwrite the Lease of a faster host', async (t) => {
      const { host, storedHolder } = await prepare(t);
      const [fast, slow] = [await host('fast'), await host('slow')];
      assert.deepEqual(
        [await fast.create(), await slow.create(), await storedHolder()],
        ['fast', 'fast', 'fast'],
      );
    });

    it('lbctl check and doctor miss no permission', async (t) => {
      const { namespace, kubeconfig } = await prepare(t);
      const { api } = await checkAccess({
        config: { kubeconfig, context: undefined, leaseNamespace: namespace },
        stateDirectory: temporaryDirectory(t),
        isOffline: false,
        timeoutMs: 60_000,
      });
      assert.deepEqual(api?.kind === 'answers' ? api.missing : api, []);
    });
  });
