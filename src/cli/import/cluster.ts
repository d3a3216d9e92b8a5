/** Reads another load balancer from a cluster. It only reads, never reads Secrets, and fails rather than return a part. */

import { DEFAULT_GOSSIP_PORT } from '../../config/schema/gossip-schema.ts';
import { COMPAT_PROJECTS } from '../../lib/compat.ts';
import { ApiReader, type Client } from './api-reader.ts';
import type { Project } from './project.ts';
import { PROJECTS, type ProjectName } from './projects.ts';
import { lastOfEach } from './read.ts';
import type { Resource } from './types.ts';
import { ImportWarnings } from './warnings.ts';
import { containersOf } from './workloads.ts';

export type ClusterResources = {
  /** The input of `convert()`: the project's own objects, and all Nodes and Services. */
  readonly resources: readonly Resource[];
  /** The ports that the project and other workloads use on the nodes, as far as the cluster shows them. */
  readonly usedPorts: ReadonlySet<number>;
};

const ALTERNATIVE_GOSSIP_PORT = 7_948;
/** kubelet sets this annotation on the copy of a static pod in the API. */
const MIRROR_ANNOTATION = 'kubernetes.io/config.mirror';

/** Returns the load balancers that have a pool in the cluster. Rejects with an LbdError if a request fails. */
export async function projectsWithPools(client: Client): Promise<readonly ProjectName[]> {
  const reader = new ApiReader(client);
  const workloads = await listWorkloads(reader);
  const found = await Promise.all(
    COMPAT_PROJECTS.map(async (name) => {
      const resources = await ownResources(reader, PROJECTS[name], workloads);
      return PROJECTS[name].convert(resources, new ImportWarnings()).pool.length > 0 ? [name] : [];
    }),
  );
  return found.flat();
}

/** Reads what `convert()` needs, which must get the same `warnings`. Rejects with an LbdError if a request fails. */
export async function readCluster(
  client: Client,
  project: Project,
  warnings: ImportWarnings,
): Promise<ClusterResources> {
  const reader = new ApiReader(client);
  const [nodes, services, managed, staticPods] = await Promise.all([
    reader.list('Node'),
    reader.list('Service'),
    listWorkloads(reader),
    project.types.includes('Pod')
      ? reader.list('Pod', ({ annotations }) => Object.hasOwn(annotations, MIRROR_ANNOTATION))
      : [],
  ]);
  const workloads = [...managed, ...staticPods];
  for (const service of services) warnings.markRead(service);
  return {
    resources: [...(await ownResources(reader, project, workloads)), ...nodes, ...services],
    usedPorts: usedPortsOf(project, workloads),
  };
}

/** The project's defaults apply if its pods declare no ports. Its gossip port always does, because old manifests omit that one. */
export function usedPortsOf({ ports, isOwn }: Project, resources: readonly Resource[]): ReadonlySet<number> {
  const containers = resources.flatMap(containersOf).filter(({ hostPorts }) => hostPorts.length > 0);
  const defaults = containers.some(isOwn) ? ports.filter((port) => port === DEFAULT_GOSSIP_PORT) : ports;
  return new Set([...defaults, ...containers.flatMap(({ hostPorts }) => hostPorts)]);
}

/** Returns lbd's default gossip port if it is free, and otherwise the first free one from 7948. */
export function freeGossipPort(usedPorts: ReadonlySet<number>): number {
  return usedPorts.has(DEFAULT_GOSSIP_PORT)
    ? firstFreePort(ALTERNATIVE_GOSSIP_PORT, usedPorts)
    : DEFAULT_GOSSIP_PORT;
}

export function firstFreePort(first: number, usedPorts: ReadonlySet<number>): number {
  let port = first;
  while (usedPorts.has(port)) port++;
  return port;
}

async function listWorkloads(reader: ApiReader): Promise<readonly Resource[]> {
  return (await Promise.all([reader.list('apps/DaemonSet'), reader.list('apps/Deployment')])).flat();
}

async function ownResources(
  reader: ApiReader,
  { types, reportedTypes = [], isOwn, configMaps }: Project,
  workloads: readonly Resource[],
): Promise<readonly Resource[]> {
  // Only the group of a custom resource has a dot.
  const customTypes = [...types, ...reportedTypes].filter((type) => type.includes('.'));
  const resources = [
    ...(await Promise.all(customTypes.map((type) => reader.list(type)))).flat(),
    ...workloads.filter((workload) => containersOf(workload).some(isOwn)),
  ];
  const maps = await Promise.all(configMaps?.(resources).map((name) => reader.configMap(name)) ?? []);
  return [...resources, ...lastOfEach(maps.flat())];
}
