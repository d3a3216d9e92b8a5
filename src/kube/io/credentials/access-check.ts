/** The Kubernetes part of `lbd check`: validates the kubeconfig, contacts the API server, and reviews each of lbd's permissions. */

import type { IncomingMessage } from 'node:http';
import { performance } from 'node:perf_hooks';
import { TLSSocket } from 'node:tls';
import type { KubernetesConfig } from '../../../config/types.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import type { Prefix } from '../../../lib/ip.ts';
import { type Logger, SILENT_LOGGER } from '../../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { type AccountToken, parseAccountToken, type TokenStatus, tokenStatus } from '../../account-token.ts';
import { CLUSTER_SERVICE } from '../../cluster-identity.ts';
import { ClusterIps } from '../../cluster-ips.ts';
import {
  endpointSliceItem,
  foreignFinalizersOf,
  namespaceItem,
  nodeItem,
  serviceItem,
} from '../../objects.ts';
import {
  ACCOUNT_NAME,
  EGRESS_PERMISSIONS,
  nameOf,
  namespaceOf,
  PERMISSIONS,
  type Permission,
  STATUS_PERMISSIONS,
} from '../../permissions.ts';
import { fullListOf, recordOf, shortTextOf } from '../../raw.ts';
import type { EndpointSlice, NamespaceLabels, Node, Service } from '../../types.ts';
import { ApiClient, ApiError } from '../api-client.ts';
import { now } from '../get-once.ts';
import { SERVICE_CIDRS_REQUEST } from '../service-cidrs.ts';
import { Credentials } from './credentials.ts';
import type { CertificateStatus } from './tls-material.ts';
import { readRenewedToken } from './token-renewal.ts';

const OBJECTS_PER_PAGE = 250;
const MAX_CONTINUE_LENGTH = 4_096;

export type AccessCheckOptions = {
  readonly config: Pick<KubernetesConfig, 'kubeconfig' | 'context' | 'leaseNamespace' | 'configMap'>;
  readonly stateDirectory: string;
  readonly node?: string;
  /** Whether a pool has a `namespace_selector`. If false, the permissions for Namespaces are not checked. */
  readonly selectsNamespaces?: boolean;
  /** If true, also check the permissions for egress IPs. */
  readonly hasEgress?: boolean;
  /** Check only the kubeconfig, without sending requests. */
  readonly isOffline: boolean;
  /** The timeout of each request. Requests share no deadline: one that got only a remainder would fail although the server works. */
  readonly timeoutMs: number;
  /** If set, also list the Services, with this timeout instead. */
  readonly listTimeoutMs?: number | undefined;
};

export type ListedService = {
  readonly key: string;
  /** Undefined for a Service that lbd does not store, such as a plain ClusterIP Service. */
  readonly service: Service | undefined;
  readonly foreignFinalizers: readonly string[];
};

export type ClusterReport = {
  readonly services: readonly ListedService[];
  /** The labels of all namespaces. Undefined if no pool needs them, or they could not be listed. */
  readonly namespaces: NamespaceLabels | undefined;
};

export type AccessReport = {
  readonly kubeconfig: KubeconfigReport;
  /** The result of contacting the API server. Undefined if no request was sent. */
  readonly api: ApiReport | undefined;
};

export type KubeconfigReport =
  | {
      readonly kind: 'usable';
      readonly server: string;
      readonly proxyUrl?: string | undefined;
      readonly token: TokenStatus | undefined;
      readonly certificate?: CertificateStatus | undefined;
    }
  /** The current user may not read the kubeconfig or a `file` that it refers to. The daemon may have that permission. */
  | { readonly kind: 'unseen'; readonly file?: string }
  | { readonly kind: 'missing'; readonly problem: string }
  /** The kubeconfig is invalid, or its credentials are. `server` is absent if it could not be read from the file. */
  | { readonly kind: 'unusable'; readonly problem: string; readonly server?: string };

/** What the headers and TLS session of a response reveal about the API server's clock and certificate. */
export type ResponseInfo = {
  /** How far this host's clock is ahead of the server's, accurate to a second. Undefined without a Date header. */
  readonly clockAheadMs: number | undefined;
  /** The remaining validity of the server's certificate. Undefined without TLS. */
  readonly serverCertificateMs: number | undefined;
};

