/** `lbctl import` without files, against a server on loopback. test/artifacts/helm-import.test.ts uses the real API server. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { projectsWithPools } from '../../../../src/cli/import/cluster.ts';
import { openUserCredentials } from '../../../../src/cli/import/user-kubeconfig.ts';
import { ApiClient } from '../../../../src/kube/io/api-client.ts';
import { now } from '../../../../src/kube/io/get-once.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { lbctlImport } from './support/command.ts';
import {
  type ApiObject,
  INSTALLATIONS,
  METALLB_OBJECTS,
  metallb,
  node,
  object,
  service,
  speaker,
  workload,
} from './support/objects.ts';

const BASE = [node('node1', '10.0.0.11'), service('web', '10.0.0.201')];
const pluralOf = ({ kind }: ApiObject) => `${kind.toLowerCase()}s`;

/** Serves only the groups of these objects, and one object on each page. Undefined means 404. */
function answer(objects: readonly ApiObject[], { pathname, searchParams }: URL): unknown {
  if (pathname === '/apis') {
    const pairs = objects.map(({ apiVersion }) => apiVersion.split('/'));
    const groups = [...Map.groupBy(pairs, ([group]) => group)];
    return {
      groups: groups.map(([name, list]) => ({ name, versions: list.map(([, version]) => ({ version })) })),
    };
  }
  const [, version, rest] = /^\/apis?\/(v1|[^/]+\/[^/]+)\/?(.*)$/.exec(pathname) ?? [];
  const served = objects.filter(({ apiVersion }) => apiVersion === version);
  if (!rest) return { resources: served.map((each) => ({ name: pluralOf(each), kind: each.kind })) };
  if (rest.includes('/'))
    return served.find(
      (each) => rest === `namespaces/${each.metadata.namespace}/${pluralOf(each)}/${each.metadata.name}`,
    );
  const items = served
    .filter((each) => pluralOf(each) === rest)
    .map(({ apiVersion: _version, kind: _kind, ...item }) => item);
  const end = Number(searchParams.get('continue')) + 1;
  return { items: items.slice(end - 1, end), metadata: end < items.length ? { continue: `${end}` } : {} };
}

