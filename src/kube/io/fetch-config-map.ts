import type { KubernetesConfig } from '../../config/types.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { configMapItem } from '../objects.ts';
import type { ConfigMap } from '../types.ts';
import { configMapPath } from './config-map-watch.ts';
import { readRenewedToken } from './credentials/token-renewal.ts';
import { getOnce } from './get-once.ts';

/** Reads lbd's ConfigMap once, without a watch. Returns the reason on failure, and never rejects. */
export async function fetchConfigMap(
  { configMap: name = '', kubeconfig: path, context }: KubernetesConfig,
  stateDirectory: string,
  timeoutMs: number,
): Promise<Result<ConfigMap, string>> {
  const { collection, objectName } = configMapPath(name);
  const found = await getOnce(
    { path, context, renewedToken: readRenewedToken(stateDirectory) },
    { resource: 'configmaps', path: `${collection}/${objectName}`, timeoutMs },
    parse,
  );
  return found.ok ? (found.value ?? fail('it does not exist')) : found;
}

function parse(raw: unknown): Result<ConfigMap, string> {
  const configMap = configMapItem(raw)?.value;
  return configMap === undefined ? fail('the response is not a ConfigMap') : ok(configMap);
}
