import type { Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';

/** A TCP port of a pod, to which the proxy has sent a client of `vip`. */
export type PodSighting = { readonly vip: Ip; readonly ip: Ip; readonly port: number; readonly at: Instant };

/** What the kernel has seen of clients' handshakes on this host (`features/observer`). It sends nothing, and changes no packet. */
export type Observer = {
  /** Sets the VIPs whose pods are observed. */
  watchPods(vips: ReadonlySet<Ip>): void;
  /** The ports that have accepted nobody since a recent SYN, each with the time of that SYN. */
  waitingPods(): Promise<readonly PodSighting[]>;
  /** The ports that have recently accepted a client, each with about the time of the last one. */
  acceptingPods(): Promise<readonly PodSighting[]>;
};
