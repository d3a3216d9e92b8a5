import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { ExternalIpamLookup, PoolUsage } from '../types.ts';
import type { IpamContent, IpamRecord } from './types.ts';

export type IpamSnapshotOptions = {
  readonly name: string;
  readonly content: IpamContent;
  /** Returns why the external IPAM recently refused to record the address, if it did. */
  readonly refusalOf: (ip: Ip) => string | undefined;
  readonly exists: (service: ServiceKey) => boolean;
};

/** The last snapshot of an external IPAM's records, indexed for allocation. */
export class IpamSnapshot implements ExternalIpamLookup {
  readonly #options: IpamSnapshotOptions;
  /** The external IPAM record of each address. Of several records, the one with the lowest id is used. */
  readonly #recordByIp = new Map<Ip, IpamRecord>();
  readonly #ipsByService = new Map<ServiceKey, Ip[]>();
  readonly #foreignAddresses: ForeignAddress[] = [];

  private constructor(options: IpamSnapshotOptions) {
    this.#options = options;
  }

  /** Indexes the records in steps, so that 200,000 of them do not block the event loop. */
  static *of(options: IpamSnapshotOptions): Generator<undefined, IpamSnapshot> {
    const snapshot = new IpamSnapshot(options);
    for (const record of options.content.records) {
      const other = snapshot.#recordByIp.get(record.ip);
      if (other === undefined || record.id < other.id) snapshot.#recordByIp.set(record.ip, record);
      yield;
    }
    for (const { ip, service } of snapshot.#recordByIp.values()) {
      yield;
      if (service === undefined) {
        snapshot.#foreignAddresses.push(new ForeignAddress(snapshot, ip));
        continue;
      }
      const addresses = snapshot.#ipsByService.get(service);
      if (addresses === undefined) snapshot.#ipsByService.set(service, [ip]);
      else addresses.push(ip);
    }
    return snapshot;
  }

  refusalFor(ip: Ip, service: ServiceKey | undefined): string | undefined {
    const { name, exists, refusalOf } = this.#options;
    const record = this.#recordByIp.get(ip);
    if (record !== undefined) {
      if (record.service === undefined) return `${name} lists it as in use: ${JSON.stringify(record.text)}`;
      if (record.service === service) return undefined;
      if (exists(record.service)) return `${name} has recorded it for ${record.service}`;
    }
    // No existing Service or other user has recorded the address. It is usable, unless the external IPAM recently rejected it.
    const refusal = refusalOf(ip);
    return refusal && `${name} refuses a record of it: ${refusal}`;
  }

  isTaken(ip: Ip): boolean {
    const { exists, refusalOf } = this.#options;
    const record = this.#recordByIp.get(ip);
    const isInUse = record !== undefined && (record.service === undefined || exists(record.service));
    return isInUse || refusalOf(ip) !== undefined;
  }

  recordedFor(service: ServiceKey): readonly Ip[] {
    return this.#ipsByService.get(service) ?? [];
  }

  /** The addresses that other users or clusters have recorded in the external IPAM. */
  get foreignAddresses(): PoolUsage['blocked'] {
    return this.#foreignAddresses;
  }

  /** Whether lbd must still record the address for `service` in the external IPAM. False if another user has recorded it. */
  needsRecord(ip: Ip, service: ServiceKey): boolean {
    const record = this.#recordByIp.get(ip);
    return record === undefined || (record.service !== undefined && record.service !== service);
  }

  /** Whether the address is recorded for an existing Service, so that no other Service can get it. */
  isRecorded(ip: Ip): boolean {
    const service = this.#recordByIp.get(ip)?.service;
    return service !== undefined && this.#options.exists(service);
  }
}

/** An address that another user has recorded in the external IPAM. Formats `reason` lazily, because there may be thousands. */
class ForeignAddress {
  readonly ip: Ip;
  readonly #snapshot: IpamSnapshot;

  constructor(snapshot: IpamSnapshot, ip: Ip) {
    this.#snapshot = snapshot;
    this.ip = ip;
  }

  get reason(): string {
    return this.#snapshot.refusalFor(this.ip, undefined) ?? '';
  }
}
