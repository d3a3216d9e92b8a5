import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { formatDuration, parseDuration } from '../../config/duration.ts';
import { checkAccess } from '../../kube/io/credentials/access-check.ts';
import { loadKubeconfig } from '../../kube/io/credentials/kubeconfig.ts';
import { type Provisioned, provision } from '../../kube/io/provision.ts';
import { DEFAULT_ACCESS, DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { objectText } from '../../kube/resource-paths.ts';
import { LbdError } from '../../lib/errors.ts';
import { isLoopback } from '../../lib/ip.ts';
import { IS_FROM_NPM } from '../../lib/version.ts';
import type { CliIo } from '../cli-io.ts';
import { formatAge, printable } from '../render/text.ts';
import { writeSecret } from './write-secret.ts';

/** The admin kubeconfig paths of kubeadm, k3s, RKE2, k0s and MicroK8s. */
export const ADMIN_KUBECONFIGS = [
  '/etc/kubernetes/admin.conf',
  '/etc/rancher/k3s/k3s.yaml',
  '/etc/rancher/rke2/rke2.yaml',
  '/var/lib/k0s/pki/admin.conf',
  '/var/snap/microk8s/current/credentials/client.config',
];
/** A TokenRequest needs a lifetime of at least ten minutes. */
const MIN_LIFETIME_MS = 600_000;
const VERIFY_TIMEOUT_MS = 5_000;
/** How many times to test the new kubeconfig. The API server takes a moment to honour new ServiceAccounts and roles. */
const VERIFY_ATTEMPTS = 4;
const VERIFY_RETRY_MS = 300;
const STDOUT_PATH = '-';

export type KubeconfigOptions = {
  readonly server?: string;
  readonly ca?: string;
  readonly adminKubeconfig?: string;
  readonly adminContext?: string;
  readonly leaseNamespace: string;
  /** The `namespace/name` of the ConfigMap that lbd may read. Defaults to `DEFAULT_CONFIG_MAP`. */
  readonly configMap?: string;
  readonly egress?: boolean;
  readonly tokenLifetime: string;
  readonly output: string;
  readonly verify: boolean;
};

/**
 * Implements `lbctl kubeconfig`: uses an admin kubeconfig to create lbd's ServiceAccount and roles, then writes a kubeconfig for lbd
 * if the API server accepts it. Running it again reapplies the roles and issues a new token. Throws `LbdError` on failure.
 */
export async function makeKubeconfig(options: KubeconfigOptions, io: CliIo): Promise<void> {
  const lifetimeMs = lifetimeOf(options.tokenLifetime);
  // With `-o -`, print progress to stderr, so that stdout contains only the kubeconfig.
  const print = (text: string) => (options.output === STDOUT_PATH ? io.err : io.out)(`${printable(text)}\n`);
  const provisioned = await provision({
    adminKubeconfig: options.adminKubeconfig ?? adminKubeconfig(io, options.adminContext),
    adminContext: options.adminContext,
    server: options.server,
    caFile: options.ca,
    access: {
      ...DEFAULT_ACCESS,
      leaseNamespace: options.leaseNamespace,
      configMap: configMapOf(options),
      egress: options.egress === true,
    },
    lifetimeMs,
    onApplied: ({ kind, metadata }) => print(`${objectText(kind, metadata)} applied`),
  });
  if (options.verify) await verify(provisioned, options.leaseNamespace);
  const grantedMs = provisioned.token.expiresAtMs - provisioned.token.issuedAtMs;
  const cappedNote = grantedMs < lifetimeMs ? `, the most that the API server allows` : '';
  if (options.output === STDOUT_PATH) io.out(provisioned.kubeconfig);
  else print(`wrote ${options.output} (${await writeSecret(options.output, provisioned.kubeconfig)})`);
  print(
    `the token is valid for ${formatAge(grantedMs)}${cappedNote}; lbd renews it halfway through, see "lbctl status"`,
  );
  const { hostname } = new URL(provisioned.server);
  if (isLoopback(hostname)) {
    io.err(
      `warning: ${hostname} is a loopback address: other hosts need a kubeconfig made with --server https://ADDRESS:PORT\n`,
    );
  }
  if (options.output === STDOUT_PATH) return;
  if (IS_FROM_NPM) return print('next: "lbctl check", then "lbd run --foreground"');
  print('to replace another load balancer, continue with "lbctl setup", which imports it before lbd starts');
  print('otherwise, next: "lbctl check", then "systemctl enable --now lbd"');
}

function configMapOf({ configMap = DEFAULT_CONFIG_MAP }: KubeconfigOptions): string {
  if (/^[a-z0-9][-a-z0-9]*\/[a-z0-9][-.a-z0-9]*$/.test(configMap)) return configMap;
  const quoted = JSON.stringify(configMap);
  throw new LbdError('cli.bad-option', `--config-map: expected NAMESPACE/NAME, got ${quoted}`);
}

function lifetimeOf(text: string): number {
  const parsed = parseDuration(text);
  const expected = parsed.ok ? `expected at least ${formatDuration(MIN_LIFETIME_MS)}` : parsed.error;
  if (parsed.ok && parsed.value >= MIN_LIFETIME_MS) return parsed.value;
  throw new LbdError('cli.bad-option', `--token-lifetime: ${expected}, got ${JSON.stringify(text)}`);
}

/** Returns the path of an admin kubeconfig on this host. Throws if there is none. */
export function adminKubeconfig(io: CliIo, context: string | undefined): string {
  const foundPath = findAdminKubeconfig(io, context);
  if (foundPath !== undefined) return foundPath;
  throw new LbdError(
    'cli.no-admin-kubeconfig',
    `no admin kubeconfig found in $KUBECONFIG, ${homeKubeconfig(io)}, ${ADMIN_KUBECONFIGS.join(', ')}; ` +
      'specify one with --admin-kubeconfig FILE',
  );
}

/** Looks for an admin kubeconfig in $KUBECONFIG, then ~/.kube/config, then the paths of distributions such as kubeadm and k3s. */
export function findAdminKubeconfig(io: CliIo, context?: string): string | undefined {
  const envPaths = (io.env['KUBECONFIG'] ?? '').split(':').filter((path) => path !== '');
  const existingPaths = envPaths.filter((path) => existsSync(path));
  const envPath = existingPaths.find((path) => hasContext(path, context)) ?? existingPaths[0] ?? envPaths[0];
  return envPath ?? [homeKubeconfig(io), ...ADMIN_KUBECONFIGS].find((path) => existsSync(path));
}

function homeKubeconfig(io: CliIo): string {
  return join(io.env['HOME'] ?? homedir(), '.kube/config');
}

/** True if the kubeconfig file defines `context`. Without a `context`, any file qualifies, so the first one wins as in kubectl. */
function hasContext(path: string, context: string | undefined): boolean {
  if (context === undefined) return true;
  try {
    loadKubeconfig(path, context, true);
    return true;
  } catch {
    return false;
  }
}

/** Tests the new kubeconfig against the API server with lbd's own access checks. Throws if lbd could not work with it. */
async function verify({ kubeconfig, server }: Provisioned, leaseNamespace: string): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'lbctl-'));
  try {
    const path = join(directory, 'kubeconfig');
    writeFileSync(path, kubeconfig, { mode: 0o600 });
    let problem: string | undefined;
    for (let attempt = 0; attempt < VERIFY_ATTEMPTS; attempt++) {
      if (attempt > 0) await sleep(VERIFY_RETRY_MS);
      problem = await accessProblemOf(path, leaseNamespace, directory);
      if (problem === undefined) return;
    }
    throw new LbdError(
      'cli.not-verified',
      `the kubeconfig was not written, because it does not work with ${server}: ${problem}; ` +
        'correct --server or --ca, or use --no-verify if only the lbd hosts can reach that server',
    );
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

async function accessProblemOf(
  path: string,
  leaseNamespace: string,
  stateDirectory: string,
): Promise<string | undefined> {
  const { api, kubeconfig } = await checkAccess({
    config: { kubeconfig: path, context: undefined, leaseNamespace },
    stateDirectory,
    isOffline: false,
    timeoutMs: VERIFY_TIMEOUT_MS,
  });
  if (kubeconfig.kind === 'unusable') return kubeconfig.problem;
  if (api?.kind !== 'answers') return api?.problem ?? 'the API server was not contacted';
  if (api.missing.length === 0) return undefined;
  return `missing permissions: ${api.missing.map(({ verb, resource }) => `${verb} ${resource}`).join(', ')}`;
}
