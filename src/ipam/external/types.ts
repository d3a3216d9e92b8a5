import type { ServiceKey } from '../../kube/types.ts';
import type { Ip, IpRange } from '../../lib/ip.ts';

/** One IP address record in an external IPAM. */
export type IpamRecord = {
  readonly ip: Ip;
  /** If an address has several records, the one with the lowest id wins. */
  readonly id: number;
  /** The Service in lbd's ownership tag. Undefined if lbd does not own the record, and so never changes it. */
  readonly service: ServiceKey | undefined;
  /** The record's description, for messages. */
  readonly text: string;
  /** The record's DNS name, or an empty string. */
  readonly hostName: string;
};

export type IpamContent = {
  readonly records: readonly IpamRecord[];
  /** Ranges that the external IPAM marks as fully used, in ascending order. */
  readonly populated: readonly IpRange[];
};

export const NO_CONTENT: IpamContent = { records: [], populated: [] };

/** A record that the external IPAM should have. */
export type WantedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  /** Undefined if the Service has no host name annotation. lbd then leaves the record's name unchanged. */
  readonly hostName: string | undefined;
  /** Undefined if the address is in no pool of this external IPAM. lbd then keeps an existing record, but creates none. */
  readonly pool: string | undefined;
  /** The address is in a Service's status. A record that lbd does not own is then accepted as that Service's. */
  readonly isInUse: boolean;
  /** The Service is certain to get the address, so the record may be written. */
  readonly isReady: boolean;
};

/** A record that the external IPAM refused to create. */
export type RefusedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  readonly reason: string;
  /** True if only this address is the problem. False if the Service's record would be refused for any address. */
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
  /** Deletes a record if it still has lbd's ownership tag. Returns the reason if that is refused. */
  remove(record: IpamRecord): Promise<string | undefined>;
  /** Whether the token may create records. Undefined if the API cannot report that in advance. */
  mayWrite(): Promise<boolean | undefined>;
  close(): void;
}
