/** Runs a kubeconfig's `exec` credential plugin, as client-go does (kubernetes.io/docs/reference/access-authn-authz/authentication). */

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { accessSync, constants, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { LbdError } from '../../../lib/errors.ts';
import { listOf, type RawRecord, recordOf, shortTextOf } from '../../raw.ts';
import { sanitizeOutput } from '../sanitize.ts';
import { readNamedFile, type TlsSource } from './tls-material.ts';

/** `spec.cluster` of an ExecCredential, with that API's field names. */
export type ExecCluster = {
  readonly server: string;
  readonly 'tls-server-name'?: string | undefined;
  readonly 'insecure-skip-tls-verify'?: boolean | undefined;
  /** Base64-encoded PEM. */
  readonly 'certificate-authority-data'?: string | undefined;
  readonly 'proxy-url'?: string | undefined;
  readonly 'disable-compression'?: boolean | undefined;
  /** The cluster's extension `client.authentication.k8s.io/exec`. */
  readonly config?: unknown;
};

export type ExecPluginOptions = {
  readonly apiVersion: string;
  readonly command: string;
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** Returns the cluster information for the plugin. Undefined unless the kubeconfig sets `provideClusterInfo`. */
  readonly cluster: (() => ExecCluster) | undefined;
  /** The kubeconfig's `interactiveMode` is `Never`. */
  readonly isNeverInteractive?: boolean;
  readonly timeoutMs?: number;
};

export type ExecCredential = {
  readonly token: string | undefined;
  /** The client certificate and its key are in PEM. */
  readonly certificate: string | undefined;
  readonly key: string | undefined;
};

/** The parts of a kubeconfig that its exec plugin needs. */
export type ExecSource = {
  readonly user: RawRecord;
  readonly cluster: RawRecord;
  readonly server: string;
  readonly authority: TlsSource;
  /** The kubeconfig's directory, against which a relative command is resolved. */
  readonly directory: string;
};

type CachedCredential = { readonly credential: ExecCredential; readonly expiresAtMs: number };

const PLUGIN_TIMEOUT_MS = 30_000;
const MAX_OUTPUT_BYTES = 1 << 20;
/** How many characters to keep from the end of the plugin's stderr, where the error message usually is. */
const MAX_STDERR_LENGTH = 2_048;

/** As in client-go, the plugin is not used if the user entry has one of these keys. */
const OVERRIDING_KEYS = ['token', 'tokenFile', 'client-certificate', 'client-certificate-data', 'username'];
const MAX_ARGUMENTS = 1_000;

/** Returns the user entry's exec plugin, if it is used. Throws an LbdError `kube.credentials` if its settings are invalid. */
export function execPluginOf(source: ExecSource): ExecPlugin | undefined {
  const { user, directory } = source;
  if (!user['exec'] || OVERRIDING_KEYS.some((key) => Boolean(user[key]))) return undefined;
  const exec = recordOf(user['exec']);
  const command = shortTextOf(exec['command'], 4_096);
  if (command === undefined) throw failure('has no command in the kubeconfig');
  for (const key of ['args', 'env']) {
    if (exec[key] != null && !Array.isArray(exec[key]))
      throw failure(`has ${key} in the kubeconfig that are not a list: put each on its own line after "- "`);
  }
  const env = listOf(exec['env'], MAX_ARGUMENTS).map(recordOf);
  return new ExecPlugin({
    apiVersion: shortTextOf(exec['apiVersion'], 128) ?? 'client.authentication.k8s.io/v1',
    command: command.includes('/') ? resolve(directory, command) : command,
    args: listOf(exec['args'], MAX_ARGUMENTS).map(String),
    env: Object.fromEntries(env.map(({ name, value }) => [String(name), String(value)])),
    cluster: exec['provideClusterInfo'] === true ? () => execClusterOf(source) : undefined,
    isNeverInteractive: exec['interactiveMode'] === 'Never',
  });
}

function execClusterOf({ cluster, server, authority: { data, file } }: ExecSource): ExecCluster {
  const extensions = listOf(cluster['extensions'], MAX_ARGUMENTS).map(recordOf);
  const fromFile = () => file && Buffer.from(readNamedFile('certificate-authority', file)).toString('base64');
  return {
    server,
    'tls-server-name': shortTextOf(cluster['tls-server-name'], 1_024),
    'insecure-skip-tls-verify': cluster['insecure-skip-tls-verify'] === true || undefined,
    'certificate-authority-data': data ?? fromFile(),
    'proxy-url': shortTextOf(cluster['proxy-url'], 4_096),
    'disable-compression': cluster['disable-compression'] === true || undefined,
    config: extensions.find(({ name }) => name === 'client.authentication.k8s.io/exec')?.['extension'],
  };
}

export class ExecPlugin {
  readonly #options: ExecPluginOptions;
  #lastResult: CachedCredential | undefined;
  #child: ChildProcess | undefined;

  constructor(options: ExecPluginOptions) {
    this.#options = options;
  }

  /**
   * Returns the cached credential, or runs the plugin if that has expired. Rejects with an LbdError `kube.credentials`.
   * `hasTerminal`: the plugin may show a login URL or ask for a password, so it gets the user's terminal and has no timeout.
   */
  async credential(hasTerminal = false): Promise<ExecCredential> {
    if (this.#lastResult === undefined || this.#lastResult.expiresAtMs <= Date.now())
      this.#lastResult = parseCredential(await this.#run(hasTerminal));
    return this.#lastResult.credential;
  }

  /** Resolves the plugin's command in `searchPath` without running it. Throws an LbdError if it is not executable. */
  findCommand(searchPath = process.env['PATH'] ?? ''): string {
    const { command, env } = this.#options;
    const directories = command.includes('/') ? [''] : (env['PATH'] ?? searchPath).split(':');
    const files = directories.map((directory) => join(directory, command));
    const codes = files.map(whyNotExecutable);
    const found = files[codes.indexOf(undefined)];
    if (found === undefined) throw cannotRunError(codes.find((code) => code !== 'ENOENT') ?? 'ENOENT');
    return found;
  }

  close(): void {
    if (this.#child !== undefined) killGroup(this.#child);
  }

  /** Runs the plugin and resolves with its stdout. */
  #run(hasTerminal: boolean): Promise<string> {
    const { command, args, env, apiVersion, cluster, timeoutMs = PLUGIN_TIMEOUT_MS } = this.#options;
    const interactive = hasTerminal && !this.#options.isNeverInteractive;
    const spec = { interactive, ...(cluster === undefined ? {} : { cluster: cluster() }) };
    const info = JSON.stringify({ kind: 'ExecCredential', apiVersion, spec });
    const child = startPlugin(command, args, {
      env: { ...process.env, ...env, KUBERNETES_EXEC_INFO: info },
      // In its own process group, its children can be killed with it, but it has no terminal.
      detached: !hasTerminal,
      stdio: [interactive ? 'inherit' : 'ignore', 'pipe', hasTerminal ? 'inherit' : 'pipe'],
    });
    this.#child = child;
    return new Promise((resolve, reject) => {
      const abort = (problem: string): void => {
        killGroup(child);
        reject(failure(problem));
      };
      const timer = hasTerminal
        ? undefined
        : setTimeout(() => abort(`did not respond within ${timeoutMs / 1_000} s`), timeoutMs);
      const stdoutChunks: Buffer[] = [];
      let stdoutBytes = 0;
      let stderr = '';
      let isTruncated = false;
      child.stdout?.on('data', (chunk: Buffer) => {
        stdoutBytes += chunk.length;
        if (stdoutBytes <= MAX_OUTPUT_BYTES) stdoutChunks.push(chunk);
        else abort(`wrote more than ${MAX_OUTPUT_BYTES} bytes`);
      });
      child.stderr?.setEncoding('utf8').on('data', (text: string) => {
        stderr += text;
        if (stderr.length <= MAX_STDERR_LENGTH) return;
        stderr = stderr.slice(-MAX_STDERR_LENGTH);
        isTruncated = true;
      });
      child.on('error', ({ code }: NodeJS.ErrnoException) => {
        clearTimeout(timer);
        reject(cannotRunError(code));
      });
      child.on('close', (status, signal) => {
        clearTimeout(timer);
        this.#child = undefined;
        if (status === 0) return resolve(Buffer.concat(stdoutChunks).toString('utf8'));
        // If stderr was truncated, drop its partial first line, because a partial secret in it might not be recognised and redacted.
        const completeLines = isTruncated ? stderr.replace(/^[^\n]*/, '') : stderr;
        const message = sanitizeOutput(completeLines, [...args, ...Object.values(env)]);
        const exitText = signal === null ? `exited with status ${status}` : `was killed by ${signal}`;
        reject(failure(message === '' ? exitText : `${exitText}: ${message}`));
      });
    });
  }
}

function startPlugin(command: string, args: readonly string[], options: SpawnOptions): ChildProcess {
  try {
    return withoutOomScore(() => spawn(command, args, options));
  } catch (error) {
    // Report only the error code, because the message may quote a secret argument.
    throw cannotRunError((error as NodeJS.ErrnoException).code);
  }
}

const OOM_SCORE_PATH = '/proc/self/oom_score_adj';

/** Runs `start` with a neutral OOM score. Otherwise the child would inherit OOMScoreAdjust=-900 from lbd's systemd unit. */
function withoutOomScore<T>(start: () => T): T {
  // `lbctl import` also runs on systems without /proc.
  if (!existsSync(OOM_SCORE_PATH)) return start();
  const score = readFileSync(OOM_SCORE_PATH, 'utf8');
  if (!setOomScore('0')) return start();
  try {
    return start();
  } finally {
    setOomScore(score);
  }
}

/** Sets this process's oom_score_adj. Returns false if it may not, for example in a container with a higher minimum. */
function setOomScore(score: string): boolean {
  try {
    writeFileSync(OOM_SCORE_PATH, score);
    return true;
  } catch {
    return false;
  }
}

function killGroup(child: ChildProcess): void {
  if (child.pid === undefined) return;
  try {
    process.kill(-child.pid, 'SIGKILL');
  } catch {
    // The process group has already exited, the plugin has none, or the system has no groups.
    child.kill('SIGKILL');
  }
}

/** Parses the plugin's ExecCredential. Errors never quote the output, which may contain a secret even if it is invalid. */
function parseCredential(text: string): CachedCredential {
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch {
    throw failure('did not return JSON');
  }
  const status = recordOf(recordOf(document)['status']);
  const [token, certificate, key] = ['token', 'clientCertificateData', 'clientKeyData'].map((name) =>
    shortTextOf(status[name], MAX_OUTPUT_BYTES),
  );
  if (token === undefined && certificate === undefined && key === undefined)
    throw failure('returned neither a token nor a certificate');
  if ((certificate === undefined) !== (key === undefined))
    throw failure('returned only one of certificate and key');
  const expiresAtMs = Date.parse(String(status['expirationTimestamp']));
  return {
    credential: { token, certificate, key },
    expiresAtMs: Number.isNaN(expiresAtMs) ? Number.POSITIVE_INFINITY : expiresAtMs,
  };
}

/** Returns the errno code that prevents executing the file, or undefined if it is executable. */
function whyNotExecutable(file: string): string | undefined {
  try {
    accessSync(file, constants.X_OK);
    return undefined;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code ?? '';
  }
}

function cannotRunError(code: string | undefined): LbdError {
  const why = code === 'ENOENT' ? ', because the command was not found on this host' : '';
  return failure(`cannot be run: ${code}${why}`);
}

function failure(problem: string): LbdError {
  return new LbdError('kube.credentials', `the exec plugin ${problem}`);
}
