import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import type { Invocation } from '../../../../src/cli/source.ts';
import { showStatus } from '../../../../src/cli/workstation/commands.ts';
import type { ClusterState } from '../../../../src/daemon/status/cluster/types.ts';
import { startApiServer } from '../../../support/apiserver/server.ts';
import type { KubeconfigOptions } from '../../../support/apiserver/types.ts';
import { EMPTY_STATE, statusConfigMap } from '../../../support/published-status.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { ip } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';

const WORKSTATION: Invocation = {
  isPlugin: false,
  defaultSocket: '/nonexistent/lbd.sock',
  isLbdInstalled: () => false,
};
const HOST: Invocation = { ...WORKSTATION, isLbdInstalled: () => true };

const STATE: ClusterState = {
  ...EMPTY_STATE,
  pools: [
    { name: 'lan', addresses: ['192.0.2.8/29'], families: [{ family: 'v4', size: '8', used: 2, free: '6' }] },
  ],
  bgpSessions: [{ host: 'node2', peer: 'tor', state: 'established', routes: 1 }],
  pending: [{ service: 'shop/new', state: 'pending', reason: 'waiting for a DHCP lease' }],
  vips: [
    {
      ip: ip('192.0.2.9'),
      services: ['shop/web'],
      mode: 'layer2',
      state: 'announced',
      owner: 'node2',
      standby: 'node1',
    },
    { ip: ip('192.0.2.8'), services: ['default/web'], mode: 'routed', state: 'announced' },
  ],
};

function service(namespace: string, vip: string, spec = {}) {
  const conditions = [
    { type: 'lbd.io/Announced', status: 'True', reason: 'Announced', message: `${vip} on node2` },
  ];
  return {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { namespace, name: 'web' },
    spec: { type: 'LoadBalancer', ipFamilies: ['IPv4'], ports: [{ port: 80, protocol: 'TCP' }], ...spec },
    status: { loadBalancer: { ingress: [{ ip: vip }] }, conditions },
  };
}

async function workstation(context: TestContext, kubeconfigOptions: KubeconfigOptions = {}) {
  const api = await startApiServer();
  context.after(() => api.close());
  const directory = temporaryDirectory(context);
  const write = (name: string, text: string): string => {
    writeFileSync(join(directory, name), text);
    return join(directory, name);
  };
  const env = { KUBECONFIG: write('config', api.kubeconfigFor('admin', kubeconfigOptions)) };
  const store = (...objects: Parameters<typeof api.load>[0]) => api.load(objects, { checked: false });
  store(statusConfigMap(STATE), service('shop', '192.0.2.9'), service('default', '192.0.2.8'));
  const run = async (line: string, invocation = WORKSTATION) => {
    const io = testIo({ env });
    const code = await lbctl(line.split(' '), io, invocation);
    return { code, out: io.stdout(), err: io.stderr() };
  };
  return { api, env, write, store, run };
}

test('each command shows its part of the cluster, whose view it is, and how old', async (context) => {
  const { run, store } = await workstation(context, { form: 'exec' });
  store(statusConfigMap(STATE, { ageMs: 70_000 }));
  for (const [line, pattern, field] of [
    [
      'status',
      /: ok, 2 VIPs: 2 announced; 1 Service without a VIP\n.*\n- +shop\/new +pending .*DHCP/s,
      'pools',
    ],
    ['members', /^node2 +alive +ok/m, 'hosts'],
    [
      'addresses',
      /^192.0.2.8 +default\/web +announced +\(routed\).*\n192.0.2.9 +shop\/web +announced +node2 +node1/m,
      'vips',
    ],
    ['pools', /^lan +v4 +2 +6 +192.0.2.8\/29/m, 'pools'],
    ['pools lan', /^192.0.2.9 +shop\/web/m, 'vips'],
    ['bgp', /^tor +node2 +established +1/m, 'bgpSessions'],
    [
      'explain svc/web -n shop',
      /Announced +True.*192.0.2.9, in pool "lan".*owner +node2\n +standby +node1/s,
      'services',
    ],
    ['explain 192.0.2.8', /default\/web\n.*routed VIP/, 'vips'],
  ] as const) {
    const { code, out, err } = await run(line);
    assert.deepEqual([code, err], [0, ''], line);
    assert.match(out, /^ +view +of node1, the allocator, written 1m\d+s ago$/m, line);
    assert.match(out, pattern);
    const json = JSON.parse((await run(`${line} -o json`)).out);
    assert.deepEqual(
      [json.view.allocator, json.view.isStale, json[field].length > 0],
      ['node1', false, true],
      line,
    );
  }
});

