import type { EndpointSlice, Service } from '../../kube/types.ts';
import { familyOf } from '../../lib/ip.ts';
import type { PodTarget, ServiceTraffic } from '../types.ts';

const MAX_SAMPLED_PORTS = 8;
/** For each port and IP family. */
const MAX_SAMPLED_PODS = 4;

/** Summarizes a Service's endpoints. `ownNode` is undefined on a host that is not a node, and so has no route to pods. */
export function trafficOf(
  {
    key,
    ports,
    externalTrafficPolicy,
    sourceRanges,
  }: Pick<Service, 'key' | 'ports'> & Partial<Pick<Service, 'externalTrafficPolicy' | 'sourceRanges'>>,
  allSlices: ReadonlyMap<string, EndpointSlice>,
  ownNode?: string,
): ServiceTraffic {
  const slices = [...allSlices.values().filter(({ service }) => service === key)];
  let [endpoints, ready] = [0, 0];
  for (const { count = 1, ready: isReady } of slices.flatMap((slice) => slice.endpoints)) {
    endpoints += count;
    if (isReady) ready += count;
  }
  const traffic: ServiceTraffic = {
    ports,
    endpoints,
    ready,
    ...(externalTrafficPolicy === 'Local' && { isLocal: true }),
    ...(sourceRanges !== undefined && { hasSourceRanges: true }),
  };
  if (ownNode === undefined || slices.some((slice) => slice.isCiliumPlaceholder)) return traffic;
  const tcpPorts = ports.filter(({ protocol }) => protocol === 'TCP').slice(0, MAX_SAMPLED_PORTS);
  return { ...traffic, pods: tcpPorts.flatMap((port) => samplePods(port, slices, ownNode)) };
}

/** Takes a pod of this node, which answers without the CNI's routes, and then those of other nodes. */
function samplePods(
  { name, port: servicePort }: Service['ports'][number],
  slices: readonly EndpointSlice[],
  ownNode: string,
): readonly PodTarget[] {
  const pods = slices.flatMap(({ ports = [], ready = [] }) => {
    const port = ports.find((each) => each.name === name && each.protocol === 'TCP')?.port;
    return port === undefined ? [] : ready.map(({ ip, node }) => ({ servicePort, ip, port, node }));
  });
  return [...Map.groupBy(pods, ({ ip }) => familyOf(ip)).values()].flatMap((ofFamily) => {
    const { own = [], remote = [] } = Object.groupBy(ofFamily, ({ node }) =>
      node === ownNode ? 'own' : 'remote',
    );
    return [...own.slice(0, 1), ...remote, ...own.slice(1)].slice(0, MAX_SAMPLED_PODS);
  });
}
