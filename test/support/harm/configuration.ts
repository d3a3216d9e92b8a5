import { hashText, rendezvousHash } from '../../../src/placement/rendezvous.ts';
import { METRICS_LINES } from '../probe-counter.ts';
import { DEFAULT_TIMERS, PATIENT_TIMERS } from '../timers.ts';
import { DMZ } from '../vip-network-lab.ts';
import { type Arm, keysOf, type Network, ROLES, type Topology } from './matrix.ts';
import type { Vip } from './traffic.ts';

/** The timers, the VIPs and the configuration of lbd for one run of the fault matrix. Pure. */

export type Timing = {
  /** Lines of `[gossip]`. */
  readonly timers: string;
  /** After a crash, standbys wait two intervals for lbd. Its start beside the lab's traffic takes up to 3 s on a busy machine. */
  readonly bfd: string;
  /** Traffic flows for this long before the fault. New processes use all CPU time at first, which fast timers take for a second fault. */
  readonly warmUpMs: number;
  /** A silent Node is not ready after this time. As in a real cluster, it is longer than every outage. */
  readonly graceMs: number;
  /** A lasting fault goes on for this long after Kubernetes has reacted. */
  readonly marginMs: number;
  /** A connection without a reply for this long hangs. */
  readonly hangMs: number;
  /** With the defaults, new connections to a VIP may fail for this much longer before that counts as worse. */
  readonly toleranceMs: number;
  /** With the defaults, no new connection may fail that begins later after a lasting fault. It is shorter than `graceMs`. */
  readonly recoveryMs: number;
};

export const TIMINGS = {
  default: {
    timers: DEFAULT_TIMERS,
    bfd: '500ms',
    warmUpMs: 5_000,
    graceMs: 12_000,
    marginMs: 4_000,
    hangMs: 3_000,
    toleranceMs: 1_000,
    recoveryMs: 4_000,
  },
  patient: {
    timers: PATIENT_TIMERS,
    bfd: '2s',
    warmUpMs: 0,
    graceMs: 15_000,
    marginMs: 8_000,
    hangMs: 5_000,
    toleranceMs: 4_000,
    recoveryMs: 14_000,
  },
} as const satisfies Record<string, Timing>;

/** The first three bytes of each subnet. */
export const SUBNETS: Readonly<Record<Network, string>> = {
  lan: '10.77.0',
  public: '10.77.1',
  dmz: '203.0.113',
};
export const ROUTED_SUBNET = '203.0.113';

/** For each network and role, one VIP of a `Cluster` Service and one of a `Local` Service. */
export function vipsOf({ vips: networks, isRouted, wire }: Topology): readonly Vip[] {
  return networks.flatMap((network) => {
    const subnet = isRouted ? ROUTED_SUBNET : SUBNETS[network];
    const candidates = wire === undefined ? addressesIn(subnet, 100, 249) : addressesIn(SUBNETS.dmz, 2, 29);
    return keysOf(ROLES).flatMap((role) => {
      const ips = candidates.filter((ip) => rankingOf(ip).join() === ROLES[role].join());
      return (['Cluster', 'Local'] as const).map((policy, index) => ({
        ip: ips[index] ?? '',
        role,
        policy,
        service: `${isRouted ? 'routed' : network} ${policy}`,
      }));
    });
  });
}

function addressesIn(subnet: string, first: number, last: number): readonly string[] {
  return Array.from({ length: last - first + 1 }, (_, index) => `${subnet}.${first + index}`);
}

/** The lines of a pool that put it on the VIP network. */
const WIRES = {
  shared: ['layer2 = true'],
  separate: ['interfaces = ["eth1"]', `subnets = ["${DMZ.v4.subnet}"]`, `gateways = ["${DMZ.v4.gateway}"]`],
} as const;

/** The hosts in the order in which the election gives them a layer 2 VIP. */
function rankingOf(ip: string): readonly string[] {
  const drawOf = (host: string) => rendezvousHash(hashText(ip), hashText(host));
  return ROLES.owner.toSorted((left, right) => drawOf(right) - drawOf(left));
}

export type Setup = { readonly topology: Topology; readonly arm: Arm; readonly timing: Timing };

export function tomlOf({ topology, arm, timing }: Setup, seeds: readonly string[], routerIp: string): string {
  const { nics, vips: networks, isRouted, wire, hasCilium, hasRing } = topology;
  const interfaces = nics.flatMap((network, index) => (networks.includes(network) ? `eth${index}` : []));
  const local = networks.length > 1 ? [`interfaces = ${JSON.stringify(interfaces)}`] : [];
  const tables = {
    ...arm.tables,
    ...(hasCilium && !arm.usesEbpf && { ebpf: ['enabled = false'] }),
    local: [...(arm.tables['local'] ?? []), ...local],
    metrics: METRICS_LINES,
    gossip: [`seeds = ${JSON.stringify(seeds)}`, 'insecure = true', timing.timers],
  };
  const pools = keysOf(ROLES).flatMap((role) => {
    const ips = vipsOf(topology).flatMap((vip) => (vip.role === role ? `${vip.ip}/32` : []));
    const preferred = ROLES[role].slice(0, 2).map((host) => `kubernetes.io/hostname=${host}`);
    const preference =
      isRouted && !hasRing && arm.prefersNodes ? [`prefer_nodes = ${JSON.stringify(preferred)}`] : [];
    const network = wire === undefined ? [] : WIRES[wire];
    return ['[[pool]]', `name = "${role}"`, `addresses = ${JSON.stringify(ips)}`, ...preference, ...network];
  });
  const bgp = ['[bgp]', 'asn = 64512', '[[bgp.peer]]', `address = "${routerIp}"`, `bfd = "${timing.bfd}"`];
  return [
    ...Object.entries(tables).flatMap(([table, lines]) => [`[${table}]`, ...lines]),
    ...pools,
    ...(isRouted ? bgp : []),
    '',
  ].join('\n');
}
