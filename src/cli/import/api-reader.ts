/** Lists objects of any kind from the API server, in the form that the conversion reads. */

import { type ApiClient, ApiError } from '../../kube/io/api-client.ts';
import { fullListOf, type RawRecord, recordOf } from '../../kube/raw.ts';
import { resourcePath } from '../../kube/resource-paths.ts';
import { LbdError } from '../../lib/errors.ts';
import type { ObjectName } from './project.ts';
import { toResource } from './read.ts';
import type { Resource } from './types.ts';

export type Client = Pick<ApiClient, 'request'>;

type Endpoint = { readonly apiVersion: string; readonly plural: string };

const TIMEOUT_MS = 30_000;
const OBJECTS_PER_PAGE = 250;
/** Enough for the 150,000 pods that Kubernetes supports. */
const MAX_PAGES = 1_000;

/** Failed requests reject with an LbdError. A kind that the server does not have is not a failure. */
export class ApiReader {
  readonly #client: Client;
  /** The discovery documents, by path. */
  readonly #documents = new Map<string, Promise<RawRecord>>();

  constructor(client: Client) {
    this.#client = client;
  }

  /** Lists a type such as `metallb.io/BGPPeer` in all namespaces, and keeps the objects that `isWanted` accepts. */
  async list(type: string, isWanted = (_: Resource) => true): Promise<readonly Resource[]> {
    const [kind = '', group] = type.split('/').reverse();
    const endpoint = await this.#endpointOf(kind, group);
    if (endpoint === undefined) return [];
    const { apiVersion, plural } = endpoint;
    const [root, name] = group === undefined ? ['api', plural] : ['apis', `${plural}.${group}`];
    const resources: Resource[] = [];
    let token = '';
    for (let count = 0; count < MAX_PAGES; count++) {
      const query = `limit=${OBJECTS_PER_PAGE}&continue=${encodeURIComponent(token)}`;
      const page = await this.#get('list', name, `/${root}/${apiVersion}/${plural}?${query}`);
      const items = fullListOf(page['items']).map((item) => ({ ...recordOf(item), apiVersion, kind }));
      resources.push(...items.flatMap((item) => toResource(item) ?? []).filter(isWanted));
      token = String(recordOf(page['metadata'])['continue'] ?? '');
      if (token === '') return resources;
    }
    throw new LbdError('cli.import-failed', `cannot list ${name}: got more than ${MAX_PAGES} pages`);
  }

  /** Returns the ConfigMap, or nothing if it does not exist. */
  async configMap(name: ObjectName): Promise<readonly Resource[]> {
    const { resource, path } = resourcePath('ConfigMap', name);
    try {
      const found = toResource(await this.#get('get', resource, path));
      return found === undefined ? [] : [found];
    } catch (error) {
      if (error instanceof ApiError && error.failure.status === 404) return [];
      throw error;
    }
  }

  /**
   * Finds the first version that has the kind, in the server's order of preference, as kubectl does. An older version may need the
   * project's conversion webhook, which is down while its controller is scaled to 0.
   */
  async #endpointOf(kind: string, group: string | undefined): Promise<Endpoint | undefined> {
    if (group === undefined) return { apiVersion: 'v1', plural: `${kind.toLowerCase()}s` };
    const entry = (await this.#discover('/apis', 'groups')).find(({ name }) => name === group);
    for (const { version } of fullListOf(entry?.['versions']).map(recordOf)) {
      const apiVersion = `${group}/${encodeURIComponent(String(version))}`;
      const served = await this.#discover(`/apis/${apiVersion}`, 'resources');
      const found = served.find((each) => each['kind'] === kind && !String(each['name']).includes('/'));
      if (found !== undefined) return { apiVersion, plural: encodeURIComponent(String(found['name'])) };
    }
    return undefined;
  }

  async #discover(path: string, key: string): Promise<readonly RawRecord[]> {
    const document = this.#documents.get(path) ?? this.#get('get', path, path);
    this.#documents.set(path, document);
    return fullListOf((await document)[key]).map(recordOf);
  }

  async #get(verb: string, resource: string, path: string): Promise<RawRecord> {
    return recordOf(
      await this.#client.request({ verb, resource, method: 'GET', path, timeoutMs: TIMEOUT_MS }),
    );
  }
}
