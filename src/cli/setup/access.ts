/** The part of `lbctl setup` that creates lbd's kubeconfig from an admin kubeconfig. */

import { existsSync } from 'node:fs';
import type { Config } from '../../config/types.ts';
import { ApiClient } from '../../kube/io/api-client.ts';
import { checkAccess } from '../../kube/io/credentials/access-check.ts';
import { Credentials } from '../../kube/io/credentials/credentials.ts';
import { loadKubeconfig } from '../../kube/io/credentials/kubeconfig.ts';
import { now } from '../../kube/io/get-once.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { formatEndpoint, type Ip, isLoopback, parseIp } from '../../lib/ip.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { CliIo } from '../cli-io.ts';
import { findAdminKubeconfig, makeKubeconfig } from '../commands/kubeconfig.ts';
import { type InvalidAnswer, invalidAnswer, type Questions } from './questions.ts';
import { type PlannedSteps, shellQuote } from './steps.ts';

const API_TIMEOUT_MS = 5_000;
const API_PORT = 6_443;
const TOKEN_LIFETIME = '720h';

export type AccessOptions = { readonly adminKubeconfig?: string; readonly server?: string };

export type AdminApi = { readonly client: Pick<ApiClient, 'request'>; readonly server: string };

export async function withAdminApi<T>(path: string, use: (api: AdminApi) => Promise<T>): Promise<T> {
  const credentials = new Credentials({
    path,
    context: undefined,
    mayBeExposed: true,
    logger: SILENT_LOGGER,
    now,
  });
  try {
    return await use({ client: new ApiClient(credentials, now), server: credentials.server });
  } finally {
    credentials.close();
  }
}

/** Returns the path of an admin kubeconfig if there is a usable one, without prompting. */
export function availableAdminKubeconfig(options: AccessOptions, io: CliIo): string | undefined {
  const path = options.adminKubeconfig ?? findAdminKubeconfig(io);
  return path !== undefined && readAdminKubeconfig(path).ok ? path : undefined;
}

export function promptAdminKubeconfig(
  options: AccessOptions,
  questions: Questions,
  io: CliIo,
): Promise<AdminKubeconfig> {
  return questions.ask({
    text: 'Admin kubeconfig',
    flag: '--admin-kubeconfig',
    flagValue: options.adminKubeconfig,
    defaultAnswer: findAdminKubeconfig(io),
    parse: readAdminKubeconfig,
  });
}

/** Plans the step that creates lbd's kubeconfig. `ownIp` replaces a loopback address in the API server URL. */
export async function planAccess(
  config: Config,
  admin: AdminKubeconfig | undefined,
  ownIp: Ip,
  options: AccessOptions,
  questions: Questions,
  io: CliIo,
): Promise<PlannedSteps> {
  const { kubeconfig: output, leaseNamespace, configMap } = config.kubernetes;
  if (admin === undefined) return { existingNotes: [`keeping ${output}, which works`], steps: [] };
  const server = await questions.ask({
    text: 'API server URL, as all hosts reach it',
    flag: '--server',
    flagValue: options.server,
    defaultAnswer: reachableUrl(admin.server, ownIp),
    parse: parseServer,
  });
  const namespaceArgs = leaseNamespace === 'kube-system' ? [] : ['--lease-namespace', leaseNamespace];
  const configMapArgs = configMap === undefined ? [] : ['--config-map', configMap];
  const egress = config.egress !== undefined;
  const args = ['--admin-kubeconfig', admin.path, '--server', server, ...namespaceArgs, ...configMapArgs];
  if (egress) args.push('--egress');
  const outputArgs = output === '/etc/lbd/kubeconfig' ? [] : ['--output', output];
  return {
    existingNotes: [],
    steps: [
      {
        command: ['lbctl', 'kubeconfig', ...args, ...outputArgs].map(shellQuote).join(' '),
        run: async () => {
          const extra = configMap === undefined ? {} : { configMap };
          const base = { adminKubeconfig: admin.path, server, leaseNamespace, output, egress, ...extra };
          const quietIo = { ...io, out: () => {} };
          await makeKubeconfig({ ...base, tokenLifetime: TOKEN_LIFETIME, verify: true }, quietIo);
          return `wrote ${output} for ${server}`;
        },
      },
    ],
  };
}

export async function hasWorkingKubeconfig({ kubernetes, state, host }: Config): Promise<boolean> {
  if (!existsSync(kubernetes.kubeconfig)) return false;
  const { api } = await checkAccess({
    config: kubernetes,
    node: host.node,
    stateDirectory: state.directory,
    isOffline: false,
    timeoutMs: API_TIMEOUT_MS,
  });
  return api?.kind === 'answers' && !api.missing.some(({ isRequired }) => isRequired);
}

type AdminKubeconfig = { readonly path: string; readonly server: string };

function readAdminKubeconfig(path: string): Result<AdminKubeconfig, InvalidAnswer> {
  try {
    return ok({ path, server: loadKubeconfig(path, undefined, true).server });
  } catch (thrown) {
    if (!(thrown instanceof LbdError)) throw thrown;
    return fail({ problem: errorText(thrown) });
  }
}

/** Replaces a loopback host in the server URL, which k3s, RKE2, MicroK8s and k0s write but other hosts cannot use. */
export function reachableUrl(server: string, ownIp: Ip): string {
  const { hostname, port } = new URL(server);
  return isLoopback(hostname) ? `https://${formatEndpoint(ownIp, Number(port || 443))}` : server;
}

/** Parses an API server URL. Also accepts `10.0.0.11` and `10.0.0.11:6443`. */
export function parseServer(answer: string): Result<string, InvalidAnswer> {
  const hasScheme = /^\w+:\/\//.test(answer);
  const host = parseIp(answer) === undefined ? answer : formatEndpoint(answer as Ip, API_PORT);
  const url = URL.parse(hasScheme ? answer : `https://${host}`);
  if (url?.protocol !== 'https:') return invalidAnswer('a URL such as https://10.0.0.10:6443', answer);
  if (!hasScheme && url.port === '') url.port = String(API_PORT);
  return ok(url.href.replace(/\/+$/, ''));
}