export type ApiReport =
  | {
      readonly kind: 'answers';
      /** The Kubernetes version, such as `v1.36.0`, if the server reports it. */
      readonly version: string | undefined;
      readonly tookMs: number;
      readonly responseInfo?: ResponseInfo;
      readonly checkedCount: number;
      readonly missing: readonly Permission[];
      /** lbd may not write the status ConfigMap. That permission is optional, so it is in neither `missing` nor `checkedCount`. */
      readonly isStatusForbidden?: true;
      /** All Nodes of the cluster. Set only if no Node has this host's name. */
      readonly nodesIfHostUnknown?: readonly Node[] | undefined;
      /** All Nodes of the cluster. Undefined if they could not be listed in time. */
      readonly nodes?: readonly Node[] | undefined;
      /** The clusterIP ranges, as far as they could be read or inferred. */
      readonly clusterIps?: readonly Prefix[];
      /** The API servers' own EndpointSlice, if it could be read. */
      readonly serverEndpoints?: EndpointSlice | undefined;
      /** The Services, or why listing them failed. Present only with `listTimeoutMs`. */
      readonly cluster?: Result<ClusterReport, string>;
    }
  | { readonly kind: 'failed'; readonly problem: string };

/** Checks the kubeconfig, the API server and lbd's permissions. Never rejects: all problems are in the result. */
export async function checkAccess(options: AccessCheckOptions): Promise<AccessReport> {
  const problems: string[] = [];
  let credentials: Credentials;
  try {
    credentials = openCredentials(options, problems);
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return { kubeconfig: kubeconfigProblem(error), api: undefined };
  }
  try {
    const unusable = await checkCredentials(credentials);
    if (unusable !== undefined) return { kubeconfig: unusable, api: undefined };
    const text = credentials.accountToken();
    const token = text === undefined ? undefined : parseAccountToken(text);
    const kubeconfig = {
      kind: 'usable',
      server: credentials.server,
      proxyUrl: credentials.proxyUrl,
      token: token && tokenStatus(token, Date.now(), undefined),
      certificate: credentials.certificate(Date.now()),
    } as const;
    if (options.isOffline) return { kubeconfig, api: undefined };
    const api = await queryApi(new ApiClient(credentials, now), options, token);
    if (api.kind === 'answers' || problems.length === 0) return { kubeconfig, api };
    // Add the warnings about the credentials to the error. For example, an unreadable token file explains a 401.
    return { kubeconfig, api: { ...api, problem: `${api.problem}; ${problems.join('; ')}` } };
  } finally {
    credentials.close();
  }
}

async function checkCredentials(credentials: Credentials): Promise<KubeconfigReport | undefined> {
  const { anonymousReason, server } = credentials;
  // Require credentials only for HTTPS. Plain HTTP means a local proxy with its own credentials, such as "kubectl proxy".
  if (anonymousReason !== undefined && server.startsWith('https:'))
    return { kind: 'unusable', problem: anonymousReason, server };
  try {
    await credentials.checkFiles();
    return undefined;
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    const file = error.fields['unseen'];
    return typeof file === 'string'
      ? { kind: 'unseen', file }
      : { kind: 'unusable', problem: error.message, server };
  }
}

function openCredentials({ config, stateDirectory }: AccessCheckOptions, problems: string[]): Credentials {
  const logger: Logger = {
    ...SILENT_LOGGER,
    warn: ({ problem }) => void problems.push(String(problem)),
  };
  return new Credentials({
    path: config.kubeconfig,
    context: config.context,
    logger,
    now,
    renewedToken: readRenewedToken(stateDirectory),
  });
}

function kubeconfigProblem(error: LbdError): KubeconfigReport {
  const cause = error.cause;
  const errno = cause instanceof Error && 'code' in cause ? cause.code : undefined;
  if (errno === 'EACCES') return { kind: 'unseen' };
  return { kind: errno === 'ENOENT' ? 'missing' : 'unusable', problem: errorText(error) };
}

