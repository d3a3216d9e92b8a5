import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeAccess, describeNodes } from '../../../../src/cli/check/describe-access.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { withHostAddresses } from '../../../../src/daemon/decide/host-pool.ts';
import type { AccessReport, ApiReport } from '../../../../src/kube/io/credentials/access-check.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import { EGRESS_PERMISSIONS, PERMISSIONS } from '../../../../src/kube/permissions.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const DAY_MS = 86_400_000;
const SERVER = 'https://10.0.0.1:6443';
const USABLE = { kind: 'usable', server: SERVER, token: undefined } as const;
const TOKEN = {
  account: 'kube-system/lbd',
  expiresInMs: 29 * DAY_MS,
  renewsInMs: 14 * DAY_MS,
  isLate: false,
  error: undefined,
};
const FIRST = 'note: lbd serves Services of type LoadBalancer that name no class.';
const NAMES = `note: /etc/lbd/kubeconfig names the API server ${SERVER}.`;

function lines(report: AccessReport, text = ''): readonly string[] {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok);
  return describeAccess(parsed.value.config, report).remarks.map(
    (remark) => `${remark.severity}: ${remark.text}`,
  );
}

function answers(fields: Partial<Extract<ApiReport, { kind: 'answers' }>> = {}): ApiReport {
  return { kind: 'answers', version: 'v1.36.0', tookMs: 12.4, asked: 13, missing: [], ...fields };
}

test('describeAccess() names the classes and annotations of other load balancers that count', () => {
  const kubeconfig = { kind: 'unseen' } as const;
  const [classes, annotations] = lines(
    { kubeconfig, api: undefined },
    'kubernetes.compat = ["kube-vip", "metallb"]',
  );
  assert.equal(
    classes,
    'note: lbd serves Services of type LoadBalancer that name no class or of class kube-vip.io/kube-vip-class.',
  );
  assert.equal(annotations, 'note: It also reads the annotations of kube-vip, metallb (compat).');
});

test('describeAccess() describes the kubeconfig and its problems', () => {
  const cases: readonly (readonly [AccessReport['kubeconfig'], readonly string[]])[] = [
    [USABLE, [NAMES]],
    [
      { kind: 'unseen' },
      [
        'unseen: /etc/lbd/kubeconfig, which this user may not read, and with it the API server; run this as root.',
      ],
    ],
    [
      { kind: 'unseen', file: '/etc/lbd/ca.crt' },
      [
        'unseen: /etc/lbd/ca.crt, which this user may not read, and with it the API server; run this as root.',
      ],
    ],
    [
      { kind: 'unusable', problem: 'user "lbd" has no credentials', server: 'https://127.0.0.1:6443' },
      [
        'note: /etc/lbd/kubeconfig names the API server https://127.0.0.1:6443: 127.0.0.1 is this host; if the API server is on another host, write its address into the kubeconfig.',
        'error: user "lbd" has no credentials; "lbctl kubeconfig" makes a new one.',
      ],
    ],
    [
      { kind: 'unusable', problem: 'kubeconfig x is open to every user' },
      ['error: kubeconfig x is open to every user; "lbctl kubeconfig" makes a new one.'],
    ],
    [
      { ...USABLE, token: TOKEN },
      [
        NAMES,
        'note: Its token is that of the ServiceAccount kube-system/lbd, valid for 29d; lbd renews it in 14d.',
      ],
    ],
    [
      { ...USABLE, certificate: { expiresInMs: 3 * DAY_MS, isLate: true } },
      [
        NAMES,
        'warning: The client certificate of the kubeconfig expires in 3d, and lbd cannot renew it: make a kubeconfig with a token, "lbctl kubeconfig".',
      ],
    ],
    [{ ...USABLE, certificate: { expiresInMs: 300 * DAY_MS, isLate: false } }, [NAMES]],
    [
      { ...USABLE, token: { ...TOKEN, renewsInMs: -DAY_MS } },
      [
        NAMES,
        'note: Its token is that of the ServiceAccount kube-system/lbd, valid for 29d; lbd renews it as soon as it runs.',
      ],
    ],
    [
      { ...USABLE, token: { ...TOKEN, expiresInMs: -DAY_MS } },
      [
        NAMES,
        'error: Its token is that of the ServiceAccount kube-system/lbd and expired 1d ago: make a new one with "lbctl kubeconfig".',
      ],
    ],
  ];
  for (const [kubeconfig, expected] of cases) {
    assert.deepEqual(lines({ kubeconfig, api: undefined }), [FIRST, ...expected]);
  }
});

