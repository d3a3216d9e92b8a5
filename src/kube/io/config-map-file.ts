/** Reads and writes `config-map.json` in the state directory: the ConfigMap text in use, its cluster, and the rollback state. */

import { join } from 'node:path';
import { type Ip, parseIp } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { readStateFile } from '../../sys/files/state-file.ts';
import { StateFileWriter } from '../../sys/files/state-file-writer.ts';
import {
  type ClusterIdentity,
  identityFields,
  isSameCluster,
  NO_CLUSTER,
  parseIdentity,
} from '../cluster-identity.ts';
import { recordOf } from '../raw.ts';
import { loadKubeconfig } from './credentials/kubeconfig.ts';
import { authorityDigests } from './credentials/tls-material.ts';

/** The file has up to two ConfigMap texts of 1 MiB each, and JSON escapes make them larger. */
const MAX_FILE_BYTES = 8 * 1_024 * 1_024;
const WRITE_DELAY_MS = 100;
const FILE_VERSION = 1;

/** The last applied text of the ConfigMap `name` (`namespace/name`). */
export type SavedConfigMap = { readonly name: string; readonly text: string };

/** Rollback state for a ConfigMap change that affects the VIP through which this host reaches the API server. */
export type SavedLockout = {
  readonly vip?: Ip | undefined;
  /** The previous ConfigMap text. lbd rolls back to it if the API server becomes unreachable. Without `text`, only local files apply. */
  readonly fallback?: { readonly text?: string | undefined } | undefined;
  /** The ConfigMap revision that was rolled back, so that it is not applied again. */
  readonly skipped?: string | undefined;
};

export type SavedState = SavedLockout & { readonly text?: string | undefined };

/** Creates the writer of `config-map.json`. It calls `getState` and `cluster` right before each write. */
export function configMapWriter(
  directory: string,
  getState: () => SavedState & { readonly name: string },
  cluster: () => ClusterIdentity,
  logger: Logger,
): StateFileWriter {
  return new StateFileWriter({
    path: pathIn(directory),
    text: () => `${JSON.stringify({ version: FILE_VERSION, ...identityFields(cluster()), ...getState() })}\n`,
    delayMs: WRITE_DELAY_MS,
    logger,
  });
}

/** Returns the saved text of ConfigMap `name`. Undefined if the file is missing, unusable or from another cluster. */
export function savedConfigMap(
  directory: string,
  name: string,
  kubeconfig: { readonly path: string; readonly context: string | undefined },
): SavedConfigMap | undefined {
  const { text } = savedState(directory, name, kubeconfig);
  return text === undefined ? undefined : { name, text };
}

/** Returns the saved ConfigMap text with its rollback state. Empty if the file is unusable. */
export function savedState(...[directory, name, kubeconfig]: Parameters<typeof savedConfigMap>): SavedState {
  try {
    const fields = recordOf(JSON.parse(readStateFile(pathIn(directory), MAX_FILE_BYTES)));
    const { version, text, vip, fallback, skipped } = fields;
    if (version !== FILE_VERSION || fields['name'] !== name) return {};
    if (!isSameCluster(parseIdentity(fields), identityIn(kubeconfig))) return {};
    return {
      text: textOf(text),
      vip: parseIp(textOf(vip) ?? ''),
      fallback: fallback === undefined ? undefined : { text: textOf(recordOf(fallback)['text']) },
      skipped: textOf(skipped),
    };
  } catch {
    return {};
  }
}

function textOf(value: unknown): string | undefined {
  return typeof value === 'string' ? value : undefined;
}

function pathIn(directory: string): string {
  return join(directory, 'config-map.json');
}

/** Reads the cluster's identity from a kubeconfig. Returns `NO_CLUSTER` if that is unusable. */
function identityIn({ path, context }: Parameters<typeof savedConfigMap>[2]): ClusterIdentity {
  try {
    const { server, tls } = loadKubeconfig(path, context);
    return { server, authorities: authorityDigests(tls), uid: undefined };
  } catch {
    return NO_CLUSTER;
  }
}
