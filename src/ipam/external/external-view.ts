import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { PoolUsage, RegisterLookup } from '../types.ts';
import type { RegisterContent, RegisterRecord } from './types.ts';

export type RegisterViewOptions = {
  /** The name of the register, for messages. */
  readonly name: string;
  readonly content: RegisterContent;
  /** Why the register refused a record of the address lately. */
  readonly refusalOf: (ip: Ip) => string | undefined;
  readonly exists: (service: ServiceKey) => boolean;
};

/** What a register said when lbd read it last, as allocation needs it. */
export class RegisterView implements RegisterLookup {
  readonly #options: RegisterViewOptions;
  /** The record that has each address. */
  readonly #byIp = new Map<Ip, RegisterRecord>();
  readonly #byService = new Map<ServiceKey, Ip[]>();
  readonly #taken: Taken[] = [];

  private constructor(options: RegisterViewOptions) {
    this.#options = options;
  }

  /** Reads the records in steps: there may be 200,000. */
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
    // There is no record, or its Service is gone and lbd will write the next one into it.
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

  /** The addresses that others have. */
  get taken(): PoolUsage['blocked'] {
    return this.#taken;
  }

  /** Whether lbd still has to record the address for `service`. False when the record is somebody else's. */
  lacks(ip: Ip, service: ServiceKey): boolean {
    const record = this.#byIp.get(ip);
    return record === undefined || (record.service !== undefined && record.service !== service);
  }

  /** Whether the register has the address for a Service that exists. No other Service can choose it. */
  isRecorded(ip: Ip): boolean {
    const service = this.#byIp.get(ip)?.service;
    return service !== undefined && this.#options.exists(service);
  }
}

/** Makes the reason only for those who read it: the register may have thousands of addresses for others. */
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
