import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { scratchDirectory } from '../artifacts/support/built.ts';
import { helmSteps, installSteps, manualCommands } from '../support/quick-start.ts';
import { ROOT } from '../unit/docs/pages.ts';
import { Administrator } from './support/administrator.ts';
import { joined, pidsOf } from './support/lbd.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP_HELM } from './support/requirements.ts';

const JOB = '-l app.kubernetes.io/component=uninstall';
const ENFORCE = 'pod-security.kubernetes.io/enforce';

test("lbd is installed as the quick start says, and no reinstall changes a Service's VIP", {
  skip: SKIP_HELM,
}, async (context) => {
  const [build = '', copyImage = '', ...install] = helmSteps();
  const { service } = installSteps();
  execFileSync('sh', ['-c', build], { cwd: ROOT, stdio: 'pipe' });
  const [chart = ''] = globSync(join(ROOT, 'build/chart/*.tgz'));
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'iptables' });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  const admin = await Administrator.of(cluster);
  const helmInstall = () => admin.run(`helm install lbd ${chart} -n ${admin.namespace} -f values.yaml`);
  const vips = async () =>
    (await cluster.kubectl('get service a b web -o "jsonpath={..ingress[*].ip}"')).split(' ');
  let before: readonly string[] = [];

  /** Kills Helm as soon as `kubectl CONDITION` succeeds. */
  async function interruptUninstall(condition: string): Promise<void> {
    const { namespace } = admin;
    await admin.run(
      `helm uninstall lbd -n ${namespace} & until kubectl -n ${namespace} ${condition}; do sleep 1; done; kill -KILL $!`,
    );
  }

  async function assertServed(): Promise<void> {
    await admin.rolledOut();
    await joined(cluster);
    await cluster.kubectl('wait --for=condition=lbd.io/Allocated service a b web --timeout=10m');
    assert.deepEqual(await vips(), before);
    await until('an answer', () => admin.run(`curl -sf -m 2 http://${before.at(-1)}/`));
  }

  await context.test("the quick start's Helm path ends with the page of nginx", async (step) => {
    const scratch = scratchDirectory();
    step.after(() => scratch.remove());
    // The nodes have no SSH server, so this records each command and its input for the node.
    const ssh = `ssh() { echo "\${*:2}" >${scratch.path}/$1.sh; cat >${scratch.path}/$1; }`;
    execFileSync('bash', ['-eo', 'pipefail', '-c', `${ssh}\n${copyImage}`], { cwd: ROOT });
    for (const node of cluster.nodes) {
      const input = join(scratch.path, `root@${node.ip}`);
      await node.upload(input, '/root');
      await node.type(`<root@${node.ip} ${readFileSync(`${input}.sh`, 'utf8')}`);
    }
    const { stdout } = await admin.run([...install, ...service].join('\n'), { cwd: ROOT });
    assert.match(stdout, /Welcome to nginx/);
  });

  await context.test('an uninstall leaves each VIP in the status, and a reinstall serves it', async () => {
    // After this, neither the order of names nor that of creation matches the order of VIPs.
    for (const name of ['gap', 'b', 'a']) {
      await cluster.kubectl(`create service loadbalancer ${name} --tcp=80:80`);
      await cluster.kubectl(`wait --for=condition=lbd.io/Allocated service ${name} --timeout=10m`);
    }
    await cluster.kubectl('delete service gap');
    before = await vips();
    assert.equal(new Set(before).size, 3);
    await admin.run('helm uninstall lbd -n kube-system');
    assert.deepEqual(await pidsOf(cluster.nodes), [0, 0, 0]);
    assert.deepEqual(await vips(), before);
    await cluster.kubectl('create service loadbalancer meanwhile --tcp=80:80');
    await admin.writeValues({ image: undefined });
    await helmInstall();
    await assertServed();
    await admin.run('helm uninstall lbd -n kube-system');
  });

  await context.test('an abandoned uninstall Job leaves the next install alone', async () => {
    admin.namespace = 'balancer';
    await cluster.kubectl('create namespace balancer');
    await cluster.kubectl(`label namespace balancer ${ENFORCE}=baseline`);
    await helmInstall();
    await interruptUninstall(`get job ${JOB} -o name | grep .`);
    const job = (await admin.kubectl(`get job ${JOB} -o name`)).trim();
    // Otherwise the Job controller's backoff would decide when the pod starts.
    const suspend = (isSuspended: boolean) =>
      admin.kubectl(`patch ${job} -p '{"spec": {"suspend": ${isSuspended}}}'`);
    await suspend(true);
    await admin.run('helm uninstall lbd -n balancer --no-hooks');
    await cluster.kubectl(`label namespace balancer ${ENFORCE}-`);
    await helmInstall();
    await assertServed();
    const pids = await pidsOf(cluster.nodes);
    await suspend(false);
    await admin.kubectl(`wait --for=condition=Complete ${job} --timeout=10m`);
    assert.match(await admin.kubectl(`logs ${job}`), /^nothing was changed: .* a later installation/);
    await assertServed();
    assert.deepEqual(await pidsOf(cluster.nodes), pids);
  });

  await context.test("the manual's commands hand the kept objects to another namespace", async () => {
    await admin.run('helm uninstall lbd -n balancer --no-hooks');
    admin.namespace = 'kube-system';
    await assert.rejects(helmInstall(), /ownership/);
    await admin.run(manualCommands('helm.md', 'After a failed install').flat().join('\n'));
    assert.equal(await admin.kubectl(`get job,serviceaccount,clusterrolebinding -A ${JOB}`), '');
    await helmInstall();
    await assertServed();
  });

  await context.test('an install right after an interrupted uninstall brings all VIPs back', async () => {
    await interruptUninstall(`logs ${JOB} | grep ^waiting`);
    await until('a host without lbd', async () => (await pidsOf(cluster.nodes)).includes(0));
    await admin.run('helm uninstall lbd -n kube-system --no-hooks');
    await helmInstall();
    await assertServed();
  });
});
