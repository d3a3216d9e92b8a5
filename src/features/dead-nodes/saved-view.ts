/**
 * The part of the cluster that the next lbd process needs to go on avoiding a dead node, which may have had the only API server. It has
 * inputs, not rules: that process probes the node again, and uses them only while kube-proxy's metrics show no newer change.
 *
 * The file is written when the watches fail or lbd exits. So it does not help after a stop or a reboot, a restart before the node died,
 * or a crash before the watches failed. Nor does it without kube-proxy's metrics, as with Cilium.
 */

import * as z from 'zod/mini';
import type { EndpointSlice, Node, NodeName, ServiceKey } from '../../kube/types.ts';
import { itemsOverLimit } from '../../lib/fair-share.ts';
import { ipSchema, orUndefined } from '../../lib/state-schemas.ts';
import type { AffectedService } from './types.ts';

/** The room for EndpointSlices, which is enough for about 20,000 pods. Namespaces share it fairly. */
export const MAX_SAVED_SLICE_BYTES = 1 << 20;

export type KnownNode = Pick<Node, 'internalIps' | 'externalIps' | 'ready' | 'isOutOfService' | 'bootId'>;

export type SavedView = {
  /** The wall-clock time at which the view was last known to be current. */
  readonly currentAtMs: number;
  /** This host's Node, and those of the pods in `slices`. */
  readonly nodes: ReadonlyMap<NodeName, KnownNode>;
  readonly slices: readonly EndpointSlice[];
};

export type ViewToSave = Pick<SavedView, 'currentAtMs' | 'nodes'> & {
  readonly ownNode: NodeName;
  /** The Services whose connections avoid a dead node. */
  readonly services: readonly Pick<AffectedService, 'service' | 'slices'>[];
};

const STORED_VIEW = z.object({
  currentAtMs: z.number(),
  nodes: z.array(
    z.object({
      name: z.string(),
      internalIps: z.array(ipSchema),
      externalIps: z.array(ipSchema),
      ready: z.boolean(),
      isOutOfService: z.boolean(),
      bootId: z.exactOptional(z.string()),
    }),
  ),
  slices: z.array(
    z.object({
      namespace: z.string(),
      name: z.string(),
      service: z.string(),
      addressType: z.string(),
      ports: z.array(
        z.object({
          name: z.exactOptional(z.string()),
          protocol: z.string(),
          port: z.int().check(z.minimum(1), z.maximum(65_535)),
        }),
      ),
      ready: z.array(z.object({ ip: ipSchema, node: orUndefined(z.string()) })),
    }),
  ),
});

/** Returns the content of the file, as a value for JSON. */
export function encodeView({ currentAtMs, nodes, ownNode, services }: ViewToSave): unknown {
  const slices = slicesThatFit(services);
  const names = new Set([ownNode, ...slices.flatMap(({ ready }) => ready.flatMap(({ node }) => node ?? []))]);
  const storedNodes = [...names].flatMap((name) => {
    const node = nodes.get(name);
    if (node === undefined) return [];
    const { internalIps, externalIps, ready, isOutOfService, bootId } = node;
    return { name, internalIps, externalIps, ready, isOutOfService, bootId };
  });
  return { currentAtMs, nodes: storedNodes, slices };
}

/** A Service is saved whole or not at all: with some of its slices, a few pods would get all of its connections. */
function slicesThatFit(services: ViewToSave['services']) {
  const entries = services.map(({ service, slices }) => {
    const stored = slices.map(({ namespace, name, addressType, ports = [], ready = [] }) => {
      const pods = ready.map(({ ip, node }) => ({ ip, node }));
      return { namespace, name, service: service.key, addressType, ports, ready: pods };
    });
    return { namespace: service.namespace, stored, bytes: Buffer.byteLength(JSON.stringify(stored)) };
  });
  const omitted = itemsOverLimit(
    entries,
    MAX_SAVED_SLICE_BYTES,
    ({ namespace }) => namespace,
    ({ bytes }) => bytes,
  );
  return entries.flatMap((entry) => (omitted.has(entry) ? [] : entry.stored));
}

/** Undefined if any part is invalid. */
export function decodeView(content: unknown): SavedView | undefined {
  const { data } = STORED_VIEW.safeParse(content);
  if (data === undefined) return undefined;
  return {
    currentAtMs: data.currentAtMs,
    nodes: new Map(data.nodes.map(({ name, ...node }) => [name as NodeName, node])),
    slices: data.slices.map((slice) => {
      const ready = slice.ready.map(({ ip, node }) => ({ ip, node: node as NodeName | undefined }));
      const endpoints = ready.map(({ node }) => ({ node, ready: true, serving: true, terminating: false }));
      return { ...slice, service: slice.service as ServiceKey, ready, endpoints };
    }),
  };
}
