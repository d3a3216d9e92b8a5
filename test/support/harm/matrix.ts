import { blockForwardChain, type Repair, setPodBridgeDown } from '../node-faults.ts';
import type { HarmLab } from './harm-lab.ts';

/** The fault matrix, which tests safety rule 15. docs/design/testing.md explains it. To extend it, add a row. */

/** `lan` connects the nodes, their pods and the API server. `public` is a second network. On `dmz`, the nodes have no address. */
export type Network = 'lan' | 'public' | 'dmz';

export type Topology = {
  /** The networks on eth0, which has the default route, and on eth1. */
  readonly nics: readonly [Network, ...Network[]];
  /** The networks with VIPs. A fault of one link hits the first. */
  readonly vips: readonly [Network, ...Network[]];
  /** The VIPs are outside the subnets, and BIRD learns them by BGP with BFD. */
  readonly isRouted?: true;
  /** All nodes advertise, so the router's flows depend on the ring. */
  readonly hasRing?: true;
  /** The VIPs are on a VIP network, and the client is behind a router: see `VipNetworkLab`. */
  readonly wire?: 'shared' | 'separate';
  /** A stand-in for Cilium replaces kube-proxy. */
  readonly hasCilium?: true;
};

export const TOPOLOGIES = {
  'one-nic': { nics: ['lan'], vips: ['lan'] },
  'pod-nic': { nics: ['public', 'lan'], vips: ['public'] },
  'two-networks': { nics: ['lan', 'public'], vips: ['public', 'lan'] },
  routed: { nics: ['lan'], vips: ['lan'], isRouted: true },
  ring: { nics: ['lan'], vips: ['lan'], isRouted: true, hasRing: true },
  'second-subnet': { nics: ['lan'], vips: ['lan'], wire: 'shared' },
  'no-address': { nics: ['lan', 'dmz'], vips: ['dmz'], wire: 'separate' },
  cilium: { nics: ['lan'], vips: ['lan'], hasCilium: true },
} as const satisfies Record<string, Topology>;

/**
 * Every fault hits h1. A role belongs to a VIP, so one run covers all roles, with VIPs that rank the hosts in these orders. In a cut
 * between h1 and h2, the three orders also cover each pair of roles.
 */
export const ROLES = {
  owner: ['h1', 'h2', 'h3'],
  standby: ['h3', 'h1', 'h2'],
  neither: ['h2', 'h3', 'h1'],
} as const;

export type Fault = {
  /** Starts the fault, and resolves with the function that ends it. */
  readonly start: (lab: HarmLab) => Promise<Repair | undefined>;
  /** Default: it lasts until lbd and Kubernetes have reacted, and is judged as if it might never end. */
  readonly durationMs?: number;
  /** For a lasting fault: the delay of lbd's reaction, if it is longer than that of Kubernetes. */
  readonly reactionMs?: number;
  /** How much longer new connections may fail if they enter on the victim, because only the Service probe finds the fault. */
  readonly verdictMs?: number;
  /** The victim stays a member, but some pods do not answer some other nodes, or its pods answer no node at all. */
  readonly silencesPods?: 'between-nodes' | 'everywhere';
  /** The victim may keep a VIP that it cannot serve, so the Service probe may warn about it. */
  readonly stopsForwarding?: true;
  /** Default: all topologies. */
  readonly appliesTo?: (topology: Topology) => boolean;
};

/** The VIPs have UDP ports, so they leave only after the Service probe's full verdict. */
const PROBE_VERDICT_MS = 12_000;
/** A fault inside a node lasts so long that the Service probe would have judged it. */
const NODE_FAULT_MS = 20_000;

/** For faults inside a node, which do not depend on its NICs. */
const isPlain = ({ nics, wire, hasCilium }: Topology) => nics.length === 1 && !wire && !hasCilium;