test('describeAccess() says how the API server answers', () => {
  assert.deepEqual(lines({ kubeconfig: USABLE, api: answers() }), [
    FIRST,
    NAMES,
    'note: The API server, Kubernetes v1.36.0, answered in 12 ms.',
    'note: It allows lbd all 13 things that lbd asks of it.',
  ]);
  assert.deepEqual(
    lines({
      kubeconfig: USABLE,
      api: { kind: 'failed', problem: 'cannot get /version: no answer within 5 s' },
    }),
    [FIRST, NAMES, 'error: The API server cannot be used: cannot get /version: no answer within 5 s.'],
  );
});

test('describeAccess() lists each missing permission and what lbd needs it for', () => {
  const of = (verb: string, resource: string) =>
    PERMISSIONS.filter((permission) => permission.verb === verb && permission.resource === resource);
  const missing = [
    ...of('patch', 'services/status'),
    ...of('list', 'endpointslices'),
    ...of('create', 'events'),
    ...of('get', 'leases'),
    ...of('create', 'serviceaccounts/token'),
  ];
  const toml = '[kubernetes]\nlease_namespace = "lb"\nload_balancer_class = "example.com/lbd"\n';
  assert.deepEqual(lines({ kubeconfig: USABLE, api: answers({ version: undefined, missing }) }, toml), [
    'note: lbd serves Services of type LoadBalancer of class example.com/lbd.',
    NAMES,
    'note: The API server answered in 12 ms.',
    'error: The API server does not let lbd patch services/status, which it needs to write the addresses given to a Service into its status.',
    'error: The API server does not let lbd list endpointslices.discovery.k8s.io, which it needs to know which nodes have ready endpoints of a Service.',
    'warning: The API server does not let lbd create events.events.k8s.io, which it needs to show in "kubectl describe service" what lbd did with it and why.',
    'error: The API server does not let lbd get leases.coordination.k8s.io lbd-allocator in namespace lb, which it needs to see which host allocates, and whether it still does.',
    'warning: The API server does not let lbd create serviceaccounts/token lbd in its own namespace, which it needs to renew its own token before that expires.',
    'note: /usr/share/lbd/kubernetes/rbac.yaml grants all of them, and so does "lbctl kubeconfig".',
  ]);
});

test('describeAccess() warns of the permissions of egress, and prints the command that grants them', () => {
  const api = answers({ missing: EGRESS_PERMISSIONS.slice(1) });
  assert.deepEqual(lines({ kubeconfig: USABLE, api }).slice(-2), [
    'warning: The API server does not let lbd watch pods, which it needs to learn at once when a pod gets or loses its IP.',
    'note: To grant the permissions of egress: kubectl apply -f /usr/share/lbd/kubernetes/rbac-egress.yaml',
  ]);
});

test('describeAccess() warns when the cluster has no Node of the name that this host gives', () => {
  const node = nodeItem({ metadata: { name: 'edge.example.com' } })?.value ?? assert.fail();
  const last = (otherNodes: readonly (typeof node)[] | undefined) =>
    lines({ kubeconfig: USABLE, api: answers({ otherNodes }) }).at(-1);
  assert.equal(
    last([node]),
    'warning: The cluster has no Node "edge", so this host serves no Service with externalTrafficPolicy Local; did you mean "edge.example.com"? Set host.node to the name of its Node.',
  );
  for (const none of [undefined, []]) assert.match(last(none) ?? '', /^note: It allows lbd all/);
});

