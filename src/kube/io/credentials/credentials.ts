/** Supplies the server, TLS settings and Authorization header for API requests. Rereads their sources, which may change at runtime. */

import { statSync } from 'node:fs';
import type { Agent } from 'node:http';
import type { RequestOptions } from 'node:https';
import { KubeConfig } from '@kubernetes/client-node/dist/config.js';
import { errorText, LbdError } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { SecretFilter } from '../../../lib/text/secret-filter.ts';
import type { Instant } from '../../../lib/time.ts';
import { supersedes } from '../../account-token.ts';
import { type AgentOptions, makeAgent } from './agents.ts';
import type { ExecPlugin } from './exec-plugin.ts';
import { type AsKubectl, type LoadedKubeconfig, loadKubeconfig } from './kubeconfig.ts';
import {
  authorityDigests,
  type CertificateStatus,
  certificateStatus,
  checkClientCertificate,
  type NamedFile,
  readNamedFile,
  readTlsMaterial,
} from './tls-material.ts';

/** How often the credential files and the exec plugin are rechecked while there are requests. */
const RECHECK_MS = 10_000;
const PROVIDER_TIMEOUT_MS = 30_000;
const MAX_TOKEN_LENGTH = 64 * 1_024;
/** Every API server's certificate has this name, because pods verify it. */
const IN_CLUSTER_NAME = 'kubernetes.default.svc';

export type Connection = {
  readonly server: URL;
  readonly headers: Readonly<Record<string, string | string[]> & { authorization?: string }>;
  readonly agent: Agent;
};

export type CredentialsOptions = {
  readonly path: string;
  readonly asKubectl?: AsKubectl;
  readonly context: string | undefined;
  readonly logger: Logger;
  readonly now: () => Instant;
  /** A token that lbd got by renewal. It replaces the kubeconfig's token if it is for the same account and at least as new. */
  readonly renewedToken?: string | undefined;
  /** Accept a world-readable kubeconfig. */
  readonly mayBeExposed?: boolean;
  /** Start without a usable kubeconfig instead of throwing. `pollKubeconfig()` loads it later. */
  readonly mayBeMissing?: boolean;
  /** A user is at the terminal, and can log in through an exec plugin. */
  readonly hasTerminal?: boolean;
};

export class Credentials {
  readonly #options: CredentialsOptions;
  #kubeconfig: LoadedKubeconfig;
  #connection: Connection | undefined;
  #checkedAt = Number.NEGATIVE_INFINITY;
  /** The kubeconfig's modification time at the last reported change, so that each change is reported once. */
  #reportedMtimeMs: number | undefined;
  #pendingRefresh: Promise<Connection> | undefined;
  #agentDigest = '';
  /** The cached HTTP agent for requests to an API server on this host. */
  #localAgent: { readonly digest: string; readonly agent: Agent } | undefined;
  /** The last client certificate and key from an exec plugin. */
  #pluginTls: RequestOptions = {};
  #clientCertPem: string | undefined;
  #problem = '';
  #renewedToken: string | undefined;
  #cachedFilter: { readonly header: string; readonly filter: SecretFilter } | undefined;

  /** Throws an LbdError if the kubeconfig is unusable, unless `mayBeMissing` is set. */
  constructor(options: CredentialsOptions) {
    this.#options = options;
    this.#renewedToken = options.renewedToken;
    try {
      this.#kubeconfig = this.#load();
    } catch (error) {
      if (!(error instanceof LbdError) || options.mayBeMissing !== true) throw error;
      this.#kubeconfig = noKubeconfig();
      const isMissing =
        error.cause instanceof Error && 'code' in error.cause && error.cause.code === 'ENOENT';
      if (!isMissing) this.#reportProblem(errorText(error));
    }
  }

  /** Whether a kubeconfig is loaded. False only with `mayBeMissing`, until `pollKubeconfig()` finds a usable one. */
  get isLoaded(): boolean {
    return this.#kubeconfig.server !== '';
  }

  get problem(): string | undefined {
    return this.#problem === '' ? undefined : this.#problem;
  }