export const FAULTS = {
  'outage-0.5s': { start: (lab) => lab.disconnect(), durationMs: 500 },
  'outage-2s': { start: (lab) => lab.disconnect(), durationMs: 2_000 },
  'outage-10s': { start: (lab) => lab.disconnect(), durationMs: 10_000 },
  'cannot-send': { start: (lab) => lab.drop({ from: lab.victim }) },
  'cannot-receive': { start: (lab) => lab.drop({ to: lab.victim }) },
  cut: {
    start: (lab) => lab.drop({ from: lab.victim, to: lab.peer }, { from: lab.peer, to: lab.victim }),
    silencesPods: 'between-nodes',
  },
  'nic-fails': { start: (lab) => lab.pullCable(lab.topology.vips[0]) },
  'vip-network-fails': {
    start: (lab) => lab.disconnect(['dmz']),
    appliesTo: ({ wire }) => wire === 'separate',
  },
  'pod-nic-fails': {
    start: (lab) => lab.pullCable('lan'),
    stopsForwarding: true,
    appliesTo: ({ vips }) => vips[0] !== 'lan',
  },
  'lbd-stops': { start: (lab) => lab.stopLbd() },
  'lbd-crashes': { start: (lab) => lab.restartLbd('kill'), durationMs: 0 },
  'lbd-restarts': { start: (lab) => lab.restartLbd('restart'), durationMs: 0 },
  'api-lost': { start: (lab) => lab.blockApiServer() },
  'pod-routes-lost': {
    start: (lab) => lab.deletePodRoutes(),
    reactionMs: 15_000,
    silencesPods: 'between-nodes',
    stopsForwarding: true,
  },
  'tunnel-fails': {
    start: (lab) => lab.dropTunnel(lab.victim),
    reactionMs: NODE_FAULT_MS,
    silencesPods: 'between-nodes',
    stopsForwarding: true,
    appliesTo: isPlain,
  },
  'pod-bridge-fails': {
    start: (lab) => setPodBridgeDown(lab.victim),
    reactionMs: NODE_FAULT_MS,
    silencesPods: 'everywhere',
    stopsForwarding: true,
    appliesTo: isPlain,
  },
  'pods-refuse': {
    start: (lab) => lab.refuseInPod(),
    reactionMs: NODE_FAULT_MS,
    silencesPods: 'everywhere',
    stopsForwarding: true,
    appliesTo: isPlain,
  },
  'forward-chain-blocked': {
    start: (lab) => blockForwardChain(lab.victim),
    // It must outlast the failures that are allowed, also with patient timers.
    reactionMs: NODE_FAULT_MS + 15_000,
    verdictMs: PROBE_VERDICT_MS,
    silencesPods: 'between-nodes',
    stopsForwarding: true,
    appliesTo: isPlain,
  },
  'node-deleted': { start: (lab) => lab.deleteNode(), reactionMs: 30_000 },
  reboot: { start: (lab) => lab.stopLbd().then(() => lab.powerOff()), durationMs: 3_000 },
  'power-loss': { start: (lab) => lab.powerOff() },
} as const satisfies Record<string, Fault>;

export type Arm = {
  /** Lines of the configuration, by table. */
  readonly tables: Readonly<Record<string, readonly string[]>>;
  /** Whether the pools of routed VIPs have `prefer_nodes`. Without it, all nodes advertise. */
  readonly prefersNodes: boolean;
  /** False sets `[ebpf] enabled = false`, where Cilium replaces kube-proxy. */
  readonly usesEbpf: boolean;
};

/** The two configurations that are compared. */
export const ARMS = {
  defaults: {
    tables: {},
    prefersNodes: true,
    usesEbpf: true,
  },
  off: {
    tables: {
      kubernetes: ['verify_forwarding = false'],
      dead_nodes: ['enabled = false'],
      firewall: ['service_ports_only = false'],
      local: ['keep_connections = false', 'verify_vips = false'],
      virtual: ['relay_mtu_errors = false'],
    },
    prefersNodes: false,
    usesEbpf: false,
  },
} as const satisfies Record<string, Arm>;

export type Role = keyof typeof ROLES;
export type Case = { readonly topology: keyof typeof TOPOLOGIES; readonly fault: keyof typeof FAULTS };

export function keysOf<Key extends string>(table: Readonly<Record<Key, unknown>>): readonly Key[] {
  return Object.keys(table) as Key[];
}

export const CASES: readonly Case[] = keysOf(TOPOLOGIES).flatMap((topology) =>
  keysOf(FAULTS).flatMap((fault) => {
    const { appliesTo }: Fault = FAULTS[fault];
    return appliesTo?.(TOPOLOGIES[topology]) === false ? [] : [{ topology, fault }];
  }),
);
