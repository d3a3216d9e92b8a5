/** What `lbctl import` makes of the old load balancer's own pods, and its Helm values. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { load } from 'js-yaml';
import { valueAt } from '../../../../src/cli/import/warnings.ts';
import { EXCLUDE_LABEL } from '../../../../src/kube/objects.ts';
import { importFile } from './support/command.ts';
import { env, INSTALLATIONS, METALLB_OBJECTS, node, object, speaker, workload } from './support/objects.ts';

const at = (yaml: string, path: string) => valueAt(load(yaml), path.split('.'));

test("lbctl import warns about kube-vip's control plane VIP, however it is set", async (context) => {
  const holds = /^# WARNING: DaemonSet vip: it holds the control plane VIP 10\.0\.0\.10 /m;
  for (const [container, expected] of [
    [{ env: env({ cp_enable: 'true', svc_enable: 'true', address: '10.0.0.10' }) }, holds],
    [{ env: env({ cp_enable: '1', vip_address: '10.0.0.10' }) }, holds],
    [{ command: ['/kube-vip', '--controlplane', 'manager', '--vip=10.0.0.10'] }, holds],
    [{ image: 'kube-vip', envFrom: [{ configMapRef: { name: 'a' } }] }, /^# WARNING: .* may hold/m],
    [{ env: [{ name: 'cp_enable', valueFrom: {} }] }, /^# WARNING: .* may hold/m],
    [{ args: ['--controlplane'], env: env({ cp_enable: 'false' }) }, /^(?!.*cp_enable).*# From/s],
  ] as const) {
    const objects = [...INSTALLATIONS['kube-vip'], workload('DaemonSet', 'vip', container)];
    assert.match((await importFile(context, objects, 'kube-vip')).stdout, expected);
  }
});

test('lbctl import names each flag and variable that it drops, without its value', async (context) => {
  const images = {
    metallb: 'metallb/speaker',
    purelb: 'purelb/lbnodeagent',
    openelb: 'kubesphere/openelb-speaker:1',
    'kube-vip': 'kube-vip',
  };
  for (const [project, image] of Object.entries(images)) {
    const container = {
      image,
      args: ['--log-level=info', '-novel', 'hunter2'],
      env: env({ pass: 'hunter2' }),
    };
    const { stderr } = await importFile(context, [workload('DaemonSet', 'old', container)], project);
    assert.match(
      stderr,
      /^WARNING: DaemonSet old: these flags and variables are not imported: pass, --novel\nlbctl: /,
    );
  }
  assert.match(
    (await importFile(context, INSTALLATIONS.cilium, 'cilium')).stderr,
    /^ConfigMap .*needs no such setting: l2-announcements-lease-duration$/m,
  );
});

test("the speakers' flags and nodes become Helm values, or notes beside unchanged TOML", async (context) => {
  const tolerations = [{ key: 'edge', operator: 'Exists' }];
  const pod = { nodeSelector: { 'kubernetes.io/os': 'linux', origin: 'a' }, tolerations };
  const tainted = (key: string) => [
    ...METALLB_OBJECTS,
    speaker({ args: ['--lb-class', 'example.com/lb', '--ignore-exclude-lb'] }, pod),
    node('node1', '10.0.0.11', { taints: [{ key, effect: 'NoSchedule' }] }),
    object('v1', 'Node', 'node2', {}, { labels: { [EXCLUDE_LABEL]: '' } }),
  ];
  const valuesWith = async (taint: string) =>
    (await importFile(context, tainted(taint), 'metallb', '--helm-values')).stdout;
  const values = await valuesWith('gpu');
  assert.deepEqual(
    ['config.kubernetes', 'config.gossip', 'nodeSelector', 'tolerations'].map((path) => at(values, path)),
    [
      { compat: ['metallb'], load_balancer_class: 'example.com/lb' },
      { port: 7_948, exclude_labelled_nodes: false },
      { origin: 'a' },
      tolerations,
    ],
  );
  for (const taint of ['edge', 'node.kubernetes.io/unschedulable'])
    assert.equal(at(await valuesWith(taint), 'tolerations'), undefined);
  const { stdout, stderr } = await importFile(context, tainted('gpu'), 'metallb');
  const tablesIn = (toml: string) => toml.slice(toml.indexOf('# From'));
  assert.equal(tablesIn(stdout), tablesIn((await importFile(context, METALLB_OBJECTS, 'metallb')).stdout));
  assert.match(
    stderr,
    /nodeSelector and tolerations.*\n.*set load_balancer_class = .*\n.*set exclude_labelled_nodes = false/,
  );
});

test("kube-vip's flags count like its variables", async (context) => {
  const args = ['manager', '--services', '--arp', '--interface', 'eth7', '--lbClassOnly'];
  const objects = [...INSTALLATIONS['kube-vip'], workload('DaemonSet', 'vip', { image: 'kube-vip', args })];
  const { stdout, stderr } = await importFile(context, objects, 'kube-vip', '--helm-values');
  assert.match(
    stdout,
    /load_balancer_class: "kube-vip.io\/kube-vip-class".*port: 7946.*interfaces: \["eth7"\]/s,
  );
  assert.match(stderr, /^WARNING: config\.firewall: .*service_ports_only.*\n$/);
});

test('Helm values avoid the ports that are in use on the nodes', async (context) => {
  const using = (...ports: number[]) => ({ ports: ports.map((containerPort) => ({ containerPort })) });
  for (const [objects, expected] of [
    [[], [7_948, '0.0.0.0:7475']],
    [[speaker(using(9_120))], [7_948, undefined]],
    [
      [speaker(using(7_472)), workload('DaemonSet', 'other', using(7_948, 7_475))],
      [7_949, '0.0.0.0:7476'],
    ],
    [[node('node1', '2001:db8::1')], [7_948, '[::]:7475']],
  ] as const) {
    const { stdout, stderr } = await importFile(
      context,
      [...METALLB_OBJECTS, ...objects],
      'metallb',
      '--helm-values',
    );
    assert.deepEqual([at(stdout, 'config.gossip.port'), /listen: "(.*)"/.exec(stderr)?.[1]], expected);
    assert.equal(at(stdout, 'config.metrics'), undefined);
  }
});

test('Helm values refer to the old Secrets, and never contain a password', async (context) => {
  for (const [project, secret, note] of [
    ['metallb', { namespace: 'edge', name: 'tor' }, /keep it and the namespace "edge"/],
    ['purelb', { namespace: 'edge', name: 'tor', key: 'md5' }, /keep it/],
    ['cilium', { namespace: 'vault', name: 'tor' }, /keep it/],
    [
      'openelb',
      { namespace: 'kube-system', name: 'lbd-bgp-tor-password' },
      /WARNING: .*kubectl -n kube-system create secret generic lbd-bgp-tor-password /,
    ],
  ] as const) {
    const { stdout, stderr } = await importFile(context, INSTALLATIONS[project], project, '--helm-values');
    const [peer] = at(stdout, 'config.bgp.peer') as readonly unknown[];
    assert.deepEqual(valueAt(peer, ['password_secret']), secret);
    assert.match(stderr, note);
    assert.doesNotMatch(stdout + stderr, /hunter2|password_file/);
  }
});

test('text from the cluster stays text in Helm values', async (context) => {
  const odd = '"\nuninstall: true\u2028\u0085\u001b #';
  const container = { env: env({ cp_enable: 'true', svc_enable: 'true', address: odd }) };
  const affinity = { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { [odd]: odd } } };
  const daemonSet = workload('DaemonSet', odd, container, { affinity });
  const { stdout, stderr } = await importFile(
    context,
    [...INSTALLATIONS['kube-vip'], daemonSet],
    'kube-vip',
    '--helm-values',
  );
  assert.deepEqual([at(stdout, 'affinity'), at(stdout, 'uninstall')], [affinity, undefined]);
  assert.doesNotMatch((stdout + stderr).replaceAll('\n', ''), /[\p{Cc}\p{Zl}]/u);
});

test("lbctl import says to render the old project's Helm values", async (context) => {
  for (const document of [
    { speaker: { frr: { enabled: false } } },
    object('helm.toolkit.fluxcd.io/v2', 'HelmRelease', 'metallb'),
    object('helm.cattle.io/v1', 'HelmChart', 'metallb'),
  ]) {
    const { code, stderr } = await importFile(context, [document], 'metallb');
    assert.equal(code, 1);
    assert.match(stderr, /"helm template"/);
  }
});
