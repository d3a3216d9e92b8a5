/** A client for the REST API of NetBox 3.4 to 4.7. */

import type { ExternalIpamConfig } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import {
  compareIps,
  FAMILY_BITS,
  familyOf,
  formatPrefix,
  type Ip,
  type IpRange,
  type Prefix,
  parseIp,
  parsePrefix,
  prefixOf,
  rangeContains,
} from '../../lib/ip.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import { coveringPrefixes } from '../external/covering.ts';
import { formatTag, type OwnerTag, taggedService } from '../external/owner-tag.ts';
import type {
  IpamClient,
  IpamContent,
  IpamPool,
  IpamRecord,
  RefusedRecord,
  WantedRecord,
} from '../external/types.ts';
import { IpamHttp, inParallel } from './external-http.ts';

const ADDRESSES_PATH = '/api/ipam/ip-addresses/';
/** NetBox's default maximum page size. A server may return fewer records. */
const PAGE_SIZE = 1_000;
const MAX_PAGES = 500;
const MAX_RECORDS = 200_000;
const RECORDS_PER_POST = 100;
const PREFIX_CACHE_MS = 10 * 60_000;

type Fields = Readonly<Record<string, unknown>>;

export class NetBox implements IpamClient {
  readonly #config: ExternalIpamConfig;
  readonly #tag: OwnerTag;
  readonly #http: IpamHttp;
  /** The NetBox prefixes that overlap the pools. Fetched when a new record needs its prefix length. */
  #netboxPrefixes: Promise<ReadonlySet<string>> | undefined;
  #prefixesExpireAt: Instant = instant(0);
  #poolPrefixes: readonly Prefix[] = [];

