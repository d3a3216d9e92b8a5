import { ignoredAnnotationsWarning } from '../../../src/ipam/requests.ts';
import { serviceItem } from '../../../src/kube/objects.ts';
import { ALLOCATED, ANNOUNCED } from '../../../src/kube/types.ts';
import type { Lab } from '../lab/lab.ts';

/** The objects of a large cluster, for the lab's API server. */

export type ClusterSize = {
  /** Each has an EndpointSlice, and `annotations` that lbd does not know. Their addresses are 10.78.0.0 and following. */
  readonly services: number;
  /** So many of them have addresses in the network of the hosts, 10.77.128.0 and following. Default: none. */
  readonly local?: number;
  readonly annotations: number;
  /** So many more have no address: they want one of the pool `WAITED_FOR`, with one sharing key, many ports, and one port that all have. */
  readonly waiting?: number;
  readonly nodes: number;
};

export const WAITED_FOR = 'small';
const PORTS_OF_WAITING = 60;

/** The API server takes longer for more objects at once. */
const LOADED_AT_ONCE = 1_000;

export type ApiObject = {
  readonly metadata: { readonly name: string; readonly labels?: object; readonly [key: string]: unknown };
  readonly [key: string]: unknown;
};

export async function load(lab: Lab, objects: readonly ApiObject[]): Promise<void> {
  for (let at = 0; at < objects.length; at += LOADED_AT_ONCE)
    await lab.apiServer.load(objects.slice(at, at + LOADED_AT_ONCE), { checked: false });
}

export function withLabel(object: ApiObject): ApiObject {
  const { metadata } = object;
  return { ...object, metadata: { ...metadata, labels: { ...metadata.labels, changed: 'yes' } } };
}

/** Services with EndpointSlices, and Nodes. They have their addresses and conditions already, so that lbd has none to write. */
export function objectsOf({ services, local = 0, annotations, waiting = 0, nodes }: ClusterSize) {
  const ipOf = (network: number, index: number) => `10.${network}.${index >> 8}.${index & 255}`;
  const named = (name: string) => ({ name, namespace: 'default' });
  return {
    services: Array.from({ length: services }, (_, index) =>
      withStatus(index < local ? `10.77.${128 + (index >> 8)}.${index & 255}` : ipOf(78, index), {
        apiVersion: 'v1',
        kind: 'Service',
        metadata: {
          ...named(`web-${index}`),
          uid: `uid-${index}`,
          annotations: Object.fromEntries(
            Array.from({ length: annotations }, (_, other) => [`lbd.io/s${index}a${other}`, 'x']),
          ),
        },
        spec: {
          type: 'LoadBalancer',
          allocateLoadBalancerNodePorts: false,
          ports: [{ port: 80, protocol: 'TCP' }],
          // Anybody who may create Services can name so many addresses in each.
          externalIPs: Array.from(
            { length: 64 },
            (_, other) => `198.18.${index >> 6}.${((index & 3) << 6) + other}`,
          ),
        },
      }),
    ),
    waiting: Array.from({ length: waiting }, (_, index) => ({
      apiVersion: 'v1',
      kind: 'Service',
      metadata: {
        ...named(`waiting-${index}`),
        uid: `uid-waiting-${index}`,
        annotations: { 'lbd.io/pool': WAITED_FOR, 'lbd.io/sharing-key': 'shop' },
      },
      spec: {
        type: 'LoadBalancer',
        allocateLoadBalancerNodePorts: false,
        ports: Array.from({ length: PORTS_OF_WAITING }, (_, other) => ({
          name: `port-${other}`,
          port: other === 0 ? 80 : 1_000 + ((index * PORTS_OF_WAITING + other) % 60_000),
          protocol: 'TCP',
        })),
      },
    })),
    slices: Array.from({ length: services }, (_, index) => ({
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { ...named(`web-${index}-1`), labels: { 'kubernetes.io/service-name': `web-${index}` } },
      addressType: 'IPv4',
      endpoints: [
        { addresses: [ipOf(80, index)], conditions: { ready: true }, nodeName: `node-${index % nodes}` },
      ],
      ports: [{ port: 80, protocol: 'TCP' }],
    })),
    nodes: Array.from({ length: nodes }, (_, index) => ({
      apiVersion: 'v1',
      kind: 'Node',
      metadata: { name: index === 0 ? 'node1' : `node-${index}` },
      status: {
        addresses: [{ type: 'InternalIP', address: ipOf(79, index) }],
        conditions: [{ type: 'Ready', status: 'True' }],
      },
    })),
  };
}

function withStatus(ip: string, object: ApiObject): ApiObject {
  const service = serviceItem({
    ...object,
    metadata: { ...object.metadata, resourceVersion: '1' },
  })?.value;
  const unmet = service && ignoredAnnotationsWarning(service);
  const common = { status: 'True', lastTransitionTime: '2026-01-01T00:00:00Z' };
  const has = `The Service has ${ip}`;
  const place = ip.startsWith('10.77.') ? 'on node1' : 'by routing';
  const message = unmet === undefined ? has : `${has}; ${unmet.reason}`;
  return {
    ...object,
    status: {
      loadBalancer: { ingress: [{ ip, ipMode: 'VIP' }] },
      conditions: [
        {
          ...common,
          type: ALLOCATED,
          reason: unmet === undefined ? 'TakenOver' : 'AnnotationIgnored',
          message,
        },
        { ...common, type: ANNOUNCED, reason: 'Announced', message: `${ip} ${place}` },
      ],
    },
  };
}
