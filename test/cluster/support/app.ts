import type { Node } from './node.ts';
import { type RealCluster, until } from './real-cluster.ts';

/**
 * A Deployment and its Service. Each pod answers with the name of its node and the address of the client, which it takes from
 * X-Forwarded-For behind a proxy. It also stores uploads below /files/, and echoes UDP on port 7.
 */

export type AppOptions = {
  readonly name: string;
  /** One pod on each. */
  readonly nodes: readonly Node[];
  /** The container's named ports. */
  readonly ports?: readonly object[];
  /** More fields of the Service's spec. */
  readonly spec?: object;
  readonly annotations?: Readonly<Record<string, string>>;
};

/** Kubernetes replaces $(NODE), and nginx the other variables. */
const NGINX = `daemon off; master_process off; events {}
http {
  access_log off; keepalive_timeout 1h; keepalive_requests 1000000;
  map $http_x_forwarded_for $client { "" $remote_addr; default $http_x_forwarded_for; }
  server {
    listen 80; listen [::]:80;
    location / { return 200 "node=$(NODE) client=$client\\n"; }
    location /files/ { alias /tmp/; dav_methods PUT; client_max_body_size 0; }
  }
}`;

const ECHO = `$socket = IO::Socket::IP->new(LocalHost => "::", LocalPort => 7, Proto => "udp", V6Only => 0);
while ($client = $socket->recv($data, 65536)) { send($socket, $data, 0, $client) }`;

const START = `perl -MIO::Socket::IP -e '${ECHO}' &
printf %s "$CONFIG" >/tmp/nginx.conf && exec nginx -c /tmp/nginx.conf`;

/** As in production, a pod serves until every kube-proxy has removed it. Kubernetes has no event for that. */
const PRE_STOP_S = 10;

/** Resolves with the Service's VIPs when all pods are ready and all nodes forward the VIPs. */
export async function deploy(
  cluster: RealCluster,
  options: AppOptions,
): Promise<readonly [string, ...string[]]> {
  const { name, spec, annotations } = options;
  await cluster.apply(deployment(options), {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name, annotations },
    spec: { type: 'LoadBalancer', selector: { app: name }, ports: [{ port: 80 }], ...spec },
  });
  await rolledOut(cluster, name);
  const vips = await until<[string, ...string[]]>(`a VIP for ${name}`, async () => {
    const listed = await cluster.kubectl(
      `get service ${name} -o 'jsonpath={.status.loadBalancer.ingress[*].ip}'`,
    );
    const [first = '', ...others] = listed.split(' ');
    return first !== '' && [first, ...others];
  });
  for (const vip of vips) await forwards(cluster.nodes, vip);
  return vips;
}

/** Waits until the workload's pods are ready and its former pods are gone. */
export async function rolledOut(cluster: RealCluster, name: string, kind = 'deployment'): Promise<void> {
  await cluster.kubectl(`rollout status ${kind} ${name}`);
  await until(`the former pods of ${name} to exit`, async () => {
    return (
      (await cluster.kubectl(
        `get pods -l app=${name} -o 'jsonpath={.items[*].metadata.deletionTimestamp}'`,
      )) === ''
    );
  });
}

/** Waits until kube-proxy on each of the nodes forwards the VIP. Until then, a node would refuse connections. */
export async function forwards(nodes: readonly Node[], vip: string): Promise<void> {
  const url = `http://${vip.includes(':') ? `[${vip}]` : vip}/`;
  for (const node of nodes)
    await until(`kube-proxy on ${node.name} to forward ${vip}`, async () => {
      // A node without rules would reach the VIP through its owner.
      const hasRules = (await node.type('iptables-save; ip6tables-save; nft list ruleset')).includes(vip);
      return hasRules && node.type(`curl -sf -m 5 ${url}`);
    });
}

export function deployment({ name, nodes, ports }: AppOptions): object {
  const labels = { app: name };
  const onNodes = {
    matchExpressions: [
      { key: 'kubernetes.io/hostname', operator: 'In', values: nodes.map((node) => node.name) },
    ],
  };
  const nodeAffinity = { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [onNodes] } };
  const onePerNode = {
    labelSelector: { matchLabels: labels },
    matchLabelKeys: ['pod-template-hash'],
    topologyKey: 'kubernetes.io/hostname',
  };
  const container = {
    name: 'web',
    image: 'nginx:1',
    ports,
    env: [
      { name: 'NODE', valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } } },
      { name: 'CONFIG', value: NGINX },
    ],
    command: ['sh', '-c', START],
    readinessProbe: { tcpSocket: { port: 80 }, periodSeconds: 1, timeoutSeconds: 30 },
    lifecycle: { preStop: { sleep: { seconds: PRE_STOP_S } } },
  };
  const podAntiAffinity = { requiredDuringSchedulingIgnoredDuringExecution: [onePerNode] };
  return {
    apiVersion: 'apps/v1',
    kind: 'Deployment',
    metadata: { name },
    spec: {
      replicas: nodes.length,
      selector: { matchLabels: labels },
      strategy: { rollingUpdate: { maxSurge: '100%', maxUnavailable: 0 } },
      template: {
        metadata: { labels },
        spec: { affinity: { nodeAffinity, podAntiAffinity }, containers: [container] },
      },
    },
  };
}