test("the context's namespace applies unless -n or -A overrides it", async (context) => {
  const { run } = await workstation(context, { namespace: 'shop' });
  const servicesOf = async (line: string) =>
    JSON.parse((await run(`${line} --json`)).out).vips.flatMap(
      ({ services }: { services: string[] }) => services,
    );
  assert.deepEqual(await servicesOf('status'), ['shop/web']);
  assert.deepEqual(await servicesOf('explain web'), ['shop/web']);
  assert.deepEqual(await servicesOf('-n default addresses'), ['default/web']);
  assert.deepEqual(await servicesOf('addresses -A'), ['default/web', 'shop/web']);
  assert.match((await run('status')).out, /namespace +shop/);
});

test('a stale status fails every command, and is not called ok', async (context) => {
  const { run, store } = await workstation(context);
  store(statusConfigMap(STATE, { ageMs: 600_000 }));
  assert.match((await run('status')).out, /^context \S+: stale\n/);
  for (const line of ['status', 'members', 'addresses', 'pools', 'bgp', 'explain web']) {
    const [text, json] = [await run(line), await run(`${line} --json`)];
    assert.match(text.out, /^ERROR +lbd-status is stale/m);
    assert.deepEqual([text.code, json.code, JSON.parse(json.out).view.isStale], [1, 1, true]);
  }
});

test('a truncated status, a host without a report and a time in the future are not called ok', async (context) => {
  const { run, store } = await workstation(context);
  const silent = { name: 'node3', state: 'alive', health: 'unknown', problems: [] } as const;
  for (const [configMap, pattern] of [
    [statusConfigMap(STATE, { ageMs: -600_000 }), /clock of node1 is ahead/],
    [statusConfigMap({ ...STATE, hosts: [silent] }), /node3: its health is unknown/],
    [statusConfigMap({ ...STATE, omitted: { vips: 7 } }), /truncated: it omits 7 vips/],
  ] as const) {
    store(configMap);
    const { out } = await run('status');
    assert.match(out, /^context \S+: 1 warning\n/);
    assert.match(out, pattern);
  }
  assert.match((await run('explain 192.0.2.10')).out, /state +unknown/);
  assert.deepEqual(JSON.parse((await run('addresses --json')).out).omitted, { vips: 7 });
});

test('a missing or damaged document is one line of error', async (context) => {
  const { run, store } = await workstation(context);
  assert.match((await run('status --lease-namespace lb')).err, /lb\/lbd-status .* does not exist/);
  store(statusConfigMap(STATE, { namespace: 'lb' }));
  assert.equal((await run('status --lease-namespace lb')).code, 0);
  const valid = statusConfigMap(STATE);
  const edited = (fields: object) =>
    JSON.stringify({ ...JSON.parse(valid.data['status.json'] ?? ''), ...fields });
  for (const [json, pattern] of [
    ['{', /is not valid JSON\n$/],
    [edited({ version: 2 }), /has version 2, expected 1/],
    [edited({ staleAt: 'never' }), /has an invalid staleAt\n$/],
    [edited({ hosts: [null] }), /has an invalid hosts.0\n$/],
    [edited({ allocator: 'node1;id' }), /has an invalid allocator\n$/],
  ] as const) {
    store({ ...valid, data: { 'status.json': json } });
    const { code, out, err } = await run('status');
    assert.deepEqual([code, out], [1, '']);
    assert.match(err, pattern);
  }
});

