import type { Ip, Prefix } from '../../lib/ip.ts';
import type { RouteFilter } from '../netlink/netlink-requests.ts';
import type { VirtualLinkType } from './routed-link.ts';

/** Types of virtual addresses. The logic is in `routed-diff.ts` and `routed-vips.ts`. */

export type VirtualSettings = {
  readonly interface: string;
  /** `auto`: a dummy, or a bridge where the kernel has none. */
  readonly type: 'auto' | VirtualLinkType;
  /** The routes that lbd makes itself; undefined: the kernel makes one for each address's prefix. */
  readonly routes: RouteFilter | undefined;
};

/** A virtual address of some Service, and what this host does with it. */
export type DesiredVirtual = {
  readonly ip: Ip;
  /** The Services that use it, for messages: `namespace/name`. */
  readonly services: readonly string[];
  /** The route to announce to routers: the pool's aggregate that holds the address, or the address alone. */
  readonly route: Prefix;
  /**
   * `here`: this host serves it. `unknown`: lbd cannot tell now whether this host may serve it, and leaves it
   * as it is. `elsewhere`: this host does not serve it. `nowhere`: no host does. `kept`: lbd leaves it where
   * it is, and adds it nowhere.
   */
  readonly standing: 'here' | 'unknown' | 'elsewhere' | 'nowhere' | 'kept';
  /** Why it is not here, or not under the pool's aggregate. */
  readonly reason: string | undefined;
  /** Whether other hosts serve it, for texts; absent while it is `unknown`, or `kept` for a reason that they have, too. */
  readonly others?: 'serve' | 'none' | 'unknown';
  /** Why no traffic reaches the hosts that serve it, for texts; absent if it reaches one. */
  readonly outage?: string | undefined;
  /** It is `elsewhere` only because this host is drained. */
  readonly isDrained?: true;
  /** It is `here` only until other hosts have taken over. */
  readonly isLeaving?: true;
};

/** What happened, for the log. */
export type VirtualReport =
  | { readonly kind: 'link-made'; readonly type: VirtualLinkType; readonly reason: string | undefined }
  /** There is no link, and lbd cannot make one now. */
  | { readonly kind: 'link-failed'; readonly reason: string }
  | { readonly kind: 'programmed'; readonly added: number; readonly removed: number }
  /** lbd repaired what another program had removed or changed. */
  | {
      readonly kind: 'repaired';
      /** The link itself was gone or down, or had another MAC. */
      readonly link: boolean;
      readonly addresses: number;
      readonly routes: number;
      /** One of the addresses. */
      readonly example: Ip | undefined;
      /** One of the routes: `203.0.113.0/24`. */
      readonly route: string | undefined;
    }
  /** The first failure of its kind. */
  | { readonly kind: 'failed'; readonly reason: string };

/** The link of virtual addresses, as status shows it. */
export type VirtualLinkStatus = {
  readonly interface: string;
  /** Its kind; undefined while there is no link. */
  readonly type: VirtualLinkType | undefined;
  readonly addresses: number;
  readonly repairs: number;
  /** Why there is no link although one is needed; undefined otherwise. */
  readonly obstacle: string | undefined;
  /** Something worth knowing that is no obstacle. */
  readonly note: string | undefined;
  /** Something that may harm others on this host. */
  readonly warning?: string;
};
