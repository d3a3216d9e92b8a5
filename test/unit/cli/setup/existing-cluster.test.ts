import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { refuseSecondCluster } from '../../../../src/cli/setup/existing-cluster.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { startApiServer } from '../../../support/apiserver/server.ts';
import { fakeDaemon, temporaryDirectory } from '../support/fake-daemon.ts';
import { statusDocument } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';

const POOL = '[[pool]]\nname = "a"\naddresses = ["192.0.2.10"]\n';
const GOSSIP = '[gossip]\nseeds = ["192.0.2.2"]\n';
const HOUR_MS = 3_600_000;
const REMEDY = /"lbctl invite" on edge-1, then "lbctl setup --join edge-1" here/;

type Situation = {
  /** `isRenewed`: once, after setup has begun to watch it. */
  readonly lease?: { readonly holder: string; readonly agoMs: number; readonly isRenewed?: true };
  readonly toml?: string;
  readonly hasKey?: true;
  readonly hasKubeconfig?: true;
  readonly isRunning?: true;
  readonly mayRead?: false;
};

/** Runs the check on the host edge-2. Resolves with its warnings. */
async function check(context: TestContext, situation: Situation): Promise<string> {
  const { lease, toml = '', hasKey, hasKubeconfig, isRunning, mayRead = true } = situation;
  const api = await startApiServer();
  context.after(() => api.close());
  const directory = temporaryDirectory(context);
  const kubeconfig = join(directory, 'kubeconfig');
  if (!mayRead) await api.createUser('guest', { groups: [] });
  writeFileSync(kubeconfig, api.kubeconfigFor(mayRead ? 'admin' : 'guest'), { mode: 0o600 });
  const renew = (agoMs: number): void => {
    const renewTime = new Date(Date.now() - agoMs).toISOString().replace('Z', '000Z');
    const metadata = { namespace: 'kube-system', name: 'lbd-allocator' };
    const spec = { holderIdentity: lease?.holder, leaseDurationSeconds: 15, renewTime };
    api.load([{ apiVersion: 'coordination.k8s.io/v1', kind: 'Lease', metadata, spec }], { checked: false });
  };
  if (lease !== undefined) renew(lease.agoMs);
  const socket = isRunning ? await fakeDaemon(context, statusDocument()) : join(directory, 'lbd.sock');
  const own = `[kubernetes]\nkubeconfig = "${kubeconfig}"\n[control]\nsocket = "${socket}"\n[state]\ndirectory = "${directory}"\n`;
  const parsed = parseConfig(`${own}${toml}`, 'lbd.toml', { hostName: 'edge-2' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const io = testIo();
  const out = (): void => lease?.isRenewed && renew(lease.agoMs - 4_000);
  const adminKubeconfig = hasKubeconfig ? undefined : kubeconfig;
  const plan = { config: parsed.value.config, adminKubeconfig, createsKey: !hasKey };
  await refuseSecondCluster(plan, { ...io, out }, { watchMs: 100, everyMs: 10 });
  return io.stderr();
}

const LIVE = { holder: 'edge-1', agoMs: 0 };

const STOPS: Readonly<Record<string, Situation>> = {
  'on a new host': { lease: LIVE },
  'when the clock of the holder is wrong': { lease: { ...LIVE, agoMs: HOUR_MS, isRenewed: true } },
  'on a host that only has a kubeconfig': { lease: LIVE, hasKubeconfig: true },
  'on a host that only has pools': { lease: LIVE, toml: POOL },
  'on a host that has lost its key': { lease: LIVE, toml: `${POOL}${GOSSIP}`, hasKubeconfig: true },
};
for (const [when, situation] of Object.entries(STOPS)) {
  test(`setup stops and points to --join ${when}`, async (t) => {
    await assert.rejects(check(t, situation), { code: 'setup.cluster-exists', message: REMEDY });
  });
}

test('setup stops on a clone with the name of the holder', async (t) => {
  const lease = { holder: 'edge-2', agoMs: 0, isRenewed: true } as const;
  await assert.rejects(check(t, { lease }), /another host named edge-2 holds the Lease/);
});

test('a holder that is no host name stays out of the command to paste', async (t) => {
  const lease = { holder: 'edge-1; reboot', agoMs: 0 };
  await assert.rejects(check(t, { lease }), { message: /"lbctl setup --join HOST"/ });
});

const CONTINUES: Readonly<Record<string, Situation>> = {
  'in a cluster that never had lbd': {},
  'when lbd has released the Lease': { lease: { holder: '', agoMs: 0 } },
  'when the holder is long gone': { lease: { ...LIVE, agoMs: HOUR_MS } },
  'on the holder itself': { lease: { holder: 'edge-2', agoMs: 0, isRenewed: true }, isRunning: true },
  'on the holder when its lbd has just crashed': { lease: { holder: 'edge-2', agoMs: 0 } },
  'on a host with [gossip] and a key': { lease: LIVE, toml: `${POOL}${GOSSIP}`, hasKey: true },
};
for (const [when, situation] of Object.entries(CONTINUES)) {
  test(`setup continues without a warning ${when}`, async (t) => {
    assert.equal(await check(t, situation), '');
  });
}

test('setup only warns on a host with a copied key, or one that works without gossip', async (t) => {
  assert.match(await check(t, { lease: LIVE, hasKey: true }), REMEDY);
  assert.match(await check(t, { lease: LIVE, toml: POOL, hasKubeconfig: true }), REMEDY);
});

test('setup warns when it cannot read the Lease', async (t) => {
  assert.match(
    await check(t, { lease: LIVE, mayRead: false }),
    /^warning: cannot check whether lbd already runs/,
  );
});