  #load(): LoadedKubeconfig {
    const { path, context, mayBeExposed, asKubectl } = this.#options;
    return loadKubeconfig(path, context, mayBeExposed, asKubectl);
  }

  get context(): string {
    return this.#kubeconfig.kubeConfig.getCurrentContext();
  }

  /** The context's namespace, if it has one. */
  get namespace(): string | undefined {
    return this.#kubeconfig.kubeConfig.getContextObject(this.context)?.namespace || undefined;
  }

  get server(): string {
    return this.#kubeconfig.server;
  }

  /** The URL of the proxy to the API server. It may contain a password. */
  get proxyUrl(): string | undefined {
    return this.#kubeconfig.proxyUrl;
  }

  /** Redacts the request credentials from responses that echo them. */
  get filter(): SecretFilter {
    const header = this.#connection?.headers.authorization ?? '';
    if (this.#cachedFilter?.header !== header) {
      const value = header.replace(/^\S+\s+/, '');
      // Basic authentication encodes the password in base64, so redact the decoded password too.
      const isBasic = /^basic /i.test(header);
      const [, password = ''] = isBasic
        ? (/:(.*)$/s.exec(Buffer.from(value, 'base64').toString()) ?? [])
        : [];
      const secrets = [value, password].map((secret) => Buffer.from(secret));
      this.#cachedFilter = { header, filter: new SecretFilter(secrets) };
    }
    return this.#cachedFilter.filter;
  }

  /** Returns a digest of each CA certificate in the kubeconfig. */
  authorities(): readonly string[] {
    return authorityDigests(this.#kubeconfig.tls);
  }

  /** Why requests would be anonymous. Undefined if there are credentials. */
  get anonymousReason(): string | undefined {
    return this.#kubeconfig.anonymousReason;
  }

  /** Checks the kubeconfig's files and exec plugin without sending a request. Throws an LbdError `kube.credentials` if one is bad. */
  async checkFiles(): Promise<void> {
    const { tokenFile, kubeConfig, exec } = this.#kubeconfig;
    const options = agentOptions(this.#kubeconfig, {});
    // Skip the client certificate check if there is a token. The API server then accepts requests even with an invalid certificate.
    const hasToken = tokenFile !== undefined || Boolean(kubeConfig.getCurrentUser()?.token);
    if (options.tls !== undefined && !hasToken) {
      checkClientCertificate(options.tls);
      this.#clientCertPem = options.tls.cert;
    }
    (await makeAgent(options)).destroy();
    if (tokenFile !== undefined) readToken(tokenFile);
    exec?.findCommand();
  }

  /** Returns the connection settings for the next request. Rejects with an LbdError `kube.credentials`, as when a plugin fails. */
  async current(): Promise<Connection> {
    const isFresh = this.#options.now() - this.#checkedAt < RECHECK_MS;
    if (this.#connection !== undefined && isFresh) return this.#connection;
    return this.#refresh();
  }

  /**
   * Returns settings for requests to an API server on this host, regardless of the kubeconfig's URL. Its certificate must be signed
   * by the kubeconfig's CA, for the kubeconfig's server name or `kubernetes.default.svc`. Never rejects.
   */
  async localServerConnection(): Promise<Result<Omit<Connection, 'server'>, string>> {
    if (!this.isLoaded) return fail(this.problem ?? 'there is no kubeconfig');
    try {
      const { headers } = await this.current();
      const options = agentOptions(this.#kubeconfig, this.#pluginTls);
      if (options.tls === undefined || options.skipsVerification)
        return fail('the kubeconfig does not verify the certificate of the API server');
      const serverName = options.serverName ?? new URL(options.server).hostname.replace(/^\[|\]$/g, '');
      // Accept the in-cluster name only from the cluster's own CA, not from the system's CAs.
      const alternativeName = options.tls.ca === undefined ? undefined : IN_CLUSTER_NAME;
      const wanted = { ...options, proxyUrl: undefined, serverName, alternativeName };
      const digest = JSON.stringify(wanted);
      if (this.#localAgent?.digest !== digest) {
        this.#localAgent?.agent.destroy();
        this.#localAgent = { digest, agent: await makeAgent(wanted) };
      }
      return ok({ headers, agent: this.#localAgent.agent });
    } catch (error) {
      return fail(errorText(error));
    }
  }

  /** Returns the kubeconfig's inline token, or the newer token that lbd got by renewing it. Undefined with other kinds of credentials. */
  accountToken(): string | undefined {
    const configured = this.#configuredToken();
    return configured === undefined ? undefined : this.#newestToken(configured);
  }

  /** Returns the client certificate's validity. Undefined if lbd has a token, or a plugin that renews its own certificate. */
  certificate(wallNowMs: number): CertificateStatus | undefined {
    const isCertificateOnly =
      this.#kubeconfig.exec === undefined && this.#connection?.headers.authorization === undefined;
    return this.#clientCertPem === undefined || !isCertificateOnly
      ? undefined
      : certificateStatus(this.#clientCertPem, wallNowMs);
  }

  #configuredToken(): string | undefined {
    const { kubeConfig, tokenFile } = this.#kubeconfig;
    const user = kubeConfig.getCurrentUser();
    const isOnlyToken = tokenFile === undefined && user?.exec == null && user?.authProvider == null;
    return isOnlyToken && typeof user?.token === 'string' ? user.token.trim() : undefined;
  }

  #newestToken(configured: string): string {
    const renewed = this.#renewedToken;
    return renewed !== undefined && supersedes(renewed, configured) ? renewed : configured;
  }

  /** Uses a renewed token from the next request on. */
  renewed(token: string): void {
    this.#renewedToken = token;
    this.#checkedAt = Number.NEGATIVE_INFINITY;
  }

  /** Reloads all credentials after a 401. Returns whether they differ from the rejected ones, so that a retry makes sense. */
  async reloadAfterRejection(connection: Connection): Promise<boolean> {
    if (this.#connection === connection) {
      this.#reload();
      this.#checkedAt = Number.NEGATIVE_INFINITY;
      // A rejected renewed token may be from another cluster with the same account name. Fall back to the kubeconfig's token.
      if (connection.headers.authorization === `Bearer ${this.#renewedToken}`) this.#renewedToken = undefined;
    }
    const renewed = await this.current();
    return (
      renewed.headers.authorization !== connection.headers.authorization || renewed.agent !== connection.agent
    );
  }

  /** Closes idle connections, so that no request uses one that may be dead. */
  closeIdle(): void {
    if (this.#connection !== undefined) closeIdleSockets(this.#connection.agent);
  }

  close(): void {
    this.#kubeconfig.exec?.close();
    this.#connection?.agent.destroy();
    this.#localAgent?.agent.destroy();
  }

  #refresh(): Promise<Connection> {
    this.#pendingRefresh ??= this.#buildConnection().finally(() => {
      this.#pendingRefresh = undefined;
    });
    return this.#pendingRefresh;
  }

  async #buildConnection(): Promise<Connection> {
    if (this.#changedMtimeMs() !== undefined) this.#reload();
    const loaded = this.#kubeconfig;
    const options: RequestOptions = { headers: {} };
    try {
      await withTimeout(loaded.kubeConfig.applyToHTTPSOptions(options));
      if (loaded.exec !== undefined)
        Object.assign(options, await runPlugin(loaded.exec, this.#options.hasTerminal));
    } catch (error) {
      throw new LbdError(
        'kube.credentials',
        `cannot get credentials from the kubeconfig: ${problemOf(error)}`,
      );
    }
    this.#pluginTls = options;
    const headers = { ...loaded.impersonation, ...this.#buildHeaders(options, loaded.tokenFile) };
    const agent = await this.#currentAgent(loaded, options);
    const previous = this.#connection;
    const same = previous?.agent === agent && previous.headers.authorization === headers.authorization;
    if (previous === undefined || !same || previous.server.href !== new URL(loaded.server).href) {
      this.#connection = { server: new URL(loaded.server), headers, agent };
      if (previous !== undefined && previous.agent !== agent) closeIdleSockets(previous.agent);
    }
    this.#checkedAt = this.#options.now();
    return this.#connection ?? { server: new URL(loaded.server), headers, agent };
  }

  #buildHeaders(options: RequestOptions, tokenFile: NamedFile | undefined): Connection['headers'] {
    const headers: Record<string, string> = {};
    for (const [name, value] of Object.entries(options.headers ?? {})) {
      if (typeof value === 'string') headers[name.toLowerCase()] = value.trim();
    }
    if (typeof options.auth === 'string') {
      headers['authorization'] = `Basic ${Buffer.from(options.auth).toString('base64')}`;
    }
    const token = tokenFile === undefined ? this.accountToken() : this.#readTokenFile(tokenFile);
    if (token !== undefined) headers['authorization'] = `Bearer ${token}`;
    return headers;
  }

  /** Reads the token file. If that fails, returns the last good token. Without one, returns the token in the kubeconfig itself. */
  #readTokenFile(file: NamedFile): string | undefined {
    try {
      return readToken(file);
    } catch (error) {
      this.#reportProblem(errorText(error));
    }
    const last = this.#connection?.headers.authorization?.replace(/^Bearer /, '');
    return last ?? this.#kubeconfig.kubeConfig.getCurrentUser()?.token;
  }

  /** Returns the HTTP agent, recreated if its TLS or proxy settings changed. Keeps the last good one while files are being replaced. */
  async #currentAgent(loaded: LoadedKubeconfig, options: RequestOptions): Promise<Agent> {
    const previous = this.#connection?.agent;
    try {
      const wanted = agentOptions(loaded, options);
      const digest = JSON.stringify(wanted);
      if (previous !== undefined && digest === this.#agentDigest) return previous;
      const agent = await makeAgent(wanted);
      this.#agentDigest = digest;
      this.#clientCertPem = wanted.tls?.cert;
      return agent;
    } catch (error) {
      if (previous === undefined) throw error;
      this.#reportProblem(errorText(error));
      return previous;
    }
  }

  /** Loads the kubeconfig if none is loaded yet. Retries even an unmodified file, whose permissions may have been fixed. */
  pollKubeconfig(): boolean {
    if (this.#changedMtimeMs() !== undefined) this.#reload();
    return this.isLoaded;
  }

  /** Whether the kubeconfig was modified since the last call and has not been reloaded. The next request reloads it. */
  noticeNewKubeconfig(): boolean {
    const modifiedMs = this.#changedMtimeMs();
    const isNew = modifiedMs !== undefined && modifiedMs !== this.#reportedMtimeMs;
    this.#reportedMtimeMs = modifiedMs;
    if (isNew) this.#checkedAt = Number.NEGATIVE_INFINITY;
    return isNew;
  }

  /** Returns the kubeconfig's modification time, if it differs from that of the loaded version. */
  #changedMtimeMs(): number | undefined {
    try {
      const { mtimeMs } = statSync(this.#options.path);
      return mtimeMs === this.#kubeconfig.modifiedMs ? undefined : mtimeMs;
    } catch {
      return undefined;
    }
  }

  /** Reloads the kubeconfig. If it has become unusable, logs that and keeps the last good one. */
  #reload(): void {
    try {
      this.#kubeconfig = this.#load();
      this.#problem = '';
    } catch (error) {
      this.#reportProblem(errorText(error));
    }
  }

  #reportProblem(problem: string): void {
    if (problem !== this.#problem) this.#options.logger.warn({ problem }, 'kube.credentials.problem');
    this.#problem = problem;
  }
}

/** Returns the TLS and proxy settings for an HTTP agent. `options` has the exec plugin's certificate and key, if any. */
function agentOptions(loaded: LoadedKubeconfig, options: RequestOptions): AgentOptions {
  const { server, proxyUrl, kubeConfig } = loaded;
  const { skipTLSVerify, tlsServerName } = kubeConfig.getCurrentCluster() ?? {};
  const material = server.startsWith('https:') ? readTlsMaterial(loaded.tls) : undefined;
  const { cert = material?.cert, key = material?.key } = options;
  return {
    server,
    proxyUrl,
    tls: material && { ca: material.ca, cert: cert?.toString(), key: key?.toString() },
    skipsVerification: skipTLSVerify === true,
    serverName: tlsServerName,
  };
}

const NO_SOURCE = { data: undefined, file: undefined };

function noKubeconfig(): LoadedKubeconfig {
  return {
    kubeConfig: new KubeConfig(),
    server: '',
    proxyUrl: undefined,
    impersonation: {},
    tls: { 'certificate-authority': NO_SOURCE, 'client-certificate': NO_SOURCE, 'client-key': NO_SOURCE },
    tokenFile: undefined,
    exec: undefined,
    anonymousReason: undefined,
    modifiedMs: 0,
  };
}

function readToken(file: NamedFile): string {
  const token = readNamedFile('tokenFile', file).trim();
  if (token.length <= MAX_TOKEN_LENGTH && /^[\x21-\x7e]+$/.test(token)) return token;
  throw new LbdError('kube.credentials', `${file.path}, the tokenFile of the kubeconfig, contains no token`);
}

async function runPlugin(plugin: ExecPlugin, hasTerminal?: boolean): Promise<RequestOptions> {
  const { token, certificate, key } = await plugin.credential(hasTerminal);
  return {
    ...(token === undefined ? {} : { headers: { authorization: `Bearer ${token}` } }),
    ...(certificate === undefined ? {} : { cert: certificate, key }),
  };
}

/** Describes a failure to get credentials. Omits JSON.parse() messages, which quote the auth-provider's possibly secret output. */
function problemOf(error: unknown): string {
  return error instanceof SyntaxError ? 'its auth-provider did not return JSON' : errorText(error).trim();
}

function closeIdleSockets(agent: Agent): void {
  for (const sockets of Object.values(agent.freeSockets)) {
    for (const socket of sockets ?? []) socket.destroy();
  }
}

async function withTimeout(work: Promise<void>): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    const text = `its auth-provider did not respond within ${PROVIDER_TIMEOUT_MS / 1_000} s`;
    timer = setTimeout(() => reject(new LbdError('kube.credentials', text)), PROVIDER_TIMEOUT_MS);
  });
  try {
    await Promise.race([work, timeout]);
  } finally {
    clearTimeout(timer);
  }
}
