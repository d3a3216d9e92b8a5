import type { Peer } from '../../election/peers.ts';
import type { MemberName } from '../../election/types.ts';
import type { Nic } from '../../iface/host/nic.ts';
import type { ReadyPod, Service, ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Result } from '../../lib/result.ts';
import type { NetworkId } from '../../placement/types.ts';
import type { TcpEnd } from '../common/tcp-segment.ts';

/** A TCP port of a Service at one of its VIPs. */
export type ServicePortAt = TcpEnd & { readonly service: ServiceKey };

export type ProbedVip = {
  readonly ip: Ip;
  readonly kind: 'layer2' | 'active-active' | 'routed';
  readonly services: readonly string[];
  readonly owner: MemberName | undefined;
  /** Whether this host may get the VIP's traffic. */
  readonly isServedHere: boolean;
  /** Set if the VIP is on a VIP network. */
  readonly network: NetworkId | undefined;
};

/** A port that probes can judge, with all that decides through which hosts they may go. */
export type Target = {
  readonly vip: ProbedVip;
  readonly service: Service;
  readonly port: number;
  /** The nodes with a ready endpoint for the port. */
  readonly nodes: ReadonlySet<string | undefined>;
  readonly pods: readonly (ReadyPod & { readonly port: number })[];
};

/** How this host sends a frame to another one. `gossip` is that host's own gossip port on the same NIC. */
export type Path = { readonly nic: Nic; readonly source: Ip; readonly mac: Mac; readonly gossip: TcpEnd };

/** Who takes part in one round of probes through this host and through the control. */
export type Comparison = {
  readonly target: Target;
  readonly self: Peer;
  readonly control: Peer;
  /** The host that sends the probes through this one. */
  readonly sender: Peer;
  /** This host, or `sender`. */
  readonly controlSender: Peer;
  /** Whether a difference can only be due to the two hosts, and not to the senders. */
  readonly isFair: boolean;
  /** False if the control has all the pods, and a third host can tell which of the two has lost the pod network. */
  readonly isConclusive: boolean;
};

/** What became of some probes through one host. The rest of `sent` got no reply. */
export type Tally = {
  readonly sent: number;
  /** SYN-ACKs from the host's MAC. */
  readonly answered: number;
  /** SYN-ACKs from another MAC, such as `foreignMac`. A host without rules for the VIP routes the probe to its owner, which answers. */
  readonly foreign: number;
  readonly foreignMac?: string | undefined;
  readonly refused: number;
};

/** A tally, or why probes through the host say nothing about the Service. */
export type Outcome = Result<Tally, string>;
