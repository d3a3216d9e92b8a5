import type { Config } from '../../config/types.ts';
import type { Move } from '../../election/effects.ts';
import type { Election } from '../../election/election.ts';
import type { Peers } from '../../election/peers.ts';
import type { Endpoint } from '../../election/types.ts';
import type { ReportFrame, ReportTopic } from '../../election/wire/report-frame.ts';
import type { KernelChanges } from '../../iface/host/observed.ts';
import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import type { Allocation } from '../../ipam/types.ts';
import type { ClusterChange, Service } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Notifier } from '../../lib/notifier.ts';
import type { Instant } from '../../lib/time.ts';
import type { Descriptors } from './descriptors.ts';

/** The events that subsystems send each other. A sender does not know its listeners. */
export type Changes = {
  /** An input of the reconciler changed, so it must run again. */
  'plan-input': [];
  /** What this host advertises about itself in gossip changed. */
  'own-meta': [];
  /** The VIP networks changed because of other hosts' subnets, or those of pods and Services. */
  'vip-networks': [];
  /** The configuration was reloaded. Also emitted when the set of removed pool ranges that are still in use changes. */
  config: [config: Config];

  // Changes on this host:
  /** The kernel's links, addresses or routes changed. Not emitted for pods' links. Emitted without changes when a link's damping ends. */
  kernel: [changes: KernelChanges];
  /** A route to a single pod on this host was added or removed. */
  'pod-routes': [];
  /** A NIC changed, or a layer 2 VIP has a new owner, probe result or state. */
  'vips-changed': [];
  /** A layer 2 VIP was added, lost, repaired or found in conflict. This goes to the log and into a Kubernetes Event. */
  'vip-report': [report: NamedReport];
  /** This host is about to remove these layer 2 VIPs. */
  'vips-leaving': [ips: readonly Ip[]];
  /** ARP or NDP probes for an unallocated IP got no reply, so the IP is usable. */
  'address-free': [];
  /** The routed VIPs in the kernel changed. */
  'routed-vips': [];
  /** A BGP session restarts without graceful restart, or a router has given it back to the old load balancer. */
  'session-replaced': [];
  /** The result of an `[[address]]` health check changed. */
  checks: [];
  /** kube-proxy was found to be present or absent on this host. */
  'kube-proxy': [];

  // Changes from the API server:
  cluster: [change: ClusterChange];
  'config-map': [];
  /** The API server is reachable again. */
  'api-recovered': [];

  // Changes that concern other hosts:
  /** A layer 2 VIP may have a new owner. */
  claims: [];
  moves: [moves: readonly Move[]];
  /** Members joined, left or changed their metadata. */
  members: [];
  /** A gossip member stopped responding or left. `name` is undefined if this host has lost contact with a whole subnet. */
  'member-missed': [name: string | undefined];
  /** A probed host stopped or resumed replying to ARP or NDP. Emitted again for each unanswered probe shortly after it stops. */
  'host-answers': [];
  /** Another host sent a report or a request, such as for the status ConfigMap. */
  'host-report': [frame: ReportFrame];
};

/** What all subsystems of the daemon share. Its functions return live state, as subsystems also act between reconciliations. */
export type Context = {
  /** The configuration at startup. */
  readonly config: Config;
  readonly currentConfig: () => Config;
  readonly logger: Logger;
  readonly now: () => Instant;
  readonly changes: Notifier<Changes>;
  /** Requests a reconciliation, by emitting `plan-input`. */
  readonly onChange: () => void;
  /** Call when this host's gossip metadata changed. Gossips it at once (`own-meta`), and then requests a reconciliation. */
  readonly onOwnMetaChange: () => void;
  readonly descriptors: Descriptors;
} & Lookups;

/** Functions that read from subsystems that are built later. Do not call them while the daemon is being built. */
export type Lookups = {
  /** The election of layer 2 VIP owners. Undefined on a host without gossip, and until gossip starts. */
  readonly election: () => Election | undefined;
  /** The hosts in gossip, as they are now. Empty on a host without gossip, and until gossip starts. */
  readonly peers: () => Peers;
  /** Sends a member a frame for its `host-report`. Resolves with whether it confirmed that. */
  readonly sendReport: (
    to: Endpoint,
    body: Uint8Array,
    topic: ReportTopic,
    isDatagram?: boolean,
  ) => Promise<boolean>;
  /** A hash seed that is the same on all hosts, because it is derived from the gossip key. */
  readonly clusterSeed: () => number;
  /** Whether this host's configuration is in the minority: more hosts agree on another one. */
  readonly isOutvoted: () => boolean;
  /** Each Service's VIP allocation, from the last reconciliation. */
  readonly allocations: () => readonly Allocation[];
  /** Whether a VIP that is not in the `VipPlan` may be removed even before the API server has listed the Services. */
  readonly mayRemoveUnplanned: (ip: Ip) => boolean;
  /** Whether the VIP is routed, and in no aggregate. */
  readonly hasHostRoute: (ip: Ip) => boolean;
  /** Whether a feature delays the first BGP route to a routed VIP. */
  readonly holdsRoute: (ip: Ip) => boolean;
  readonly isForEgress: (service: Service | undefined) => boolean;
};