test('a missing permission names the role, and that role is enough', async (context) => {
  const { api, run, write } = await workstation(context);
  await api.createUser('guest');
  const guest = write('guest', api.kubeconfigFor('guest'));
  for (const line of ['status', 'status --watch'])
    assert.match(
      (await run(`--kubeconfig ${guest} ${line}`)).err,
      /create role lbd-status-reader --verb=get --resource=configmaps --resource-name=lbd-status;/,
    );
  const rules = [
    { apiGroups: [''], resources: ['configmaps'], verbs: ['get'], resourceNames: ['lbd-status'] },
  ];
  await api.createUser('reader', { rules });
  const reader = write('reader', api.kubeconfigFor('reader'));
  assert.equal((await run(`status --kubeconfig ${reader}`)).code, 0);
  assert.match(
    (await run(`explain shop/web --kubeconfig ${reader}`)).err,
    /-n shop create rolebinding .*=view/,
  );
});

test('on a host whose lbd is down, lbctl status fails although the cluster is readable', async (context) => {
  const { run, env } = await workstation(context);
  const { code, out, err } = await run('status', HOST);
  assert.deepEqual([code, out], [1, '']);
  assert.match(err, /lbd is not running here/);
  assert.match((await run('-s /nonexistent/lbd.sock status')).err, /lbd is not running here/);
  assert.equal((await run(`status --kubeconfig ${env.KUBECONFIG}`, HOST)).code, 0);
  assert.equal((await run('status', { ...HOST, isPlugin: true })).code, 0);
  assert.equal((await run('-s /nonexistent/lbd.sock status --context prod')).code, 2);
  assert.match((await run('status --context prod')).err, /"prod"/);
});

test('kubectl lbd sends no command to the local lbd, which may be in another cluster', async (context) => {
  const { run } = await workstation(context);
  const requests: string[] = [];
  const defaultSocket = join(temporaryDirectory(context), 'lbd.sock');
  const daemon = createServer(({ url = '' }, response) => {
    requests.push(url);
    response.end();
  }).listen(defaultSocket);
  context.after(() => daemon.close());
  await once(daemon, 'listening');
  const plugin = { ...HOST, isPlugin: true, defaultSocket };
  for (const line of ['drain', 'rebalance', 'reassign web']) assert.equal((await run(line, plugin)).code, 1);
  assert.deepEqual(requests, []);
  await run(`-s ${defaultSocket} rebalance`, plugin);
  assert.deepEqual(requests, ['/v1/rebalance']);
  assert.equal((await run('version', plugin)).code, 0);
});

test('a command that needs a host prints the ssh line', async (context) => {
  const { run } = await workstation(context);
  for (const line of [
    'drain',
    'reload',
    'keys rotate',
    'doctor',
    'support-bundle',
    'check',
    'bgp routes',
    'status --wait-for-switch',
  ]) {
    for (const invocation of [WORKSTATION, { ...HOST, isPlugin: true }]) {
      const { code, err } = await run(line, invocation);
      assert.equal(code, 1);
      assert.ok(err.endsWith(`: ssh -t HOST sudo lbctl ${line}\n`), err);
    }
  }
  assert.match(
    (await run('explain web --context prod --from 192.0.2.1')).err,
    /lbctl explain web --from 192.0.2.1\n$/,
  );
});

test('a command that needs a host prints the ssh line also with an option that selects a cluster', async (context) => {
  const { run } = await workstation(context);
  const commands = ['drain --wait', 'undrain', 'rebalance', 'reassign web', 'forget edge-3', 'reload'];
  for (const line of [...commands, 'config show', 'doctor', 'events', 'support-bundle', 'keys rotate']) {
    for (const words of [`${line} --context prod`, `--kubeconfig=prod.yaml ${line}`]) {
      for (const invocation of [HOST, { ...HOST, isPlugin: true }]) {
        const { code, err } = await run(words, invocation);
        assert.equal(code, 1, err);
        assert.ok(err.endsWith(`: ssh -t HOST sudo lbctl ${line}\n`), err);
      }
    }
  }
});

