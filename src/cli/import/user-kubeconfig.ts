/** Opens the user's own kubeconfig by kubectl's rules. Unlike kubectl, it has no default server. */

import { statSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { Credentials } from '../../kube/io/credentials/credentials.ts';
import { now } from '../../kube/io/get-once.ts';
import { LbdError } from '../../lib/errors.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import type { CliIo } from '../cli-io.ts';

export type KubeconfigOptions = { readonly kubeconfig?: string; readonly context?: string };

/** Throws an LbdError if there is no usable kubeconfig. The caller closes the result. */
export function openUserCredentials(
  { kubeconfig, context }: KubeconfigOptions,
  { env, prompt }: Pick<CliIo, 'env' | 'prompt'>,
  remedyForNone = 'use --kubeconfig, or name files with the resources',
): Credentials {
  const list = env['KUBECONFIG'];
  // Windows has USERPROFILE, and separates the list with semicolons.
  const home = env['HOME'] || env['USERPROFILE'];
  const candidates = list ? list.split(delimiter) : home ? [join(home, '.kube/config')] : [];
  const [path, ...laterPaths] = kubeconfig
    ? [kubeconfig]
    : candidates.filter((file) => !isMissingOrEmpty(file));
  if (path === undefined) {
    const place = list ? `KUBECONFIG (${list})` : (candidates[0] ?? '~/.kube/config');
    const message = `expected a kubeconfig in ${place}, got none: ${remedyForNone}`;
    throw new LbdError('cli.no-kubeconfig', message);
  }
  try {
    return new Credentials({
      path,
      asKubectl: { laterPaths, env, pipedTexts: new Map() },
      context: context || undefined,
      mayBeExposed: true,
      hasTerminal: prompt !== undefined,
      logger: SILENT_LOGGER,
      now,
    });
  } catch (error) {
    if (!(error instanceof LbdError) || error.code !== 'kube.kubeconfig-no-context') throw error;
    throw new LbdError(error.code, error.message.replace('set kubernetes.context', 'set --context'));
  }
}

/** Skipping a file for any other reason could select another cluster, so loading it reports the error. */
function isMissingOrEmpty(file: string): boolean {
  try {
    const stat = statSync(file, { throwIfNoEntry: false });
    return stat === undefined || (stat.size === 0 && !stat.isFIFO());
  } catch {
    return false;
  }
}
