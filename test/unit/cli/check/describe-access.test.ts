import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeAccess, describeNodes } from '../../../../src/cli/check/describe-access.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { withHostAddresses } from '../../../../src/daemon/plan/host-pool.ts';
import type { AccessReport, ApiReport } from '../../../../src/kube/io/credentials/access-check.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import { EGRESS_PERMISSIONS, PERMISSIONS } from '../../../../src/kube/permissions.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { remarkLines } from '../support/remark-lines.ts';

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
const FIRST = 'note: lbd serves LoadBalancer Services without a class.';
const NAMES = `note: /etc/lbd/kubeconfig points to ${SERVER}.`;

function lines(report: AccessReport, text = ''): readonly string[] {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok);
  return remarkLines(describeAccess(parsed.value.config, report).remarks);
}

function answers(fields: Partial<Extract<ApiReport, { kind: 'answers' }>> = {}): ApiReport {
  return { kind: 'answers', version: 'v1.36.0', tookMs: 12.4, checkedCount: 13, missing: [], ...fields };
}

test('describeAccess() lists the classes and annotations of other load balancers that lbd honours', () => {
  const kubeconfig = { kind: 'unseen' } as const;
  const [classes, annotations] = lines(
    { kubeconfig, api: undefined },
    'kubernetes.compat = ["kube-vip", "metallb"]',
  );
  assert.equal(
    classes,
    'note: lbd serves LoadBalancer Services without a class or with class kube-vip.io/kube-vip-class.',
  );
  assert.equal(annotations, 'note: It also reads the annotations of kube-vip, metallb (compat).');
});

test('describeAccess() describes the kubeconfig and its problems', () => {
  const cases: readonly (readonly [AccessReport['kubeconfig'], readonly string[]])[] = [
    [USABLE, [NAMES]],
    [
      { kind: 'unseen' },
      ['unseen: /etc/lbd/kubeconfig and the API server: this user cannot read the file; run as root.'],
    ],
    [
      { kind: 'unseen', file: '/etc/lbd/ca.crt' },
      ['unseen: /etc/lbd/ca.crt and the API server: this user cannot read the file; run as root.'],
    ],
    [
      { kind: 'unusable', problem: 'user "lbd" has no credentials', server: 'https://127.0.0.1:6443' },
      [
        'note: /etc/lbd/kubeconfig points to https://127.0.0.1:6443: 127.0.0.1 is this host; if the API server is on another host, put its address in the kubeconfig.',
        'error: user "lbd" has no credentials; run "lbctl kubeconfig" to create a new one.',
      ],
    ],
    [
      { kind: 'unusable', problem: 'kubeconfig x is accessible to every user' },
      ['error: kubeconfig x is accessible to every user; run "lbctl kubeconfig" to create a new one.'],
    ],
    [
      { ...USABLE, token: TOKEN },
      [NAMES, 'note: The token of ServiceAccount kube-system/lbd is valid for 29d; lbd renews it in 14d.'],
    ],
    [
      { ...USABLE, certificate: { expiresInMs: 3 * DAY_MS, isLate: true } },
      [
        NAMES,
        'warning: The client certificate in the kubeconfig expires in 3d, and lbd cannot renew it. Run "lbctl kubeconfig" to switch to a token.',
      ],
    ],
    [
      { ...USABLE, certificate: { expiresInMs: 300 * DAY_MS, isLate: false } },
      [NAMES, 'note: The client certificate in the kubeconfig expires in 300d.'],
    ],
    [
      { ...USABLE, token: { ...TOKEN, renewsInMs: -DAY_MS } },
      [
        NAMES,
        'note: The token of ServiceAccount kube-system/lbd is valid for 29d; lbd renews it at its next start.',
      ],
    ],
    [
      { ...USABLE, token: { ...TOKEN, expiresInMs: -DAY_MS } },
      [
        NAMES,
        'error: The token of ServiceAccount kube-system/lbd expired 1d ago: run "lbctl kubeconfig" to create a new one.',
      ],
    ],
  ];
  for (const [kubeconfig, expected] of cases) {
    assert.deepEqual(lines({ kubeconfig, api: undefined }), [FIRST, ...expected]);
  }
});

test("describeAccess() reports the API server's response", () => {
  assert.deepEqual(lines({ kubeconfig: USABLE, api: answers() }), [
    FIRST,
    NAMES,
    'note: The API server (Kubernetes v1.36.0) responded in 12 ms.',
    'note: lbd has all 13 required permissions.',
  ]);
  assert.deepEqual(
    lines({
      kubeconfig: USABLE,
      api: { kind: 'failed', problem: 'cannot get /version: no response within 5 s' },
    }),
    [FIRST, NAMES, 'error: Cannot use the API server: cannot get /version: no response within 5 s.'],
  );
});

