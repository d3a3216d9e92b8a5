import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import {
  compareIps,
  type Ip,
  type Prefix,
  parseIp,
  parsePrefix,
  prefixContains,
} from '../../../src/lib/ip.ts';

/**
 * A stand-in for NetBox with the part of its REST API that lbd uses. It pages, refuses and filters like NetBox: see
 * netbox/ipam/filtersets.py, models/ip.py and netbox/api/viewsets there.
 */

export type NetBoxRecord = {
  readonly id: number;
  readonly address: string;
  readonly description: string;
  readonly dns_name: string;
  readonly vrf: number | null;
  readonly status: string;
  readonly tenant?: unknown;
  readonly tags?: unknown;
};

type AddressRange = {
  readonly start_address: string;
  readonly end_address: string;
  /** NetBox has it since 4.3. */
  readonly mark_populated?: boolean;
};

export class NetBoxServer {
  records: readonly NetBoxRecord[] = [];
  prefixes: readonly string[] = [];
  ranges: readonly AddressRange[] = [];
  /** Whether the global table refuses a second record of an address. */
  isUnique = true;
  /** How it tells what is wrong with a list. */
  version: '4.6' | '4.7' = '4.6';
  /** A custom field of addresses that is required and has no default. */
  requiredField: string | undefined;
  /** Addresses that a script in NetBox refuses (`AbortRequest`). The answer does not say which ones they are. */
  refusesByScript: (ip: Ip) => boolean = () => false;
  /** `PROTECTION_RULES`: why no record may be deleted. */
  protection: string | undefined;
  /** `MAX_PAGE_SIZE`. */
  largestPage = 1_000;
  delayMs = 0;
  /** Answers each request instead of NetBox while it is set. */
  failure: { readonly status: number; readonly text: string } | undefined;
  /** The same for changes and deletions of single records. */
  changeFailure: NetBoxServer['failure'];
  authorization = 'Token 0123456789abcdef';
  /** The token may only read. */
  isReadOnly = false;
  /** Called before each request is carried out, with method and path. */
  onRequest: (request: string) => void = () => {};
  readonly requests: string[] = [];
  readonly #server = createServer((request, response) => {
    void this.#answer(request).then(({ status, body }) => {
      response.writeHead(status, { 'content-type': 'application/json' });
      response.end(typeof body === 'string' ? body : JSON.stringify(body));
    });
  });
  #nextId = 1;

  async listen(ip = '127.0.0.1'): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, ip, resolve));
    return `http://${ip}:${(this.#server.address() as AddressInfo).port}`;
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  add(fields: Partial<NetBoxRecord> & { readonly address: string }): NetBoxRecord {
    const record = {
      id: this.#nextId++,
      description: '',
      dns_name: '',
      vrf: null,
      status: 'active',
      ...fields,
    };
    this.records = [...this.records, record];
    return record;
  }

  async #answer(request: IncomingMessage): Promise<{ readonly status: number; readonly body: unknown }> {
    let text = '';
    for await (const chunk of request) text += chunk;
    if (this.delayMs > 0) await new Promise((resolve) => setTimeout(resolve, this.delayMs));
    const url = new URL(request.url ?? '/', 'http://netbox');
    const [method, path] = [request.method ?? '', url.pathname];
    this.requests.push(`${method} ${path}`);
    this.onRequest(`${method} ${path}`);
    if (this.failure !== undefined) return { status: this.failure.status, body: this.failure.text };
    if (request.headers.authorization !== this.authorization)
      return { status: 403, body: { detail: `Invalid token ${request.headers.authorization}` } };
    if (method === 'OPTIONS')
      return { status: 200, body: { renders: [], ...(this.isReadOnly ? {} : { actions: { POST: {} } }) } };
    if (path === '/api/ipam/prefixes/')
      return this.#page(url, this.prefixes.filter(prefixFilter(url)).map(toPrefix));
    if (path === '/api/ipam/ip-ranges/') return this.#page(url, this.ranges);
    if (path === '/api/ipam/ip-addresses/')
      return method === 'POST' ? this.#post(JSON.parse(text)) : this.#page(url, this.#found(url));
    const id = Number(/^\/api\/ipam\/ip-addresses\/(\d+)\/$/.exec(path)?.[1]);
    const record = this.records.find((each) => each.id === id);
    if (record === undefined)
      return { status: 404, body: { detail: 'No IPAddress matches the given query.' } };
    if (method === 'GET') return { status: 200, body: record };
    if (this.changeFailure !== undefined)
      return { status: this.changeFailure.status, body: this.changeFailure.text };
    const others = this.records.filter((each) => each !== record);
    if (method === 'DELETE') {
      if (this.protection !== undefined) return { status: 400, body: { detail: this.protection } };
      this.records = others;
      return { status: 204, body: '' };
    }
    const changed = { ...record, ...JSON.parse(text) };
    // The whole record is validated again.
    const errors = this.#errorsOf(changed, others);
    if (Object.keys(errors).length > 0) return { status: 400, body: errors };
    this.records = [...others, changed];
    return { status: 200, body: changed };
  }

  #found({ searchParams }: URL): readonly NetBoxRecord[] {
    const vrf = searchParams.get('vrf_id') ?? 'null';
    const parent = prefixOf(searchParams.get('parent'));
    const start = searchParams.get('description__isw')?.toLowerCase() ?? '';
    return this.records
      .filter((each) => String(each.vrf) === vrf && each.description.toLowerCase().startsWith(start))
      .filter(({ address }) => parent === undefined || prefixContains(parent, ipOf(address)))
      .toSorted((left, right) => left.id - right.id);
  }

  #page({ searchParams }: URL, all: readonly unknown[]): { readonly status: number; readonly body: unknown } {
    const limit = Math.min(Number(searchParams.get('limit') ?? 50), this.largestPage);
    const offset = Number(searchParams.get('offset') ?? 0);
    const results = all.slice(offset, offset + limit);
    const next = offset + limit < all.length ? `http://netbox.internal/?offset=${offset + limit}` : null;
    return { status: 200, body: { count: all.length, next, previous: null, results } };
  }

  /** All or none. */
  #post(given: unknown): { readonly status: number; readonly body: unknown } {
    const list = (Array.isArray(given) ? given : [given]) as (Partial<NetBoxRecord> & {
      readonly address: string;
    })[];
    if (list.some(({ address }) => this.refusesByScript(ipOf(address))))
      return { status: 400, body: { detail: 'Ask the network team.' } };
    const errors = list.map((each) => this.#errorsOf(each, this.records));
    const wrong = errors.flatMap((each, index) =>
      Object.keys(each).length > 0 ? [{ index, errors: each }] : [],
    );
    if (wrong.length > 0) {
      const detail = `${wrong.length} of ${list.length} objects could not be created.`;
      return { status: 400, body: this.version === '4.7' ? { detail, errors: wrong } : errors };
    }
    const made = list.map((each) => this.add(each));
    return { status: 201, body: Array.isArray(given) ? made : made[0] };
  }

  #errorsOf(
    { address, description = '', vrf = null, tenant, dns_name }: Partial<NetBoxRecord>,
    others: readonly NetBoxRecord[],
  ): object {
    const ip = ipOf(address ?? '');
    if (this.requiredField !== undefined)
      return { __all__: [`Missing required custom field '${this.requiredField}'.`] };
    if (dns_name?.endsWith('.invalid')) return { dns_name: ['A custom validator refuses this zone.'] };
    if (description.length > 200)
      return { description: ['Ensure this field has no more than 200 characters.'] };
    if (tenant !== undefined && (tenant as { slug: string }).slug !== 'edge')
      return { tenant: ['Related object not found using the provided attributes'] };
    const range = this.ranges.find(
      ({ start_address, end_address, mark_populated }) =>
        mark_populated === true &&
        compareIps(ipOf(start_address), ip) <= 0 &&
        compareIps(ip, ipOf(end_address)) <= 0,
    );
    if (range !== undefined)
      return { address: [`Cannot create IP address ${ip} inside range ${range.start_address}.`] };
    const same = others.some((each) => each.vrf === vrf && ipOf(each.address) === ip);
    return same && this.isUnique
      ? { address: [`Duplicate IP address found in global table: ${address}`] }
      : {};
  }
}

function ipOf(address: string): Ip {
  const ip = parseIp(address.replace(/\/.*/, ''));
  if (ip === undefined) throw new Error(`no address: ${address}`);
  return ip;
}

function prefixOf(text: string | null): Prefix | undefined {
  const prefix = text === null ? undefined : parsePrefix(text);
  return prefix?.ok ? prefix.value : undefined;
}

function toPrefix(prefix: string): object {
  return { prefix };
}

/** `contains`: the prefix itself and those around it; `within`: those in it. */
function prefixFilter({ searchParams }: URL): (text: string) => boolean {
  const [outer, inner] = [prefixOf(searchParams.get('within')), prefixOf(searchParams.get('contains'))];
  return (text) => {
    const prefix = prefixOf(text);
    if (prefix === undefined) return false;
    if (outer !== undefined) return prefix.length > outer.length && prefixContains(outer, prefix.network);
    return inner !== undefined && prefix.length <= inner.length && prefixContains(prefix, inner.network);
  };
}
