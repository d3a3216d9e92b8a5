/** Reads lbd's status ConfigMap and Services with the user's own kubeconfig. */

import { parseClusterStatus } from '../../daemon/status/cluster/parse.ts';
import { type ClusterStatus, JSON_ENTRY } from '../../daemon/status/cluster/types.ts';
import { isMissingRbacRule } from '../../kube/api-failure.ts';
import { ApiClient, ApiError, type ApiRequest } from '../../kube/io/api-client.ts';
import type { Credentials } from '../../kube/io/credentials/credentials.ts';
import { now } from '../../kube/io/get-once.ts';
import { DEFAULT_ACCESS, STATUS_CONFIG_MAP } from '../../kube/permissions.ts';
import { recordOf } from '../../kube/raw.ts';
import { LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { type KubeconfigOptions, openUserCredentials } from '../import/user-kubeconfig.ts';

export type ClusterOptions = KubeconfigOptions & { readonly leaseNamespace?: string };

/** Whose view a document is, and how old. `--json` prints it as `view`. */
export type View = Pick<ClusterStatus, 'allocator' | 'updatedAt' | 'staleAt'> & {
  readonly context: string;
  /** Negative if the allocator's clock is ahead. */
  readonly ageMs: number;
  readonly isStale: boolean;
  readonly isTruncated: boolean;
  /** The namespace to which the lists of Services and VIPs are limited, if any. */
  readonly namespace?: string;
};

export type Published = { readonly view: View; readonly status: ClusterStatus };

const READER_ROLE = 'lbd-status-reader';

export class UserCluster {
  readonly client: Pick<ApiClient, 'request'>;
  readonly credentials: Credentials;
  readonly #leaseNamespace: string;

  private constructor(options: ClusterOptions, io: CliIo) {
    const remedy = 'use --kubeconfig, or run this command on a host that has lbd';
    this.credentials = openUserCredentials(options, io, remedy);
    this.client = new ApiClient(this.credentials, now);
    this.#leaseNamespace = options.leaseNamespace ?? DEFAULT_ACCESS.leaseNamespace;
  }

  /** Runs `work`, and then closes the connections. Rejects with an LbdError if there is no usable kubeconfig. */
  static async use<T>(
    options: ClusterOptions,
    io: CliIo,
    work: (cluster: UserCluster) => Promise<T>,
  ): Promise<T> {
    const cluster = new UserCluster(options, io);
    try {
      return await work(cluster);
    } finally {
      cluster.credentials.close();
    }
  }

  /** Rejects with an LbdError if the document is missing or unreadable. */
  async published(): Promise<Published> {
    const namespace = this.#leaseNamespace;
    const { context } = this.credentials;
    const title = `the ConfigMap ${namespace}/${STATUS_CONFIG_MAP} in context "${context}"`;
    const grant =
      `grant the Role ${READER_ROLE}: kubectl -n ${namespace} create role ${READER_ROLE} --verb=get --resource=configmaps --resource-name=${STATUS_CONFIG_MAP}; ` +
      `kubectl -n ${namespace} create rolebinding ${READER_ROLE}-USER --role=${READER_ROLE} --user=USER`;
    let serverMs = Number.NaN;
    const raw = await this.#get('configmaps', namespace, STATUS_CONFIG_MAP, grant, ({ headers }) => {
      serverMs = Date.parse(headers.date ?? '');
    });
    if (raw === undefined) {
      const message = `${title} does not exist: lbd has not run in this cluster, may not write it, or has another --lease-namespace`;
      throw new LbdError('cli.no-status', message);
    }
    const parsed = parseClusterStatus(recordOf(recordOf(raw)['data'])[JSON_ENTRY]);
    if (!parsed.ok) throw new LbdError('cli.bad-status', `${JSON_ENTRY} of ${title} ${parsed.error}`);
    const { allocator, updatedAt, staleAt, omitted } = parsed.value;
    // The API server's clock is more likely to agree with the allocator's than a laptop's is.
    const nowMs = Number.isNaN(serverMs) ? Date.now() : serverMs;
    const ageMs = nowMs - Date.parse(updatedAt);
    const isStale = nowMs > Date.parse(staleAt);
    return {
      view: { context, allocator, updatedAt, staleAt, ageMs, isStale, isTruncated: omitted !== undefined },
      status: parsed.value,
    };
  }

  /** Resolves with the raw Service, or with undefined if it does not exist. */
  service(namespace: string, name: string): Promise<unknown> {
    const grant = `grant the ClusterRole view: kubectl -n ${namespace} create rolebinding view-USER --clusterrole=view --user=USER`;
    return this.#get('services', namespace, name, grant);
  }

  async #get(
    resource: string,
    namespace: string,
    name: string,
    grant: string,
    onResponse: NonNullable<ApiRequest['onResponse']> = () => {},
  ): Promise<unknown> {
    const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/${resource}/${encodeURIComponent(name)}`;
    try {
      return await this.client.request({ verb: 'get', resource, method: 'GET', path, onResponse });
    } catch (error) {
      if (error instanceof ApiError && error.failure.status === 404) return undefined;
      throw withGrant(error, grant);
    }
  }
}

/** Adds to an RBAC denial how to grant the permission. Returns other errors unchanged. */
export function withGrant(error: unknown, grant: string): unknown {
  if (!(error instanceof ApiError) || error.failure.status !== 403 || !isMissingRbacRule(error.failure))
    return error;
  return new LbdError(
    'cli.cluster-denied',
    `permission denied: ${error.failure.message}; an admin can ${grant}`,
  );
}