async function queryApi(
  client: ApiClient,
  options: AccessCheckOptions,
  token: AccountToken | undefined,
): Promise<ApiReport> {
  const startedAt = performance.now();
  try {
    const { timeoutMs } = options;
    let responseInfo: ResponseInfo | undefined;
    const request = {
      verb: 'get',
      resource: '/version',
      method: 'GET',
      path: '/version',
      timeoutMs,
      onResponse: (response: IncomingMessage) => {
        responseInfo = responseInfoOf(response, Date.now());
      },
    } as const;
    const version = shortTextOf(recordOf(await client.request(request))['gitVersion'], 64);
    const tookMs = performance.now() - startedAt;
    // Check only the permissions that this configuration needs. For example, only an expiring ServiceAccount token is renewed.
    const permissions = [...PERMISSIONS, ...(options.hasEgress === true ? EGRESS_PERMISSIONS : [])].filter(
      ({ scope, resource }) =>
        (scope !== 'self' || token !== undefined) &&
        (resource !== 'namespaces' || options.selectsNamespaces !== false) &&
        (scope !== 'config-map' || options.config.configMap !== undefined),
    );
    const allowed = await Promise.all(
      permissions.map((permission) => isAllowed(client, permission, options.config, token, timeoutMs)),
    );
    const denied = permissions.filter((_, index) => allowed[index] === false);
    const missing = denied.filter((permission) => !STATUS_PERMISSIONS.includes(permission));
    const mayList = !missing.some(({ verb, resource }) => verb === 'list' && resource === 'nodes');
    const clusterIps = new ClusterIps();
    const [listed, cluster, serverEndpoints] = await Promise.all([
      mayList ? listAll(client, 'nodes', (raw) => nodeItem(raw)?.value, timeoutMs) : undefined,
      options.listTimeoutMs === undefined
        ? undefined
        : listCluster(client, clusterIps, options.selectsNamespaces === true, options.listTimeoutMs),
      readServerEndpoints(client, timeoutMs),
      readServiceCidrs(client, clusterIps, timeoutMs),
    ]);
    const nodes = listed?.ok ? listed.value : undefined;
    const isKnown = options.node === undefined || nodes?.some(({ name }) => name === options.node) === true;
    const nodesIfHostUnknown = isKnown ? undefined : nodes;
    const checkedCount = permissions.length - STATUS_PERMISSIONS.length;
    return {
      kind: 'answers',
      version,
      tookMs,
      ...(responseInfo && { responseInfo }),
      checkedCount,
      missing,
      ...(denied.length > missing.length && { isStatusForbidden: true }),
      nodes,
      nodesIfHostUnknown,
      clusterIps: clusterIps.ranges,
      serverEndpoints,
      ...(cluster && { cluster }),
    };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    return { kind: 'failed', problem: errorText(error) };
  }
}

function responseInfoOf({ headers, socket }: IncomingMessage, nowMs: number): ResponseInfo {
  const serverMs = Date.parse(headers.date ?? '');
  const isTls = socket instanceof TLSSocket;
  return {
    // The Date header has whole seconds, so the server's time may be up to one second later.
    clockAheadMs: Number.isNaN(serverMs) ? undefined : excessMs(nowMs - serverMs, 1_000),
    serverCertificateMs: isTls ? remainingValidityMs(socket.getPeerCertificate(), nowMs) : undefined,
  };
}

/** Returns by how much `differenceMs` lies outside the range from 0 to `rangeMs`. */
function excessMs(differenceMs: number, rangeMs: number): number {
  return differenceMs < 0 ? differenceMs : Math.max(0, differenceMs - rangeMs);
}

/** Returns the certificate's remaining validity. Node.js passes null or an empty object if there is no certificate. */
function remainingValidityMs(certificate: object | null, nowMs: number): number | undefined {
  const until =
    certificate !== null && 'valid_to' in certificate ? Date.parse(String(certificate.valid_to)) : NaN;
  return Number.isNaN(until) ? undefined : until - nowMs;
}

/** Lists the Services, and the namespace labels if a pool needs them. */
async function listCluster(
  client: ApiClient,
  clusterIps: ClusterIps,
  selectsNamespaces: boolean,
  timeoutMs: number,
): Promise<Result<ClusterReport, string>> {
  const [services, namespaces] = await Promise.all([
    listAll(
      client,
      'services',
      (raw) => {
        clusterIps.observeService(raw);
        return listedService(raw);
      },
      timeoutMs,
    ),
    selectsNamespaces
      ? listAll(client, 'namespaces', (raw) => namespaceItem(raw)?.value, timeoutMs)
      : fail('not needed'),
  ]);
  if (!services.ok) return services;
  const labels = namespaces.ok
    ? new Map(namespaces.value.map(({ name, labels: namespaceLabels }) => [name, namespaceLabels]))
    : undefined;
  return ok({ services: services.value, namespaces: labels });
}

