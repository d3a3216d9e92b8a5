import type { ServiceKey } from '../../kube/types.ts';
import type { Ip, IpRange } from '../../lib/ip.ts';

/** One record of a register: an address that somebody has. */
export type RegisterRecord = {
  readonly ip: Ip;
  /** Of several records of one address, the one with the lowest id has it. */
  readonly id: number;
  /** The Service in our mark; undefined: the record is somebody else's, and lbd never changes it. */
  readonly service: ServiceKey | undefined;
  /** What the register says about the address, for people. */
  readonly text: string;
  /** Empty: none. */
  readonly hostName: string;
};

export type RegisterContent = {
  readonly records: readonly RegisterRecord[];
  /** Ranges that are taken as a whole, in ascending order. */
  readonly populated: readonly IpRange[];
};

export const NO_CONTENT: RegisterContent = { records: [], populated: [] };

/** A record that the register should have. */
export type WantedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  /** Undefined: the Service names none, and lbd leaves the name in the record as it is. */
  readonly hostName: string | undefined;
  /** The pool of the address; undefined: none of this register. Then lbd makes no record, and keeps the one there is. */
  readonly pool: string | undefined;
  /** A Service has the address in its status. Then somebody else's record counts as that of the Service. */
  readonly isInUse: boolean;
  /** It is clear that the Service gets the address. */
  readonly isReady: boolean;
};

/** A record that the register refused to make. `reason` is for people. */
export type RefusedRecord = {
  readonly ip: Ip;
  readonly service: ServiceKey;
  readonly reason: string;
  /** The Service may have a record of another address. False: the register would refuse that one, too. */
  readonly isAboutAddress: boolean;
};

/** The part of a pool that lbd needs to query a register. */
export type RegisteredPool = { readonly name: string; readonly ranges: readonly IpRange[] };

/** A client of one register. Each method throws an LbdError `register.…` when the request fails. */
export interface RegisterClient {
  read(pools: readonly RegisteredPool[]): Promise<RegisterContent>;
  /** Makes records, and returns those that the register does not take. */
  make(records: readonly WantedRecord[]): Promise<readonly RefusedRecord[]>;
  /** Writes another Service into a record of ours. Returns why the register refuses that; undefined: it did not. */
  rename(record: RegisterRecord, wanted: WantedRecord): Promise<string | undefined>;
  /** Deletes a record, if it still has our mark. Returns why the register refuses that; undefined: it did not. */
  remove(record: RegisterRecord): Promise<string | undefined>;
  /** Whether the token allows lbd to make records; undefined when the register does not tell without a try. */
  mayWrite(): Promise<boolean | undefined>;
  close(): void;
}