test('describeNodes() names the addresses of Nodes that a pool covers and does not exclude', () => {
  const pool = '[[pool]]\nname = "lan"\naddresses = ["10.0.0.8/29"]\nexclude = ["10.0.0.13"]\n';
  const parsed = parseConfig(pool, 'f', {
    hostName: 'edge',
  });
  assert.ok(parsed.ok);
  const { config } = parsed.value;
  const nodes = [1, 11, 12, 13].flatMap((number) => {
    const addresses = [{ type: 'InternalIP', address: `10.0.0.${number}` }];
    return nodeItem({ metadata: { name: `n${number}` }, status: { addresses } })?.value ?? [];
  });
  const texts = (api: ApiReport | undefined) =>
    describeNodes(config, { kubeconfig: USABLE, api }).remarks.map(
      ({ severity, text }) => `${severity}: ${text}`,
    );
  assert.deepEqual(texts(answers({ nodes })), [
    'warning: The pool "lan" covers 10.0.0.11, an address of the Node n11: no Service gets it.',
    'warning: The pool "lan" covers 10.0.0.12, an address of the Node n12: no Service gets it.',
  ]);
  assert.deepEqual(texts(answers({ nodes: nodes.slice(0, 1) })), []);
  assert.deepEqual(texts(answers()), ['unseen: whether a pool covers addresses of Nodes.']);
  assert.deepEqual(texts(undefined), []);
});

test('describeNodes() says when the address of the host is no longer for Services', () => {
  const parsed = parseConfig('[[pool]]\naddresses = ["host"]\n', 'f', { hostName: 'n1' });
  assert.ok(parsed.ok);
  const { config } = parsed.value;
  const pools = withHostAddresses(config.pools, ['10.0.0.1' as Ip]);
  const nodes = ['n1', 'n2'].flatMap((name) => {
    const addresses = [{ type: 'InternalIP', address: `10.0.0.${name.slice(1)}` }];
    return nodeItem({ metadata: { name }, status: { addresses } })?.value ?? [];
  });
  const texts = (count: number) => {
    const api = answers({ nodes: nodes.slice(0, count) });
    return describeNodes({ ...config, pools }, { kubeconfig: USABLE, api }).remarks.map(({ text }) => text);
  };
  assert.deepEqual(texts(1), []);
  assert.deepEqual(texts(2), [
    'The pool "default" gives no more addresses: that of a host cannot move, and there are other Nodes, such as n2.',
  ]);
});

test('describeNodes() says why a control plane node owns no addresses among hosts that gossip', () => {
  const labels = { 'node.kubernetes.io/exclude-from-external-load-balancers': '' };
  const node = nodeItem({ metadata: { name: 'edge', labels } })?.value;
  assert.ok(node !== undefined);
  const remarks = (toml: string) => {
    const parsed = parseConfig(toml, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok);
    const api = answers({ nodes: [node] });
    return describeNodes(parsed.value.config, { kubeconfig: USABLE, api }).remarks.map(({ text }) => text);
  };
  assert.match(
    remarks('[gossip]\ninsecure = true').join(),
    /owns only addresses that no other host may have: its Node edge .* exclude_labelled_nodes = false/,
  );
  assert.match(
    remarks('[gossip]\ninsecure = true\nexclude_labelled_nodes = true').join(),
    /owns no addresses: its Node edge .* exclude_labelled_nodes = false/,
  );
  assert.deepEqual(remarks('[gossip]\ninsecure = true\nexclude_labelled_nodes = false'), []);
  assert.deepEqual(remarks(''), []);
});

test('describeNodes() lists the nodes that each selector matches, and warns of one that matches none', () => {
  const toml = '[[pool]]\naddresses = ["192.0.2.0/28"]\nnode_selector = "dmz"\nprefer_nodes = ["fast"]\n';
  const parsed = parseConfig(toml, 'f', { hostName: 'n1' });
  assert.ok(parsed.ok);
  const nodes = ['n1', 'n2'].flatMap(
    (name) => nodeItem({ metadata: { name, labels: { fast: '' } } })?.value ?? [],
  );
  const { remarks } = describeNodes(parsed.value.config, { kubeconfig: USABLE, api: answers({ nodes }) });
  assert.deepEqual(
    remarks.map(({ severity, text }) => `${severity}: ${text}`),
    [
      'note: "fast" (prefer_nodes of pool default) matches n1, n2.',
      'warning: No node matches "dmz" (node_selector of pool default): the VIPs of the pool are withdrawn.',
    ],
  );
});
