import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { PoolUsage, RegisterLookup } from '../types.ts';
import type { RegisterContent, RegisterRecord } from './types.ts';

export type RegisterViewOptions = {
  /** The name of the external IPAM, for messages. */
  readonly name: string;
  readonly content: RegisterContent;
  /** Returns why the external IPAM recently refused to record the address, if it did. */
  readonly refusalOf: (ip: Ip) => string | undefined;
  readonly exists: (service: ServiceKey) => boolean;
};

/** The last snapshot of an external IPAM's records, indexed for allocation. */
export class RegisterView implements RegisterLookup {
  readonly #options: RegisterViewOptions;
  /** The winning record of each address: the one with the lowest id. */
  readonly #byIp = new Map<Ip, RegisterRecord>();
  readonly #byService = new Map<ServiceKey, Ip[]>();
  readonly #taken: Taken[] = [];

  private constructor(options: RegisterViewOptions) {
    this.#options = options;
  }

  /** Builds the view in steps, because there may be 200,000 records. */
  static *of(options: RegisterViewOptions): Generator<undefined, RegisterView> {
    const view = new RegisterView(options);
    for (const record of options.content.records) {
      const other = view.#byIp.get(record.ip);
      if (other === undefined || record.id < other.id) view.#byIp.set(record.ip, record);
      yield;
    }
    for (const { ip, service } of view.#byIp.values()) {
      yield;
      if (service === undefined) {
        view.#taken.push(new Taken(view, ip));
        continue;
      }
      const known = view.#byService.get(service);
      if (known === undefined) view.#byService.set(service, [ip]);
      else known.push(ip);
    }
    return view;
  }

  objection(ip: Ip, service: ServiceKey | undefined): string | undefined {
    const { name, exists, refusalOf } = this.#options;
    const record = this.#byIp.get(ip);
    if (record !== undefined) {
      if (record.service === undefined) return `${name} lists it as in use: ${JSON.stringify(record.text)}`;
      if (record.service === service) return undefined;
      if (exists(record.service)) return `${name} has recorded it for ${record.service}`;
    }
    // There is no record, or its Service was deleted and lbd can reuse it.
    const refusal = refusalOf(ip);
    return refusal && `${name} refuses a record of it: ${refusal}`;
  }

  isTaken(ip: Ip): boolean {
    const { exists, refusalOf } = this.#options;
    const record = this.#byIp.get(ip);
    const isOfOther = record !== undefined && (record.service === undefined || exists(record.service));
    return isOfOther || refusalOf(ip) !== undefined;
  }

  recordedFor(service: ServiceKey): readonly Ip[] {
    return this.#byService.get(service) ?? [];
  }

  /** The addresses whose records lbd does not own. */
  get taken(): PoolUsage['blocked'] {
    return this.#taken;
  }

  /** Whether lbd has yet to record the address for `service`. False if the address has a record that lbd does not own. */
  lacks(ip: Ip, service: ServiceKey): boolean {
    const record = this.#byIp.get(ip);
    return record === undefined || (record.service !== undefined && record.service !== service);
  }

  /** Whether the address is recorded for an existing Service, so that no other Service can get it. */
  isRecorded(ip: Ip): boolean {
    const service = this.#byIp.get(ip)?.service;
    return service !== undefined && this.#options.exists(service);
  }
}

/** An address whose record lbd does not own. Formats `reason` lazily, because there may be thousands. */
class Taken {
  readonly ip: Ip;
  readonly #view: RegisterView;

  constructor(view: RegisterView, ip: Ip) {
    this.#view = view;
    this.ip = ip;
  }

  get reason(): string {
    return this.#view.objection(this.ip, undefined) ?? '';
  }
}