async function startCluster(context: TestContext, objects: readonly ApiObject[]) {
  const requests = new Set<string>();
  const forbidden = new Set<string>();
  const server = createServer(({ url = '', headers }, response) => {
    requests.add(url);
    const body = answer([...BASE, ...objects], new URL(url, 'http://127.0.0.1'));
    const isAllowed = headers.authorization === 'Bearer right' && !forbidden.has(url);
    response.writeHead(!isAllowed ? 403 : body ? 200 : 404).end(JSON.stringify((isAllowed && body) || {}));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  context.after(() => server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const HOME = temporaryDirectory(context);
  const write = (name: string, content: object | string): string => {
    const file = join(HOME, name);
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, typeof content === 'string' ? content : JSON.stringify(content));
    return file;
  };
  const config = {
    clusters: [{ name: 'c', cluster: { server: url, 'insecure-skip-tls-verify': true } }],
    users: [{ name: 'u', user: { token: 'right' } }],
    contexts: ['home', 'other'].map((name) => ({ name, context: { cluster: 'c', user: 'u' } })),
  };
  write('.kube/config', { ...config, 'current-context': 'home' });
  const run = (...args: readonly string[]) => lbctlImport(args, { HOME });
  return { url, HOME, config, write, run, requests, forbidden };
}

for (const [name, objects] of Object.entries(INSTALLATIONS)) {
  test(`lbctl import finds ${name} in any namespace, although other CRDs are absent`, async (context) => {
    const tenant = object('v1', 'ConfigMap', 'shop/kubevip', { data: { 'cidr-shop': '10.9.0.0/24' } });
    const { run, HOME, requests } = await startCluster(context, [...objects, tenant]);
    const { code, stdout, stderr } = await run(name);
    assert.equal(code, 0, stderr);
    assert.match(stdout, /^addresses = \["10\.0\.0\.200/m);
    assert.doesNotMatch(stdout, /^\[kubernetes\]|^\[gossip\]|10\.9\./m);
    assert.ok(stderr.includes(`[kubernetes]: set compat = ["${name}"]`), stderr);
    assert.match(stderr, /default\/web: 10\.0\.0\.201 of pool "\w+" will (probably )?be layer 2/);
    assert.doesNotMatch(stderr, /of this kind/);
    assert.doesNotMatch([...requests].join(), /secrets/);
    const credentials = openUserCredentials({}, { env: { HOME } });
    context.after(() => credentials.close());
    assert.deepEqual(await projectsWithPools(new ApiClient(credentials, now)), [name]);
  });
}

test('the preview does not assume that another program serves a VIP from an imported pool', async (context) => {
  const spec = { loadBalancerClass: 'example.com/other' };
  const services = [service('inside', '10.0.0.202', spec), service('outside', '10.9.0.1', spec)];
  const { run } = await startCluster(context, [...METALLB_OBJECTS, ...services]);
  const { stderr } = await run('metallb');
  assert.deepEqual(stderr.match(/\S+ \S+(?= is in an imported pool, but)/g), ['default/inside: 10.0.0.202']);
});

test('lbctl import finds credentials as kubectl does, and says which cluster it reads', async (context) => {
  const { url, HOME, config, write } = await startCluster(context, METALLB_OBJECTS);
  write('users/token', 'right');
  const KUBECONFIG = [
    join(HOME, 'missing'),
    '',
    write('empty', ''),
    write('first', { 'current-context': 'other' }),
    write('users/config', { users: [{ name: 'u', user: { tokenFile: 'token' } }] }),
    write('last', { ...config, 'current-context': 'home', users: [{ name: 'u', user: { token: 'wrong' } }] }),
  ].join(':');
  for (const [args, env, used] of [
    [[], { HOME }, 'home'],
    [[], { USERPROFILE: HOME }, 'home'],
    [['--context', 'other'], { HOME }, 'other'],
    [[], { HOME, KUBECONFIG }, 'other'],
    [['--kubeconfig', join(HOME, '.kube/config')], { KUBECONFIG }, 'home'],
  ] as const) {
    const { code, stderr } = await lbctlImport(['metallb', ...args], env);
    assert.deepEqual([code, stderr.split('\n')[0]], [0, `Reading MetalLB from ${url} (context "${used}").`]);
  }
  for (const [env, message] of [
    [{ HOME: join(HOME, 'users') }, /^lbctl: expected a kubeconfig in \S+\.kube\/config, got none/],
    [{ HOME, KUBECONFIG: join(HOME, 'missing') }, /^lbctl: expected a kubeconfig in KUBECONFIG/],
    [{ KUBECONFIG: write('bare', config) }, /^lbctl: .* has no current-context: set --context/],
    [{ KUBECONFIG: `${write('broken', 'a: [')}:${KUBECONFIG}` }, /^lbctl: \S+ \S+broken is not valid YAML/],
  ] as const)
    assert.match((await lbctlImport(['metallb'], env)).stderr, message);
});

test('lbctl import prints no configuration if any one request is forbidden', async (context) => {
  const { run, requests, forbidden } = await startCluster(context, [...METALLB_OBJECTS, speaker()]);
  assert.equal((await run('metallb')).code, 0);
  for (const url of [...requests]) {
    forbidden.clear();
    forbidden.add(url);
    const { code, stdout, stderr } = await run('metallb');
    assert.deepEqual([code, stdout], [1, ''], url);
    assert.match(stderr, /grant verb .* Nothing is imported/);
  }
});

test('lbctl import refuses a cluster whose peers and advertisements are deleted, and warns if some may be', async (context) => {
  const without = (kinds: RegExp) => METALLB_OBJECTS.filter(({ kind }) => !kinds.test(kind));
  const refused = await (await startCluster(context, without(/Peer|L2/))).run('metallb', '--helm-values');
  assert.deepEqual([refused.code, refused.stdout], [1, '']);
  assert.match(refused.stderr, /MetalLB has pools but announces none/);
  const conditions = [{ type: 'lbd.io/Allocated', status: 'True', reason: 'Allocated', message: 'a' }];
  const adopted = service('api', '192.0.2.1', {}, { conditions });
  const { stdout, stderr } = await (await startCluster(context, [...without(/Peer/), adopted])).run(
    'metallb',
  );
  assert.match(stdout, /^# WARNING: MetalLB: lbd has already run/m);
  assert.match(stderr, /WARNING: default\/api: 192\.0\.2\.1 of pool "routed" will not answer/);
});

test('the preview covers each Service, and says what only a host can show', async (context) => {
  const guest = service('guest', undefined, { type: 'ClusterIP', externalIPs: ['10.0.0.201'] });
  const { run } = await startCluster(context, [
    ...METALLB_OBJECTS,
    service('api', '192.0.2.1'),
    service('new', undefined),
    service('stray', '198.51.100.1'),
    guest,
    { ...guest, metadata: { namespace: 'other', name: 'guest' } },
  ]);
  const { stderr } = await run('metallb', '--helm-values');
  for (const line of [
    /2 keep their VIPs/,
    /default\/api: 192\.0\.2\.1 of pool "routed" will probably be routed$/m,
    /default\/new would get a VIP/,
    /WARNING: default\/stray/,
    /WARNING: other\/guest .* service_ports_only/,
    /not checked: their NICs.*\n.*return paths.*\n.*firewalls.* 7948/,
  ])
    assert.match(stderr, line);
  assert.doesNotMatch(stderr, /default\/guest/);
});

test('lbctl import reads only what the running MetalLB reads', async (context) => {
  const config = 'address-pools: [{name: legacy, protocol: layer2, addresses: [10.0.0.64/29]}]';
  const old = [
    speaker({ args: ['--config=lb'] }),
    object('v1', 'ConfigMap', 'edge/lb', { data: { config } }),
  ];
  assert.match((await (await startCluster(context, old)).run('metallb')).stdout, /legacy/);
  const stray = {
    ...metallb('IPAddressPool', '', { addresses: ['10.9.0.0/24'] }),
    metadata: { name: 'stray', namespace: 'metallb-system' },
  };
  const frr = ['metallb-node1', 'filters'].map((name) =>
    object('frrk8s.metallb.io/v1beta1', 'FRRConfiguration', `edge/${name}`),
  );
  const { stdout, stderr } = await (
    await startCluster(context, [...old, stray, ...frr, ...METALLB_OBJECTS])
  ).run('metallb');
  assert.match(stdout, /routed/);
  assert.doesNotMatch(stdout, /legacy|"stray"/);
  assert.deepEqual(stderr.match(/FRRConfiguration[^:]*/g), ['FRRConfiguration filters']);
});

test("lbctl import finds kube-vip's static pods, and warns about the control plane VIP last", async (context) => {
  const args = ['manager', '--controlplane', '--address', '10.0.0.10'];
  const pod = workload('Pod', 'kube-system/kube-vip-node1', { image: 'kube-vip', args });
  const { run } = await startCluster(context, [...INSTALLATIONS['kube-vip'], pod]);
  assert.match(
    (await run('kube-vip')).stderr,
    /\n\nWARNING: \[firewall\].*\nWARNING: \[kubernetes\].*\nWARNING: Pod kube-vip-node1: .* 10\.0\.0\.10 .*\n$/,
  );
});
