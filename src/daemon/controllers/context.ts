import type { Config } from '../../config/types.ts';
import type { Move } from '../../election/effects.ts';
import type { Election } from '../../election/election.ts';
import type { ObservedChanges } from '../../iface/host/observed.ts';
import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import type { Allocation } from '../../ipam/types.ts';
import type { ClusterChange, Service } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Notifier } from '../../lib/notifier.ts';
import type { Instant } from '../../lib/time.ts';
import type { Descriptors } from './descriptors.ts';

/** Everything that subsystems notify each other of. The sender does not know who listens. */
export type Changes = {
  /** An input of the plan changed, so a new plan is due. */
  'plan-input': [];
  /** What this host advertises about itself in gossip changed. */
  'own-meta': [];
  /** A reload was applied, or the former ranges of pools changed. */
  config: [config: Config];

  // This host.
  /** Links, addresses or routes. */
  kernel: [changes: ObservedChanges];
  /** NICs, or the owners, probes or states of layer 2 VIPs. */
  'layer2-vips': [];
  /** Something happened to one layer 2 VIP that the log and the Events report. */
  'vip-report': [report: NamedReport];
  /** This host is about to remove these layer 2 VIPs. */
  'vips-leaving': [ips: readonly Ip[]];
  /** Nobody answered the probes for a free address. */
  'address-free': [];
  /** The routed VIPs in the kernel. */
  'routed-vips': [];
  /** The result of an [[address]] check. */
  checks: [];
  /** Whether kube-proxy runs here. */
  'kube-proxy': [];

  // The cluster.
  cluster: [change: ClusterChange];
  'config-map': [];
  /** The API server answers again. */
  'api-recovered': [];

  // Other hosts.
  /** A VIP may have another owner. */
  claims: [];
  moves: [moves: readonly Move[]];
  /** Members joined, left or changed their metadata. */
  members: [];
  /** A member fell silent or left. Undefined: this host is isolated on a segment. */
  'member-missed': [name: string | undefined];
  /** A target of `reachability` stopped answering ARP or NDP, or answers again. While it is newly silent, this repeats with each probe. */
  'host-answers': [];
};

/** What each subsystem is built with. Functions return the present state, because subsystems also act between plans. */
export type Context = {
  /** At the start. */
  readonly config: Config;
  readonly currentConfig: () => Config;
  readonly logger: Logger;
  readonly now: () => Instant;
  readonly changes: Notifier<Changes>;
  /** Emits `plan-input`. */
  readonly onChange: () => void;
  /** Emits `own-meta`, so that other hosts learn of the change at once, then `plan-input`. */
  readonly onOwnChange: () => void;
  readonly descriptors: Descriptors;
} & Lookups;

/**
 * All that a subsystem may read from one that is built after it. Everything else is passed to its builder. Do not call these while
 * building.
 */
export type Lookups = {
  /** Undefined on a host that does not gossip, and until gossip starts. */
  readonly election: () => Election | undefined;
  /** The same number on all hosts, derived from the gossip key. */
  readonly seed: () => number;
  /** Whether more hosts share another configuration than have this one. */
  readonly isOutvoted: () => boolean;
  /** Those of the last plan. */
  readonly allocations: () => readonly Allocation[];
  /** See `Reconciler`. */
  readonly isUnwanted: (ip: Ip) => boolean;
  /** Whether the Service's VIP is an egress IP. */
  readonly isForEgress: (service: Service | undefined) => boolean;
};