test('describeAccess() gives one hint, and no warning, for roles without the status ConfigMap', () => {
  assert.deepEqual(lines({ kubeconfig: USABLE, api: answers({ isStatusForbidden: true }) }).slice(-2), [
    'note: lbd has all 13 required permissions.',
    "note: Optional: to see the cluster's state in the ConfigMap kube-system/lbd-status, run: kubectl apply -f /usr/share/lbd/kubernetes/rbac.yaml",
  ]);
});

test('describeAccess() does not suggest the packaged roles to a cluster with other names', () => {
  const hintWith = (line: string) =>
    lines({ kubeconfig: USABLE, api: answers({ isStatusForbidden: true }) }, `[kubernetes]\n${line}\n`).at(
      -1,
    ) ?? '';
  assert.match(
    hintWith('lease_namespace = "lb"'),
    /: lbctl kubeconfig --lease-namespace lb --config-map kube-system\/lbd /,
  );
  assert.match(
    hintWith('config_map = "net/all"'),
    /: lbctl kubeconfig --lease-namespace kube-system --config-map net\/all /,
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
    'note: lbd serves LoadBalancer Services with class example.com/lbd.',
    NAMES,
    'note: The API server responded in 12 ms.',
    'error: Missing permission: patch services/status. lbd needs it to write the VIPs of a Service to its status.',
    'error: Missing permission: list endpointslices.discovery.k8s.io. lbd needs it to know which nodes have ready endpoints of a Service.',
    'warning: Missing permission: create events.events.k8s.io. lbd needs it to show in "kubectl describe service" what lbd did and why.',
    'error: Missing permission: get leases.coordination.k8s.io lbd-allocator in namespace lb. lbd needs it to see which host is the allocator.',
    'warning: Missing permission: create serviceaccounts/token lbd in its own namespace. lbd needs it to renew its own token before it expires.',
    'advice: To grant them, run "lbctl kubeconfig" or apply /usr/share/lbd/kubernetes/rbac.yaml.',
  ]);
});

test('describeAccess() warns of the permissions of egress, and prints the command that grants them', () => {
  const api = answers({ missing: EGRESS_PERMISSIONS.slice(1) });
  assert.deepEqual(lines({ kubeconfig: USABLE, api }).slice(-2), [
    'warning: Missing permission: watch pods. lbd needs it to notice when a pod gets or loses its IP.',
    'advice: To grant the egress IP permissions: kubectl apply -f /usr/share/lbd/kubernetes/rbac-egress.yaml',
  ]);
});

test("describeAccess() warns when the cluster has no Node with this host's node name", () => {
  const node = nodeItem({ metadata: { name: 'edge.example.com' } })?.value ?? assert.fail();
  const last = (nodesIfHostUnknown: readonly (typeof node)[] | undefined) =>
    lines({ kubeconfig: USABLE, api: answers({ nodesIfHostUnknown }) }).at(-1);
  assert.equal(
    last([node]),
    'warning: The cluster has no Node "edge", so this host serves no Service with externalTrafficPolicy Local; did you mean "edge.example.com"? Set host.node to the name of its Node.',
  );
  for (const none of [undefined, []]) assert.match(last(none) ?? '', /^note: lbd has all/);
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
    'warning: Pool "lan" includes 10.0.0.11, an IP of Node n11: lbd does not allocate it.',
    'warning: Pool "lan" includes 10.0.0.12, an IP of Node n12: lbd does not allocate it.',
  ]);
  assert.deepEqual(texts(answers({ nodes: nodes.slice(0, 1) })), []);
  assert.deepEqual(texts(answers()), ['unseen: whether a pool includes Node IPs.']);
  assert.deepEqual(texts(undefined), []);
});

test('describeNodes() warns when the host pool is closed to new Services', () => {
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
    'Pool "default" is closed to new Services: a host\'s own IP cannot fail over, and the cluster has other Nodes, such as n2.',
  ]);
});

test('describeNodes() explains why a control plane node owns no VIPs with gossip', () => {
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
    /owns a VIP only when no other host is eligible: its Node edge .* exclude_labelled_nodes = false/,
  );
  assert.match(
    remarks('[gossip]\ninsecure = true\nexclude_labelled_nodes = true').join(),
    /owns no VIPs: its Node edge .* exclude_labelled_nodes = false/,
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
