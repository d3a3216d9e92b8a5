/** `lbctl uninstall` against an API server. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { type UninstallOptions, uninstall } from '../../src/cli/commands/uninstall.ts';
import { lbctl } from '../../src/cli/lbctl.ts';
import { Provenance } from '../../src/daemon/controllers/allocation/provenance.ts';
import { FormerAddresses } from '../../src/ipam/former-addresses.ts';
import { serviceItem } from '../../src/kube/objects.ts';
import { parseIp } from '../../src/lib/ip.ts';
import { arrayOf, at, type JsonObject } from '../support/apiserver/json.ts';
import { testIo } from '../unit/cli/support/test-io.ts';
import { contract, created, ok, service, servicesPath } from './target.ts';

const RBAC = '/apis/rbac.authorization.k8s.io/v1';
const ACCOUNT = '/api/v1/namespaces/kube-system/serviceaccounts/lbd';
const QUICK = { watchMs: 200, everyMs: 20 };
const microTime = (ms: number) => new Date(ms).toISOString().replace('Z', '000Z');
const condition = (type: string) => ({
  type,
  status: 'True',
  reason: 'Any',
  message: '',
  lastTransitionTime: '2026-01-01T00:00:00Z',
});

contract('uninstall', (context) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-uninstall-'));
  const adminKubeconfig = join(directory, 'admin');
  after(() => rmSync(directory, { recursive: true }));

  /** What `lbctl kubeconfig` and a stopped lbd leave, with the Lease in a namespace of its own. */
  async function install(holder = '') {
    const { admin, target, namespace } = context();
    const ns = await namespace();
    writeFileSync(adminKubeconfig, target.kubeconfigFor('admin'));
    const options = [
      '--admin-kubeconfig',
      adminKubeconfig,
      '--lease-namespace',
      ns,
      '--egress',
      '--no-verify',
      '-o',
      '-',
    ];
    const io = testIo();
    assert.equal(await lbctl(['kubeconfig', ...options], io), 0, io.stderr());
    const leases = `/apis/coordination.k8s.io/v1/namespaces/${ns}/leases`;
    const spec = { holderIdentity: holder, leaseDurationSeconds: 15, renewTime: microTime(0) };
    created(await admin.post(leases, { metadata: { name: 'lbd-allocator' }, spec }));
    created(await admin.post(`/api/v1/namespaces/${ns}/configmaps`, { metadata: { name: 'lbd-status' } }));
    await serve(ns, 'web', 'lbd', '192.0.2.10', [
      'lbd.io/Allocated',
      'lbd.io/Announced',
      'example.com/Other',
    ]);
    return { ns, lease: `${leases}/lbd-allocator` };
  }

  async function serve(ns: string, name: string, manager: string, ip: string, types: readonly string[]) {
    const { admin } = context();
    created(await admin.post(servicesPath(ns), service(name)));
    const status = { loadBalancer: { ingress: [{ ip }] }, conditions: types.map(condition) };
    ok(await admin.patch(servicesPath(ns, name, `/status?fieldManager=${manager}`), { status }));
  }

  async function statusOf(ns: string, name: string): Promise<readonly unknown[]> {
    const status = at(ok(await context().admin.get(servicesPath(ns, name))), 'status');
    const ips = arrayOf(at(status, 'loadBalancer', 'ingress')).map((entry) => at(entry, 'ip'));
    return [...ips, ...arrayOf(at(status, 'conditions')).map((entry) => at(entry, 'type'))];
  }

  async function run(
    options: Partial<UninstallOptions> = {},
    pace = QUICK,
    io = testIo(),
  ): Promise<readonly string[]> {
    await uninstall({ adminKubeconfig, keepVips: false, dryRun: false, ...options }, io, pace);
    return io.stdout().trimEnd().split('\n').slice(1);
  }

  it('removes nothing once its caller objects', async () => {
    await install();
    await assert.rejects(
      run({ beforeRemoval: () => Promise.reject(new Error('reinstalled')) }),
      /reinstalled/,
    );
    ok(await context().admin.get(ACCOUNT));
    await run();
  });

  it('removes what lbd created and nothing else, as its dry run says', async () => {
    const { admin, namespace } = context();
    const { ns, lease } = await install();
    await serve(ns, 'others', 'controller', '192.0.2.11', []);
    await serve(ns, 'taken-over', 'controller', '192.0.2.12', ['lbd.io/Allocated']);
    const tenantNs = await namespace();
    const tenant = `${RBAC}/namespaces/${tenantNs}`;
    const tenantLeases = `/apis/coordination.k8s.io/v1/namespaces/${tenantNs}/leases`;
    created(
      await admin.post(tenantLeases, {
        metadata: { name: 'lbd-allocator' },
        spec: { holderIdentity: 'tenant' },
      }),
    );
    created(
      await admin.post(`/api/v1/namespaces/${tenantNs}/configmaps`, { metadata: { name: 'lbd-status' } }),
    );
    const roleRef = { apiGroup: 'rbac.authorization.k8s.io', kind: 'Role', name: 'lbd' };
    created(await admin.post(`${tenant}/roles`, { metadata: { name: 'lbd' }, rules: [] }));
    const subjects = [{ kind: 'ServiceAccount', name: 'lbd', namespace: 'default' }];
    created(await admin.post(`${tenant}/rolebindings`, { metadata: { name: 'lbd' }, roleRef, subjects }));
    const events = `/apis/events.k8s.io/v1/namespaces/${ns}/events`;
    const event = (name: string, reportingController: string): JsonObject => ({
      metadata: { name },
      eventTime: microTime(Date.now()),
      reportingController,
      reportingInstance: 'n1',
      action: 'Announce',
      reason: 'Any',
      type: 'Normal',
      regarding: { kind: 'Service', namespace: ns, name: 'web' },
    });
    created(await admin.post(events, event('other', 'example.com/other')));
    // More than one page.
    for (let index = 0; index < 260; index++)
      created(await admin.post(events, event(`own-${index}`, 'lbd.io/lbd')));

    const kept = `keeping 192.0.2.12 in the status of Service ${ns}/taken-over: controller wrote it, not lbd`;
    const io = testIo();
    assert.equal(await lbctl(['uninstall', '--dry-run', '--admin-kubeconfig', adminKubeconfig], io), 0);
    const expected = [
      'ServiceAccount kube-system/lbd',
      `Lease ${ns}/lbd-allocator`,
      `ConfigMap ${ns}/lbd-status`,
      'ClusterRole lbd',
      'ClusterRole lbd-egress',
      'Role kube-system/lbd',
      `Role ${ns}/lbd`,
      'ClusterRoleBinding lbd',
      'ClusterRoleBinding lbd-egress',
      'RoleBinding kube-system/lbd',
      `RoleBinding ${ns}/lbd`,
      `from the status of Service ${ns}/taken-over: lbd.io/Allocated`,
      `from the status of Service ${ns}/web: 192.0.2.10, lbd.io/Allocated, lbd.io/Announced`,
      '260 Events',
    ];
    assert.deepEqual(io.stdout().split('\n').slice(1, -2), [
      kept,
      ...expected.map((what) => `would remove ${what}`),
    ]);
    assert.deepEqual((await run()).slice(0, -1), [kept, ...expected.map((what) => `removed ${what}`)]);

    for (const path of [ACCOUNT, lease, `${RBAC}/clusterroles/lbd`, `${RBAC}/namespaces/${ns}/roles/lbd`])
      assert.equal((await admin.get(path)).code, 404, path);
    for (const kind of ['roles', 'rolebindings']) ok(await admin.get(`${tenant}/${kind}/lbd`));
    ok(await admin.get(`${tenantLeases}/lbd-allocator`));
    // A real API server may add Events about the ClusterIPs and NodePorts of the new Services.
    const reporters = arrayOf(at(ok(await admin.get(events)), 'items'))
      .map((each) => at(each, 'reportingController'))
      .filter((reporter) => !/^(ip|port)allocator-repair-controller$/.test(String(reporter)));
    assert.deepEqual(reporters, ['example.com/other']);
    assert.deepEqual(await statusOf(ns, 'web'), ['example.com/Other']);
    assert.deepEqual(await statusOf(ns, 'others'), ['192.0.2.11']);
    assert.deepEqual(await statusOf(ns, 'taken-over'), ['192.0.2.12']);
    assert.deepEqual(await run(), ['nothing of lbd is left in this cluster']);
  });

  it('--keep-vips removes only the conditions', async () => {
    const { ns } = await install();
    await run({ keepVips: true });
    assert.deepEqual(await statusOf(ns, 'web'), ['192.0.2.10', 'example.com/Other']);
  });

  for (const reason of ['TakenOver', 'Allocated'])
    it(`--keep-vips lets a new install recognise an adopted VIP with the reason ${reason}, and no other`, async () => {
      const { admin } = context();
      const { ns } = await install();
      const write = async (manager: string, status: JsonObject) =>
        ok(await admin.patch(servicesPath(ns, 'old', `/status?fieldManager=${manager}`), { status }));
      const isForeign = async () => {
        const old = serviceItem(ok(await admin.get(servicesPath(ns, 'old'))))?.value;
        assert.ok(old);
        return new Provenance(
          () => new FormerAddresses([]),
          () => false,
        ).isForeign(old, parseIp(old.ingress[0]?.ip ?? ''));
      };
      await serve(ns, 'old', 'controller', '192.0.2.12', []);
      // A tenant chooses the sharing key.
      const message = 'The Service has 192.0.2.12 [ports TCP/80; sharing key 192.0.2.1]';
      await write('lbd', {
        conditions: [{ ...condition('lbd.io/Allocated'), reason, message }, condition('lbd.io/Announced')],
      });
      await run({ keepVips: true });
      assert.equal((await run({ keepVips: true })).at(-1), 'nothing else of lbd is left in this cluster');
      assert.deepEqual(await statusOf(ns, 'old'), ['192.0.2.12', 'lbd.io/Allocated']);
      assert.equal(await isForeign(), false);

      await write('controller', { loadBalancer: { ingress: [{ ip: '192.0.2.1' }] } });
      assert.equal(await isForeign(), true);
      await run();
      assert.deepEqual(await statusOf(ns, 'old'), ['192.0.2.1']);
    });

  it('changes nothing while a host renews the Lease, and continues when its holder has died', async () => {
    const { admin } = context();
    const { ns, lease } = await install('n2');
    /** Calls `act` when the command has read the cluster and begins to watch the Lease. */
    const whileWatching = (act: () => Promise<unknown>) => {
      const io = testIo();
      return { ...io, out: (text: string) => (text.startsWith('checking') ? void act() : io.out(text)) };
    };
    const renew = () => admin.patch(lease, { spec: { renewTime: microTime(1_000) } });
    await assert.rejects(
      run({}, { ...QUICK, watchMs: 60_000 }, whileWatching(renew)),
      /nothing was changed: lbd still runs on n2/,
    );
    ok(await admin.get(ACCOUNT));
    assert.equal((await statusOf(ns, 'web')).length, 4);

    const relabel = () =>
      admin.patch(servicesPath(ns, 'web'), { metadata: { labels: { changed: 'meanwhile' } } });
    await run({}, QUICK, whileWatching(relabel));
    assert.deepEqual(await statusOf(ns, 'web'), ['example.com/Other']);
  });

  it('without permissions it names a missing one and changes nothing', async () => {
    const { admin, target } = context();
    await install();
    await target.createUser('tenant');
    writeFileSync(adminKubeconfig, target.kubeconfigFor('tenant'));
    await assert.rejects(run(), /list rolebindings/);
    ok(await admin.get(ACCOUNT));
  });
});