/** Reads the API servers' EndpointSlice with `list`, because lbd has no `get` permission. */
async function readServerEndpoints(client: ApiClient, timeoutMs: number): Promise<EndpointSlice | undefined> {
  const [namespace, name] = CLUSTER_SERVICE.split('/');
  const path = `/apis/discovery.k8s.io/v1/namespaces/${namespace}/endpointslices?fieldSelector=metadata.name%3D${name}`;
  const request = { verb: 'list', resource: 'endpointslices', method: 'GET', path, timeoutMs } as const;
  try {
    const [slice] = fullListOf(recordOf(await client.request(request))['items']);
    return endpointSliceItem(slice)?.value;
  } catch (error) {
    if (error instanceof ApiError) return undefined;
    throw error;
  }
}

/** Reads the clusterIP ranges. Ignores errors: API servers before 1.33 have no ServiceCIDRs, and lbd's role may not allow it. */
async function readServiceCidrs(client: ApiClient, clusterIps: ClusterIps, timeoutMs: number): Promise<void> {
  try {
    clusterIps.setServiceCidrs(await client.request({ ...SERVICE_CIDRS_REQUEST, timeoutMs }));
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
  }
}

export function listedService(raw: unknown): ListedService | undefined {
  const item = serviceItem(raw);
  if (item === undefined) return undefined;
  return {
    key: item.key,
    service: item.value,
    foreignFinalizers: foreignFinalizersOf(recordOf(recordOf(raw)['metadata'])).foreignFinalizers ?? [],
  };
}

/** Lists in pages, because all objects of a large cluster exceed the response size limit. Requests no page after `timeoutMs`. */
async function listAll<Value>(
  client: ApiClient,
  resource: 'nodes' | 'services' | 'namespaces',
  toValue: (raw: unknown) => Value | undefined,
  timeoutMs: number,
): Promise<Result<readonly Value[], string>> {
  const values: Value[] = [];
  let continueToken = '';
  const deadline = performance.now() + timeoutMs;
  do {
    if (continueToken !== '' && performance.now() > deadline)
      return fail(`listing all ${resource} takes more than ${timeoutMs / 1_000} s`);
    const path = `/api/v1/${resource}?limit=${OBJECTS_PER_PAGE}&continue=${encodeURIComponent(continueToken)}`;
    try {
      const request = { verb: 'list', resource, method: 'GET', path, timeoutMs } as const;
      const page = recordOf(await client.request(request));
      for (const raw of fullListOf(page['items'])) {
        const value = toValue(raw);
        if (value !== undefined) values.push(value);
      }
      continueToken = shortTextOf(recordOf(page['metadata'])['continue'], MAX_CONTINUE_LENGTH) ?? '';
    } catch (error) {
      if (error instanceof ApiError) return fail(errorText(error));
      throw error;
    }
  } while (continueToken !== '');
  return ok(values);
}

async function isAllowed(
  client: ApiClient,
  permission: Permission,
  { leaseNamespace, configMap }: AccessCheckOptions['config'],
  token: AccountToken | undefined,
  timeoutMs: number,
): Promise<boolean> {
  const access = { leaseNamespace, configMap, namespace: token?.namespace ?? '' };
  const namespace = namespaceOf(permission, access);
  const name = permission.scope === 'self' ? (token?.name ?? ACCOUNT_NAME) : nameOf(permission, access);
  const [resource, subresource] = permission.resource.split('/');
  const resourceAttributes = {
    verb: permission.verb,
    group: permission.group,
    resource,
    ...(subresource === undefined ? {} : { subresource }),
    ...(namespace === undefined ? {} : { namespace }),
    ...(name === undefined ? {} : { name }),
  };
  const review = await client.request({
    verb: 'create',
    resource: 'selfsubjectaccessreviews',
    method: 'POST',
    path: '/apis/authorization.k8s.io/v1/selfsubjectaccessreviews',
    body: {
      apiVersion: 'authorization.k8s.io/v1',
      kind: 'SelfSubjectAccessReview',
      spec: { resourceAttributes },
    },
    timeoutMs,
  });
  return recordOf(recordOf(review)['status'])['allowed'] === true;
}