  constructor(config: ExternalIpamConfig, tag: OwnerTag) {
    this.#config = config;
    this.#tag = tag;
    // NetBox's REST API page shows the URL with /api, which the paths here already have.
    const url = config.url.replace(/(?<!\/)\/api$/, '');
    this.#http = new IpamHttp({ ...config, url }, (token) =>
      token.startsWith('nbt_') ? `Bearer ${token}` : `Token ${token}`,
    );
  }

  async read(pools: readonly IpamPool[]): Promise<IpamContent> {
    const poolPrefixes = pools.flatMap(({ ranges }) => ranges.flatMap(coveringPrefixes));
    const havePoolsChanged =
      poolPrefixes.map(formatPrefix).join() !== this.#poolPrefixes.map(formatPrefix).join();
    if (havePoolsChanged || bootTimeMs() >= this.#prefixesExpireAt) this.#netboxPrefixes = undefined;
    this.#poolPrefixes = poolPrefixes;
    const queries = [
      ...poolPrefixes.map((prefix) => ({ parent: formatPrefix(prefix) })),
      // Also find lbd's records that are now outside all pools.
      { description__isw: formatTag(this.#tag) },
    ];
    const [ranges, lists] = await Promise.all([
      this.#fetchAllPages('/api/ipam/ip-ranges/', {}),
      inParallel(queries, (query) => this.#fetchAllPages(ADDRESSES_PATH, query)),
    ]);
    const records = await runInSlices(this.#recordsOf(lists.flat()));
    if (records.length > MAX_RECORDS)
      throw this.#responseError(`expected at most ${MAX_RECORDS} records of its pools`);
    const fullyUsedRanges = ranges
      .flatMap((range) => populatedRange(range, pools))
      .sort((left, right) => compareIps(left.first, right.first));
    return { records, fullyUsedRanges };
  }

  async create(records: readonly WantedRecord[]): Promise<readonly RefusedRecord[]> {
    if (records.length === 0) return [];
    if (this.#netboxPrefixes === undefined) {
      this.#netboxPrefixes = this.#readPrefixes();
      this.#prefixesExpireAt = after(bootTimeMs(), PREFIX_CACHE_MS);
    }
    const prefixes = await this.#netboxPrefixes.catch((error: unknown) => {
      this.#netboxPrefixes = undefined;
      throw error;
    });
    const refused: RefusedRecord[] = [];
    for (let at = 0; at < records.length; at += RECORDS_PER_POST)
      refused.push(...(await this.#createBatch(records.slice(at, at + RECORDS_PER_POST), prefixes)));
    return refused;
  }

  async update(record: IpamRecord, wanted: WantedRecord): Promise<string | undefined> {
    if (!(await this.#isStillOurs(record))) return undefined;
    const { hostName } = wanted;
    const change = { description: formatTag(this.#tag, wanted.service) };
    const body = hostName === undefined ? change : { ...change, dns_name: hostName };
    return this.#patchOrDelete('PATCH', record, body);
  }

  async remove(record: IpamRecord): Promise<string | undefined> {
    return (await this.#isStillOurs(record)) ? this.#patchOrDelete('DELETE', record) : undefined;
  }

  /** Whether the token may create records. NetBox's OPTIONS response lists POST only for such tokens (netbox/api/metadata.py). */
  async mayWrite(): Promise<boolean | undefined> {
    const { body } = await this.#http.request('OPTIONS', ADDRESSES_PATH);
    const { renders, actions } = fieldsOf(body);
    return renders === undefined ? undefined : 'POST' in fieldsOf(actions);
  }

  close(): void {
    this.#http.close();
  }

  /** Patches or deletes a record. Returns NetBox's reason if it refuses. NetBox validates the whole record, even unchanged fields. */
  async #patchOrDelete(
    method: 'PATCH' | 'DELETE',
    { id }: IpamRecord,
    change?: Fields,
  ): Promise<string | undefined> {
    const path = `${ADDRESSES_PATH}${id}/`;
    const { status, body } = await this.#http.request(method, path, change, [400, 403, 404, 409]);
    return status < 400 || status === 404 ? undefined : this.#http.redactAndTruncate(errorsText(body));
  }

  /** Creates a batch of records. NetBox accepts all or none, so after a refusal this sends the valid ones again. */
  async #createBatch(
    records: readonly WantedRecord[],
    prefixes: ReadonlySet<string>,
  ): Promise<readonly RefusedRecord[]> {
    const refusal = await this.#postBatch(records, prefixes);
    return refusal === undefined ? [] : this.#retryValidRecords(refusal, records, prefixes);
  }

  /** Sends all records in one request. Resolves with the response body if NetBox refuses them. */
  async #postBatch(records: readonly WantedRecord[], prefixes: ReadonlySet<string>): Promise<unknown> {
    if (records.length === 0) return undefined;
    const sent = records.map((record) => this.#requestBody(record, prefixes));
    const { status, body } = await this.#http.request('POST', ADDRESSES_PATH, sent, [400]);
    return status === 400 ? body : undefined;
  }

  async #retryValidRecords(
    refusal: unknown,
    records: readonly WantedRecord[],
    prefixes: ReadonlySet<string>,
  ): Promise<readonly RefusedRecord[]> {
    const errors = errorsByIndex(refusal, records.length);
    if (errors.size === 0) return this.#postHalves(errorsText(refusal), records, prefixes);
    const refused = records.flatMap(({ ip, service }, index) => {
      const error = errors.get(index);
      if (error === undefined) return [];
      return [
        {
          ip,
          service,
          reason: this.#http.redactAndTruncate(errorsText(error)),
          isAboutAddress: 'address' in fieldsOf(error),
        },
      ];
    });
    const reasons = new Set(refused.map(({ reason, isAboutAddress }) => (isAboutAddress ? '' : reason)));
    const [reason] = reasons;
    // Tenants choose host names, so invalid ones must not fail the records of other Services (safety rule 14).
    const hasHostNameError = errors.values().some((error) => 'dns_name' in fieldsOf(error));
    if (
      refused.length > 1 &&
      refused.length === records.length &&
      reasons.size === 1 &&
      reason &&
      !hasHostNameError
    )
      throw this.#responseError(`it refuses every record: ${reason}`);
    const others = records.filter((_, index) => !errors.has(index));
    return [...refused, ...(await this.#createBatch(others, prefixes))];
  }

  /** Finds the bad records of a refused batch by sending each half again. Throws if NetBox appears to refuse every record. */
  async #postHalves(
    reason: string,
    records: readonly WantedRecord[],
    prefixes: ReadonlySet<string>,
  ): Promise<readonly RefusedRecord[]> {
    const middle = Math.ceil(records.length / 2);
    const halves: (readonly WantedRecord[])[] = [records.slice(0, middle), records.slice(middle)];
    const refusals: unknown[] = [];
    for (const half of halves) refusals.push(await this.#postBatch(half, prefixes));
    const isSameRefusal = (refusal: unknown) => refusal !== undefined && errorsText(refusal) === reason;
    if (refusals.every(isSameRefusal)) {
      const [first = [], ...others] = halves;
      const refusal = await this.#postBatch(first.slice(0, 1), prefixes);
      if (isSameRefusal(refusal))
        throw this.#responseError(`it refuses every record: ${this.#http.redactAndTruncate(reason)}`);
      if (refusal === undefined) halves.splice(0, 2, first.slice(1), ...others);
    }
    const refused: RefusedRecord[] = [];
    for (const [index, half] of halves.entries())
      if (refusals[index] !== undefined)
        refused.push(...(await this.#retryValidRecords(refusals[index], half, prefixes)));
    return refused;
  }

  #requestBody({ ip, service, hostName }: WantedRecord, prefixes: ReadonlySet<string>): Fields {
    const { vrf, tenant, tags = [] } = this.#config;
    const bits = FAMILY_BITS[familyOf(ip)];
    let length = bits;
    while (length > 0 && !prefixes.has(formatPrefix(prefixOf(ip, length)))) length--;
    return {
      address: `${ip}/${length === 0 ? bits : length}`,
      status: 'active',
      description: formatTag(this.#tag, service),
      ...(hostName === undefined ? {} : { dns_name: hostName }),
      ...(vrf === undefined ? {} : { vrf }),
      ...(tenant === undefined ? {} : { tenant: { slug: tenant } }),
      ...(tags.length === 0 ? {} : { tags: tags.map((slug) => ({ slug })) }),
    };
  }

  /** Whether the record is still marked as lbd's. Fetches it again, because another user may have changed it. */
  async #isStillOurs({ id }: IpamRecord): Promise<boolean> {
    const { status, body } = await this.#http.request('GET', `${ADDRESSES_PATH}${id}/`, undefined, [404]);
    return status !== 404 && taggedService(this.#tag, textOf(fieldsOf(body), 'description')) !== undefined;
  }

  async #readPrefixes(): Promise<ReadonlySet<string>> {
    const queries = this.#poolPrefixes
      .map(formatPrefix)
      .flatMap((prefix) => [{ contains: prefix }, { within: prefix }]);
    const lists = await inParallel(queries, (query) => this.#fetchAllPages('/api/ipam/prefixes/', query));
    const prefixes = lists.flat().flatMap((each) => {
      const prefix = parsePrefix(textOf(each, 'prefix'));
      return prefix.ok ? [formatPrefix(prefix.value)] : [];
    });
    return new Set(prefixes);
  }

  /** Fetches all pages of a list by offset, not by NetBox's `next` URL, whose host name may resolve only on the server. */
  async #fetchAllPages(path: string, query: Readonly<Record<string, string>>): Promise<readonly Fields[]> {
    const { vrf } = this.#config;
    const records: Fields[] = [];
    for (let page = 0; page < MAX_PAGES && records.length <= MAX_RECORDS; page++) {
      const parameters = new URLSearchParams({
        ...query,
        vrf_id: String(vrf ?? 'null'),
        ordering: 'id',
        limit: String(PAGE_SIZE),
        offset: String(records.length),
      });
      const { body } = await this.#http.request('GET', `${path}?${parameters}`);
      const { results, next } = fieldsOf(body);
      if (!Array.isArray(results) || results.length > PAGE_SIZE)
        throw this.#responseError(
          `${path} did not return a list of at most ${PAGE_SIZE} records; is this the URL of NetBox?`,
        );
      records.push(...results.map(fieldsOf));
      if (next === null || next === undefined || results.length === 0) return records;
    }
    throw this.#responseError(`${path} has more than ${MAX_RECORDS} records or ${MAX_PAGES} pages`);
  }

  /** Parses NetBox's records and removes duplicates, because several queries may return the same record. */
  *#recordsOf(rawRecords: readonly Fields[]): Generator<undefined, readonly IpamRecord[]> {
    const records = new Map<number, IpamRecord>();
    for (const fields of rawRecords) {
      const record = this.#parseRecord(fields);
      if (record !== undefined) records.set(record.id, record);
      yield;
    }
    return [...records.values()];
  }

  #parseRecord(fields: Fields): IpamRecord | undefined {
    const { id } = fields;
    const ip = parseIp(textOf(fields, 'address').replace(/\/.*/, ''));
    if (ip === undefined || typeof id !== 'number') return undefined;
    const description = textOf(fields, 'description');
    const hostName = textOf(fields, 'dns_name');
    const quote = () => this.#http.redactAndTruncate(description || hostName);
    return {
      ip,
      id,
      service: taggedService(this.#tag, description),
      // The record's description for messages. Formatted lazily, because there may be 200,000 records.
      get text() {
        return quote() || `record ${id}`;
      },
      hostName,
    };
  }

  #responseError(what: string): LbdError {
    const { name, url } = this.#config;
    return new LbdError('register.unexpected', `${name} (${url}): ${what}`, { fields: { name } });
  }
}

/**
 * Maps the indexes of a refused batch to their errors. Empty if the response names no record.
 *
 *   NetBox 4.7            {"detail": "1 of 3 …", "errors": [{"index": 1, "errors": {"address": ["Duplicate …"]}}]}
 *   before                [{}, {"address": ["Duplicate …"]}, {}]
 *   some errors, always   {"detail": "…"}
 */
function errorsByIndex(response: unknown, count: number): ReadonlyMap<number, unknown> {
  const { errors } = fieldsOf(response);
  const entries: readonly (readonly [unknown, unknown])[] = Array.isArray(errors)
    ? errors.map(fieldsOf).map((each) => [each['index'], each['errors']])
    : Array.isArray(response)
      ? [...response.entries()].filter(([, each]) => Object.keys(fieldsOf(each)).length > 0)
      : [];
  const validEntries = entries.flatMap(([index, each]) =>
    typeof index === 'number' && index >= 0 && index < count ? [[index, each] as const] : [],
  );
  return new Map(validEntries.length === 0 && count === 1 ? [[0, response]] : validEntries);
}

/** `{"tenant": ["Not found."], "__all__": ["Wrong."]}` becomes `tenant: Not found. Wrong.` */
function errorsText(errors: unknown): string {
  const textOfOne = (value: unknown): string =>
    typeof value === 'string'
      ? value
      : Array.isArray(value)
        ? value.map(textOfOne).join(' ')
        : JSON.stringify(value);
  if (typeof errors !== 'object' || errors === null || Array.isArray(errors)) return textOfOne(errors ?? '');
  const isGeneralError = (key: string) => ['__all__', 'non_field_errors', 'detail'].includes(key);
  const texts = Object.entries(errors).map(([key, value]) =>
    isGeneralError(key) ? textOfOne(value) : `${key}: ${textOfOne(value)}`,
  );
  return texts.join(' ');
}

/** Returns the NetBox IP range if it is marked as fully used. Before 4.3 there is no mark: a range counts unless it encloses a pool. */
function populatedRange(fields: Fields, pools: readonly IpamPool[]): readonly IpRange[] {
  const [first, last] = ['start_address', 'end_address'].map((key): Ip | undefined =>
    parseIp(textOf(fields, key).replace(/\/.*/, '')),
  );
  if (first === undefined || last === undefined) return [];
  const enclosesPool = ({ ranges }: IpamPool) => {
    const ofFamily = ranges.filter((range) => familyOf(range.first) === familyOf(first));
    const isInside = (range: IpRange) =>
      rangeContains({ first, last }, range.first) && rangeContains({ first, last }, range.last);
    return ofFamily.length > 0 && ofFamily.every(isInside);
  };
  const isPopulated = fields['mark_populated'] ?? !pools.some(enclosesPool);
  return isPopulated === true ? [{ first, last }] : [];
}

function fieldsOf(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {};
}

function textOf(fields: Fields, key: string): string {
  const value = fields[key];
  return typeof value === 'string' ? value : '';
}
