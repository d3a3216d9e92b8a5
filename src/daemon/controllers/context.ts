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

/** The events that subsystems send each other. A sender does not know its listeners. */
export type Changes = {
  /** An input of the reconciler changed. */
  'plan-input': [];
  /** What this host advertises about itself in gossip changed. */
  'own-meta': [];
  /** A reload was applied, or the former ranges of pools changed. */
  config: [config: Config];

  // Events about this host.
  /** The kernel's links, addresses or routes changed. */
  kernel: [changes: ObservedChanges];
  /** A NIC changed, or the owner, probe result or state of a layer 2 VIP. */
  'layer2-vips': [];
  /** Something happened to a layer 2 VIP that belongs in the log and in an Event. */
  'vip-report': [report: NamedReport];
  /** This host is about to remove these layer 2 VIPs. */
  'vips-leaving': [ips: readonly Ip[]];
  /** ARP or NDP probes for an unallocated IP got no reply, so the IP is usable. */
  'address-free': [];
  /** The routed VIPs in the kernel changed. */
  'routed-vips': [];
  /** The result of an `[[address]]` health check changed. */
  checks: [];
  /** kube-proxy was found to be present or absent on this host. */
  'kube-proxy': [];

  // Events from the API server.
  cluster: [change: ClusterChange];
  'config-map': [];
  /** The API server is reachable again. */
  'api-recovered': [];

  // Events about other hosts.
  /** A layer 2 VIP may have a new owner. */
  claims: [];
  moves: [moves: readonly Move[]];
  /** Members joined, left or changed their metadata. */
  members: [];
  /** A member stopped responding or left. Undefined means that this host is isolated in a subnet. */
  'member-missed': [name: string | undefined];
  /** A probed host stopped or resumed replying to ARP or NDP. Repeats with each probe shortly after it stopped. */
  'host-answers': [];
};

/** What every subsystem is built with. Functions return live state, because subsystems also act between reconciliations. */
export type Context = {
  /** The configuration at startup. */
  readonly config: Config;
  readonly currentConfig: () => Config;
  readonly logger: Logger;
  readonly now: () => Instant;
  readonly changes: Notifier<Changes>;
  /** Emits `plan-input`. */
  readonly onChange: () => void;
  /** Emits `own-meta`, so that other hosts learn of the change at once, and then `plan-input`. */
  readonly onOwnMetaChange: () => void;
  readonly descriptors: Descriptors;
} & Lookups;

/** What a subsystem may read from subsystems that are built after it. Do not call these while building. */
export type Lookups = {
  /** Returns undefined on a host without gossip, and until gossip starts. */
  readonly election: () => Election | undefined;
  /** The same number on all hosts, derived from the gossip key. */
  readonly clusterSeed: () => number;
  /** Whether more hosts share a different configuration than share this host's. */
  readonly isOutvoted: () => boolean;
  /** The allocations of the last reconciliation. */
  readonly allocations: () => readonly Allocation[];
  /** Whether an unplanned VIP may be removed even before the Services are listed. */
  readonly mayRemoveUnplanned: (ip: Ip) => boolean;
  /** Whether the Service's VIP is an egress IP. */
  readonly isForEgress: (service: Service | undefined) => boolean;
};
