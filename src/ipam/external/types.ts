import type { ServiceKey } from '../../kube/types.ts';
import type { Ip, IpRange } from '../../lib/ip.ts';

/** One IP address record in an external IPAM. */
export type IpamRecord = {
  readonly ip: Ip;
  /** If an address has several records, the one with the lowest id wins. */
  readonly id: number;
  /** The Service for which lbd wrote the record. Undefined for a record of another user or cluster, which lbd never changes. */
  readonly service: ServiceKey | undefined;
  /** The record's description, for messages. */
  readonly text: string;
  /** The record's DNS name, or an empty string. */
  readonly hostName: string;
};

export type IpamContent = {
  readonly records: readonly IpamRecord[];
  /** Ranges that the external IPAM marks as fully used, in ascending order. */
  readonly fullyUsedRanges: readonly IpRange[];
};

export const NO_CONTENT: IpamContent = { records: [], fullyUsedRanges: [] };

/** A record that the external IPAM should have. */
export type WantedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  /** The DNS name to record. Undefined if the Service has no host name annotation: lbd then leaves the record's name unchanged. */
  readonly hostName: string | undefined;
  /** The address's pool. Undefined if that pool does not use this external IPAM: lbd then keeps an existing record, but creates none. */
  readonly pool: string | undefined;
  /** The address is already in a Service's status. If another user has recorded it, lbd accepts that record for the Service. */
  readonly isInUse: boolean;
  /** The Service is certain to get the address, so the record may be written. */
  readonly mayBeWritten: boolean;
};

/** A record that the external IPAM refused to create. */
export type RefusedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  readonly reason: string;
  /** True if the external IPAM objects only to this address. False if it would refuse the Service's record for any address. */
  readonly isAboutAddress: boolean;
};

/** The fields of a pool that are needed to query external IPAM. */
export type IpamPool = { readonly name: string; readonly ranges: readonly IpRange[] };

/** A client for one external IPAM. If a request fails, the method throws an LbdError with a `register.*` code. */
export interface IpamClient {
  read(pools: readonly IpamPool[]): Promise<IpamContent>;
  /** Creates records, and returns those that were refused. */
  create(records: readonly WantedRecord[]): Promise<readonly RefusedRecord[]>;
  /** Updates the Service and host name in one of lbd's records. Returns the reason if that is refused. */
  update(record: IpamRecord, wanted: WantedRecord): Promise<string | undefined>;
  /** Deletes a record, unless it is no longer marked as lbd's. Returns the reason if the external IPAM refuses. */
  remove(record: IpamRecord): Promise<string | undefined>;
  /** Whether the token may create records. Undefined if the API cannot report that in advance. */
  mayWrite(): Promise<boolean | undefined>;
  close(): void;
}