test("a command that needs a host takes a node's name, and prints the line for that node", async (context) => {
  const { run } = await workstation(context);
  const commands = ['drain', 'undrain', 'rebalance', 'reload', 'config show', 'bgp routes', 'support-bundle'];
  const withSubject = ['doctor', 'doctor web', 'events', 'events web -n shop', 'forget edge-3'];
  for (const [typed, line] of [
    ...[...commands, ...withSubject].map((each) => [`${each} node2`, each] as const),
    ['drain node/node2 --wait', 'drain --wait'],
    ['drain --wait node2', 'drain --wait'],
    ['drain --wait 5m node2 --connections', 'drain --wait 5m --connections'],
    ['--context node2 drain node2', 'drain'],
    ['support-bundle node2 -o node2', 'support-bundle -o node2'],
  ] as const) {
    for (const invocation of [WORKSTATION, { ...HOST, isPlugin: true }]) {
      const { code, err } = await run(typed, invocation);
      assert.equal(code, 1, err);
      assert.ok(err.endsWith(`; run: ssh -t node2 sudo lbctl ${line}\n`), `${typed}: ${err}`);
    }
  }
  for (const line of ['doctor web', 'doctor node2 -n shop', 'forget node2', 'drain --wait 5m'])
    assert.ok((await run(line)).err.endsWith(`: ssh -t HOST sudo lbctl ${line}\n`), line);
  assert.match((await run('doctor node2 --lease-namespace none')).err, /HOST sudo lbctl doctor node2\n$/);
  for (const line of ['drain node1 node2', 'drain node1;id', 'drain -- -oProxyCommand=id'])
    assert.equal((await run(line)).code, 2, line);
});

test("on a host, another node's name is a usage error, and drains nothing", async (context) => {
  const { run } = await workstation(context);
  const { code, err } = await run('drain node2', HOST);
  assert.equal(code, 2);
  assert.match(err, /too many arguments/);
});

test('a command that needs a host shows its help also with an option that selects a cluster', async (context) => {
  const { run } = await workstation(context);
  const { code, out } = await run('drain --context prod --help');
  assert.equal(code, 0);
  assert.match(out, /^Usage: lbctl drain /);
});

test('status --watch prints a status again when it becomes stale', async (context) => {
  const { env, store } = await workstation(context);
  const stop = new AbortController();
  const printed: boolean[] = [];
  const out = (line: string): void => {
    printed.push(JSON.parse(line).view.isStale);
    if (printed.length === 1) store(statusConfigMap(STATE, { ageMs: 600_000 }));
    else stop.abort();
  };
  await showStatus({ json: true, all: false }, 1, { ...testIo({ env }), out }, stop.signal);
  assert.deepEqual(printed, [false, true]);
});

test("check --services -f previews a ConfigMap with the allocator's class", async (context) => {
  const { run, store, write } = await workstation(context);
  const loadBalancerClass = 'example.com/lbd';
  store(
    statusConfigMap({ ...STATE, kubernetes: { loadBalancerClass, compat: [] } }),
    service('shop', '192.0.2.9', { loadBalancerClass }),
  );
  const file = write('lbd.toml', '[[pool]]\nname = "lan"\naddresses = ["192.0.2.8/29"]\n');
  const { code, out, err } = await run(`check --services -f ${file}`);
  assert.deepEqual([code, err], [0, '']);
  assert.match(out, /valid.*1 keeps its VIP.*not checked: their own files/s);
  assert.doesNotMatch(out, /with class example/);
  assert.equal((await run(`check --services -f ${write('bad.toml', '[[pool]]\n')}`)).code, 1);
  const misread = write('misread.toml', '[[pool]]\naddresses = ["192.0.2.8/29"]\nmax_leases = 4\n');
  assert.equal((await run(`check -f ${misread}`)).code, 1);
});
