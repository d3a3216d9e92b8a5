/** Access to the API server from the chart's pods, with the pod's ServiceAccount. Failed requests throw `ApiError`. */

import { writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ApiClient, type ApiRequest } from '../../kube/io/api-client.ts';
import { deleteObject, ignoreNotFound, type ObjectName } from '../../kube/io/created-objects.ts';
import { Credentials } from '../../kube/io/credentials/credentials.ts';
import { now } from '../../kube/io/get-once.ts';
import { type RawRecord, recordOf } from '../../kube/raw.ts';
import { resourcePath } from '../../kube/resource-paths.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import type { CliIo } from '../cli-io.ts';
import { INSTALLER_NAME } from './permissions.ts';
import { requiredSetting } from './settings.ts';

const SERVICE_ACCOUNT = '/var/run/secrets/kubernetes.io/serviceaccount';
/** The kubeconfig of the last `withPodApi()`, for commands that take a path. */
export const POD_KUBECONFIG = join(tmpdir(), 'kubeconfig');

export type PodApi = {
  /** Resolves with undefined if the object does not exist. */
  get(object: ObjectName): Promise<RawRecord | undefined>;
  /** Creates an empty ConfigMap by server-side apply. An existing one keeps its data. */
  create(object: ObjectName): Promise<void>;
  /** Sends a strategic merge patch. Resolves with false if the object does not exist. */
  patch(object: ObjectName, patch: RawRecord): Promise<boolean>;
  delete(object: ObjectName): Promise<void>;
};

/** The API server's cluster IP, which works only through kube-proxy. */
export function inClusterServer(env: CliIo['env']): string {
  const host = requiredSetting(env, 'KUBERNETES_SERVICE_HOST');
  return `https://${host.includes(':') ? `[${host}]` : host}:${requiredSetting(env, 'KUBERNETES_SERVICE_PORT')}`;
}

export async function withPodApi<T>(server: string, work: (api: PodApi) => Promise<T>): Promise<T> {
  const kubeconfig = {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [{ name: 'pod', cluster: { server, 'certificate-authority': `${SERVICE_ACCOUNT}/ca.crt` } }],
    users: [{ name: 'pod', user: { tokenFile: `${SERVICE_ACCOUNT}/token` } }],
    contexts: [{ name: 'pod', context: { cluster: 'pod', user: 'pod' } }],
    'current-context': 'pod',
  };
  writeFileSync(POD_KUBECONFIG, JSON.stringify(kubeconfig));
  const access = { path: POD_KUBECONFIG, context: undefined, mayBeExposed: true };
  const credentials = new Credentials({ ...access, logger: SILENT_LOGGER, now });
  try {
    return await work(podApi(new ApiClient(credentials, now)));
  } finally {
    credentials.close();
  }
}

function podApi(client: ApiClient): PodApi {
  const patch = (object: ObjectName, query: string, request: Pick<ApiRequest, 'contentType' | 'body'>) => {
    const { resource, path } = resourcePath(object.kind, object);
    return client.request({ verb: 'patch', method: 'PATCH', resource, path: `${path}${query}`, ...request });
  };
  return {
    async get(object) {
      const target = resourcePath(object.kind, object);
      const raw = await ignoreNotFound(client.request({ verb: 'get', method: 'GET', ...target }));
      return raw === undefined ? undefined : recordOf(raw);
    },
    async create(object) {
      const { kind, ...metadata } = object;
      const body = { apiVersion: 'v1', kind, metadata };
      await patch(object, `?fieldManager=${INSTALLER_NAME}`, {
        contentType: 'application/apply-patch+yaml',
        body,
      });
    },
    async patch(object, body) {
      const request = patch(object, '', { contentType: 'application/strategic-merge-patch+json', body });
      return (await ignoreNotFound(request)) !== undefined;
    },
    delete: (object) => deleteObject(client, object),
  };
}
