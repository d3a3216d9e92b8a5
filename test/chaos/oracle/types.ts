import type { ClusterVip } from '../../../src/daemon/status/cluster/types.ts';
import type { MemberStatus, OwnerStatus, StatusDocument } from '../../../src/daemon/types.ts';
import type { ServiceObject } from '../../support/lab/lab-api.ts';
import type { Agent } from '../lab/agent.ts';
import type { Pool } from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';

export type Complaint = {
  /** A shortened plan must cause a complaint of the same kind. */
  readonly kind: string;
  /** It must stay the same while the fault lasts, so it has no times or counts. */
  readonly text: string;
  /** Set if only this host can be at fault. */
  readonly host?: string;
};

export type Route = {
  readonly prefix: string;
  readonly host: string;
  readonly communities: readonly string[];
};

/** The parts of `lbctl status` that are judged. */
export type Status = Pick<StatusDocument, 'services' | 'problems'> & {
  readonly host: Pick<StatusDocument['host'], 'name' | 'forwarding' | 'waitsFor' | 'uptimeMs'>;
  readonly pools: readonly Pick<StatusDocument['pools'][number], 'blocked'>[];
  readonly kubernetes: { readonly allocator: { readonly self: boolean } };
  readonly election?: {
    readonly owners: readonly Pick<OwnerStatus, 'ip' | 'state' | 'owner'>[];
    readonly members: readonly Pick<MemberStatus, 'name' | 'state' | 'drained' | 'facts'>[];
  };
};

export type Observation = {
  /** On the clock of `Model.apply()`. */
  readonly nowMs: number;
  readonly services: readonly ServiceObject[];
  readonly statuses: readonly Status[];
  /** The VIPs in the hosts' kernels. */
  readonly addresses: readonly { readonly ip: string; readonly host: string }[];
  /** The failback delays that `lbctl explain` shows on the hosts with the VIPs. */
  readonly failbacks: readonly {
    readonly ip: string;
    readonly host: string;
    readonly flaps: number;
    readonly remainingMs: number;
  }[];
  /** The router's BGP paths. */
  readonly routes: readonly Route[];
  /** From the status ConfigMap. */
  readonly published: readonly ClusterVip[];
};

export type Probes = {
  readonly client: Agent;
  /** The hosts that answer ARP or NDP for the address. */
  answering(ip: string, network: 'lan' | 'dmz'): Promise<readonly string[]>;
  /** The source IP that a server outside the cluster sees. */
  sourceOfPod(host: string, podIp: string): Promise<string | undefined>;
  sourceOfHost(host: string, to: string): Promise<string | undefined>;
};

/** Where a VIP is, and where it should be. */
export type Vip = {
  readonly ip: string;
  readonly pool: Pool;
  /** In their order of arrival. Empty for the `[[address]]`. */
  readonly services: readonly string[];
  readonly holders: readonly string[];
  /** The hosts that could serve it, whatever their rank. */
  readonly eligible: readonly string[];
  /** The hosts that may hold it. If there are any, one must. */
  readonly allowed: readonly string[];
  /** Those of `allowed` that may hold the VIP in view of cordons. Default: all. */
  readonly owners?: readonly string[];
  /** The hosts that must all serve it if it is routed or active-active. */
  readonly required: readonly string[];
  /** The hosts with a doubt or a failback delay, whose end may move the VIP. */
  readonly delayedBy: readonly string[];
  /** The manual leaves open whether and where it is served. */
  readonly isUnspecified: boolean;
  readonly isSpread: boolean;
  readonly needsRoute: boolean;
  /** For a shared active-active VIP: the hosts of each Service's ports. */
  readonly sharers?: ReadonlyMap<string, PortHosts>;
  /** During a silent fault: the VIP at the check before it. */
  readonly before?: Vip | undefined;
};

export type PortHosts = Pick<Vip, 'eligible' | 'allowed' | 'required' | 'isUnspecified'>;

export type View = Observation & { readonly model: Model; readonly vips: readonly Vip[] };
