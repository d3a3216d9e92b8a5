import type { IfIndex } from '../../iface/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';

/** A TCP port of a pod, to which the proxy has sent a client of `vip`. */
export type PodSighting = { readonly vip: Ip; readonly ip: Ip; readonly port: number; readonly at: Instant };

export type VipPort = { readonly ip: Ip; readonly protocol: number; readonly port: number };
/** `attempts` is 0 for an answer. */
export type PortSighting = VipPort & { readonly at: Instant; readonly attempts: number };

/** For how long the kernel remembers what it has seen on a port. `observer-table.ts` says what each name means. */
export const PORT_TIMEOUTS_MS = {
  unanswered: 10_000,
  answered: 70_000,
  quiet: 200,
  probed: 5_000,
  forwarded: 3_000,
};

export function vipPortKey({ ip, protocol, port }: VipPort): string {
  return `${ip} ${protocol} ${port}`;
}

/** What the kernel has seen of clients' handshakes on this host (`features/observer`). It sends nothing, and changes no packet. */
export type Observer = {
  /** Sets the VIPs whose pods are observed. */
  watchPods(vips: ReadonlySet<Ip>): void;
  /** The ports that have accepted nobody since a recent SYN, each with the time of that SYN. */
  waitingPods(): Promise<readonly PodSighting[]>;
  /** The ports that have recently accepted a client, each with about the time of the last one. */
  acceptingPods(): Promise<readonly PodSighting[]>;

  /** Sets the ports that are observed, by `vipPortKey()`, and the NICs through which their clients come. */
  watchPorts(ports: ReadonlyMap<string, VipPort>, nics: ReadonlySet<IfIndex>): void;
  /** The ports that have answered nobody since a recent SYN or datagram, each with the time of that one, and the attempts since. */
  unansweredPorts(): Promise<readonly PortSighting[]>;
  /** The ports that have recently answered a client or a probe, each with about the time of the last answer. */
  answeredPorts(): Promise<readonly PortSighting[]>;
  /** The same for one port. */
  answeredAt(port: VipPort): Promise<Instant | undefined>;
  /** The UDP ports of which this host has just forwarded a datagram to a pod. */
  forwardedPorts(): Promise<readonly VipPort[]>;
  /** Whether a probe of the port has just come as far as the proxy. A NetworkPolicy can drop it only after that. */
  wasProbed(port: VipPort): Promise<boolean>;
};
