/** `config-map.json` in the state directory: the text of the ConfigMap in use, the cluster that it is from, and what guards against a lock-out. */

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

/** A ConfigMap holds 1 MiB. The file has up to two texts, and escapes make their JSON larger. */
const LARGEST_BYTES = 8 * 1_024 * 1_024;
const DELAY_MS = 100;
const VERSION = 1;

/** `name` is `namespace/name`. */
export type SavedConfigMap = { readonly name: string; readonly text: string };

/** All absent unless a text changes the VIP through which this host reaches the API server. */
export type SavedLockout = {
  readonly vip?: Ip | undefined;
  /** What to return to while the text in use is on trial. Without a text: the files of the host alone. */
  readonly fallback?: { readonly text?: string | undefined } | undefined;
  /** The revision that was rolled back. */
  readonly skipped?: string | undefined;
};

export type SavedState = SavedLockout & { readonly text?: string | undefined };

/** `taken` and `cluster` are called right before each write. */
export function configMapWriter(
  directory: string,
  taken: () => SavedState & { readonly name: string },
  cluster: () => ClusterIdentity,
  logger: Logger,
): StateFileWriter {
  return new StateFileWriter({
    path: pathIn(directory),
    text: () => `${JSON.stringify({ version: VERSION, ...identityFields(cluster()), ...taken() })}\n`,
    delayMs: DELAY_MS,
    logger,
    event: 'kube.config-map-file',
  });
}

/**
 * The text that lbd took last from the ConfigMap `name` of the cluster that the kubeconfig names. Undefined when there is none, or
 * the file cannot be used: lbd then reads the ConfigMap itself.
 */
export function savedConfigMap(
  directory: string,
  name: string,
  kubeconfig: { readonly path: string; readonly context: string | undefined },
): SavedConfigMap | undefined {
  const { text } = savedState(directory, name, kubeconfig);
  return text === undefined ? undefined : { name, text };
}

/** The same with all that the file has; empty when it cannot be used. */
export function savedState(...[directory, name, kubeconfig]: Parameters<typeof savedConfigMap>): SavedState {
  try {
    const fields = recordOf(JSON.parse(readStateFile(pathIn(directory), LARGEST_BYTES)));
    const { version, text, vip, fallback, skipped } = fields;
    if (version !== VERSION || fields['name'] !== name) return {};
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

/** What a kubeconfig tells of its cluster; nothing where it cannot be used. */
function identityIn({ path, context }: Parameters<typeof savedConfigMap>[2]): ClusterIdentity {
  try {
    const { server, tls } = loadKubeconfig(path, context);
    return { server, authorities: authorityDigests(tls), uid: undefined };
  } catch {
    return NO_CLUSTER;
  }
}
