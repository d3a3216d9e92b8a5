/** A client for any external IPAM that implements the small HTTP API in docs/external-ipam.md. */

import type { ExternalIpamConfig } from '../../config/types.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import type { OwnerTag } from '../external/owner-tag.ts';
import type {
  IpamClient,
  IpamContent,
  IpamPool,
  IpamRecord,
  RefusedRecord,
  WantedRecord,
} from '../external/types.ts';
import { IpamHttp, inParallel } from './external-http.ts';

const MAX_RECORDS = 200_000;
const IN_USE_REASON = 'it is already in use';

export class GenericIpamClient implements IpamClient {
  readonly #config: ExternalIpamConfig;
  readonly #owner: string;
  readonly #http: IpamHttp;

  constructor(config: ExternalIpamConfig, { owner, cluster }: OwnerTag) {
    this.#config = config;
    this.#owner = `${owner}/${cluster}`;
    this.#http = new IpamHttp(config, (token) => `Bearer ${token}`);
  }

  async read(pools: readonly IpamPool[]): Promise<IpamContent> {
    const lists = await inParallel(pools, async ({ name }) => {
      const { body } = await this.#http.request('GET', `/addresses?pool=${encodeURIComponent(name)}`);
      if (!Array.isArray(body) || body.length > MAX_RECORDS) {
        const message = `${this.#config.name}: expected a list of at most ${MAX_RECORDS} addresses of pool "${name}"`;
        throw new LbdError('register.unexpected', message, { fields: { name: this.#config.name } });
      }
      return body;
    });
    return { records: await runInSlices(this.#recordsOf(lists.flat())), fullyUsedRanges: [] };
  }

  async create(records: readonly WantedRecord[]): Promise<readonly RefusedRecord[]> {
    const refusals = await inParallel(records, (record) => this.#putRecord(record, record.pool));
    return refusals.flat();
  }

  async update(_record: IpamRecord, wanted: WantedRecord): Promise<string | undefined> {
    const [refused] = await this.#putRecord(wanted, wanted.pool);
    return refused?.reason;
  }

  /** Deletes a record. The request names lbd as the owner, so that the server can refuse if the address has another owner by now. */
  async remove({ ip }: IpamRecord): Promise<string | undefined> {
    const path = `/addresses/${encodeURIComponent(ip)}?owner=${encodeURIComponent(this.#owner)}`;
    const { status, detail } = await this.#http.request('DELETE', path, undefined, [404, 409]);
    return status === 409 ? detail || IN_USE_REASON : undefined;
  }

  async mayWrite(): Promise<undefined> {
    return undefined;
  }

  close(): void {
    this.#http.close();
  }

  *#recordsOf(entries: readonly unknown[]): Generator<undefined, readonly IpamRecord[]> {
    // A server that ignores `pool` returns each address once per pool, and lbd would delete the copies as duplicates. So keep one
    // record per address. Another user's record wins over lbd's.
    const records = new Map<Ip, IpamRecord>();
    for (const entry of entries) {
      const record = this.#parseRecord(entry);
      if (!records.has(record.ip) || record.service === undefined) records.set(record.ip, record);
      yield;
    }
    return [...records.values()];
  }

  async #putRecord(
    { ip, service, hostName }: WantedRecord,
    pool: string | undefined,
  ): Promise<readonly RefusedRecord[]> {
    const body = { pool, owner: this.#owner, service, hostname: hostName ?? '' };
    const { status, detail } = await this.#http.request(
      'PUT',
      `/addresses/${encodeURIComponent(ip)}`,
      body,
      // Accept 400 and 422 as a refusal of this record alone: a tenant's invalid host name must not fail other Services' records.
      hostName === undefined ? [409] : [400, 409, 422],
    );
    if (status < 400) return [];
    const isAboutAddress = status === 409;
    const reason = detail || (isAboutAddress ? IN_USE_REASON : `it returned ${status} for the host name`);
    return [{ ip, service, reason, isAboutAddress }];
  }

  /** Parses one IPAM record. Throws on an invalid address, because skipping the record would make the address look free. */
  #parseRecord(raw: unknown): IpamRecord {
    const fields = typeof raw === 'object' && raw !== null ? (raw as Readonly<Record<string, unknown>>) : {};
    const textOf = (key: string) => (typeof fields[key] === 'string' ? fields[key] : '');
    const ip = parseIp(textOf('address').trim());
    if (ip === undefined) {
      const { name } = this.#config;
      const message = `${name}: expected an IP address in "address", got ${this.#http.redactAndTruncate(JSON.stringify(raw))}`;
      throw new LbdError('register.unexpected', message, { fields: { name } });
    }
    const [owner, service] = [textOf('owner'), textOf('service')];
    const describe = () =>
      this.#http.redactAndTruncate([owner, service].filter((text) => text !== '').join(' '));
    const isOurs = owner === this.#owner && service.includes('/');
    return {
      ip,
      id: 0,
      service: isOurs ? (service as ServiceKey) : undefined,
      // The record's description for messages. Formatted lazily, because there may be 200,000 records.
      get text() {
        return describe() || 'somebody';
      },
      hostName: textOf('hostname'),
    };
  }
}
