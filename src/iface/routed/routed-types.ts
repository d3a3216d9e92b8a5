/** Types for routed VIPs. The logic is in `routed-diff.ts` and `routed-vips.ts`. */

import type { Ip, Prefix } from '../../lib/ip.ts';
import type { RouteFilter } from '../netlink/netlink-requests.ts';
import type { RoutedLinkType } from './routed-link.ts';

export type RoutedSettings = {
  readonly interface: string;
  /** The type of the link for routed VIPs. `link-type.ts` resolves `auto`. */
  readonly type: 'auto' | RoutedLinkType;
  /** The table and protocol of the routes that lbd creates. If undefined, the kernel creates a route for each VIP's prefix. */
  readonly routes: RouteFilter | undefined;
};

/** A routed VIP, and whether this host should serve it. */
export type DesiredRoutedVip = {
  readonly ip: Ip;
  /** The Services that use the VIP, as `namespace/name`, for messages. */
  readonly services: readonly string[];
  /** The route to advertise: the pool's aggregate that contains the VIP, or the VIP's host route. */
  readonly route: Prefix;
  /**
   * Which hosts serve the VIP: this one (`here`), only others (`elsewhere`), or none (`nowhere`). With `unknown` (eligibility cannot
   * be determined now) and `kept` (for example, the VIP is outside all pools), lbd neither adds nor removes the VIP.
   */
  readonly placement: 'here' | 'unknown' | 'elsewhere' | 'nowhere' | 'kept';
  /** Why this host does not serve the VIP, or does not use the pool's aggregate for it. */
  readonly reason: string | undefined;
  /** Whether other hosts serve the VIP, for messages. Absent if lbd did not check, for example for a VIP outside all pools. */
  readonly others?: 'serve' | 'none' | 'unknown';
  /** A message that explains why the VIP is unreachable on all hosts that serve it. Absent if the VIP is reachable. */
  readonly outage?: string | undefined;
  /** Set if this host would serve the VIP if it were not drained. */
  readonly isDrained?: true;
  /** Set if this host is eligible, but leaves the VIP to others: it `waits` for a test or its routers, or was `refused` by the gate. */
  readonly heldBack?: 'waits' | 'refused';
  /** Set if this host should stop serving the VIP, but keeps it until other hosts serve it. */
  readonly isLeaving?: true;
};

/** An event about routed VIPs, for the log. */
export type RoutedReport =
  | { readonly kind: 'link-made'; readonly type: RoutedLinkType; readonly reason: string | undefined }
  /** The dummy link is missing, and lbd cannot create it. */
  | { readonly kind: 'link-failed'; readonly reason: string }
  /** lbd wrote to the kernel by netlink, and added or removed this many VIPs. */
  | { readonly kind: 'programmed'; readonly added: number; readonly removed: number }
  /** lbd restored routed VIPs, their routes or the dummy link, after another program had removed or changed them. */
  | {
      readonly kind: 'repaired';
      /** True if the dummy link itself was missing, down, or had a different MAC. */
      readonly link: boolean;
      readonly addresses: number;
      readonly routes: number;
      /** One of the repaired addresses. */
      readonly example: Ip | undefined;
      /** One of the repaired routes, such as `203.0.113.0/24`. */
      readonly route: string | undefined;
    }
  /** A netlink request failed for the first time. Failed retries are not reported again. */
  | { readonly kind: 'failed'; readonly reason: string };

export type RoutedLinkStatus = {
  readonly interface: string;
  /** The link's type; undefined while the link does not exist. */
  readonly type: RoutedLinkType | undefined;
  readonly addresses: number;
  readonly repairs: number;
  /** The error that prevents lbd from creating the link, if the link is needed. */
  readonly obstacle: string | undefined;
  /** A remark for the operator, such as why the link is a bridge instead of a dummy link. */
  readonly note: string | undefined;
  /** A warning that the link may harm other software on this host. */
  readonly warning?: string;
};
