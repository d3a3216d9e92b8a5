import type { ServiceKey } from '../../kube/types.ts';
import type { Ip, IpRange } from '../../lib/ip.ts';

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
  /** The name of the address's pool. Undefined if the pool does not use this external IPAM. lbd then only keeps an existing record. */
  readonly pool: string | undefined;
  /** The address is already in the Service's status. The Service keeps it even if another user has recorded it in the external IPAM. */
  readonly isInUse: boolean;
  /** The Service is certain to get the address, so the record may be written. */
  readonly mayBeWritten: boolean;
};

export type RefusedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  readonly reason: string;
  /** True if the external IPAM objects only to this address. False if it would refuse the Service's record for any address. */
  readonly isAboutAddress: boolean;
};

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
