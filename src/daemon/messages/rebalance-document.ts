import type { DrainStatus, RebalanceStatus, STATUS_VERSION } from '../types.ts';

/** What a rebalance did in the whole cluster. */
export type RebalanceResult = RebalanceStatus & {
  /** The VIPs that moved. A routed VIP has no `to`: `from` has left it to its preferred hosts. */
  readonly moved: readonly { readonly ip: string; readonly from: string; readonly to?: string | undefined }[];
  /** The hosts that do not get their share of the layer 2 VIPs, as after a drain or a cordon. */
  readonly passedOver: readonly { readonly host: string; readonly reason: string }[];
  /** The hosts that did not report a result. */
  readonly skipped: readonly { readonly host: string }[];
};

/** The response to `POST /v1/rebalance`. */
export type RebalanceDocument = DrainStatus & RebalanceResult & { readonly version: typeof STATUS_VERSION };
