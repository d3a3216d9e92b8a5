/** Loads and validates a kubeconfig. lbd reads the token, CA and key files itself, as @kubernetes/client-node reads them only once. */

import { readFileSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { KubeConfig } from '@kubernetes/client-node/dist/config.js';
import { newClusters, newContexts, newUsers } from '@kubernetes/client-node/dist/config_types.js';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { decodeText, encodingProblem } from '../../../lib/text/decode-text.ts';
import { nonAsciiIn } from '../../../lib/text/non-ascii.ts';
import { closestMatch } from '../../../lib/text/suggest.ts';
import { listOf, type RawRecord, recordOf, shortTextOf } from '../../raw.ts';
import { type ExecPlugin, execPluginOf } from './exec-plugin.ts';
import { parseSecretYaml } from './secret-yaml.ts';
import {
  isRedacted,
  type NamedFile,
  namedFile,
  redactedProblem,
  type TlsKey,
  type TlsSource,
  type TlsSources,
} from './tls-material.ts';

export type LoadedKubeconfig = {
  readonly kubeConfig: KubeConfig;
  /** The API server's URL, `https://host:port`, without a trailing slash. */
  readonly server: string;
  /** The URL of the proxy to the API server. It may contain a password. */
  readonly proxyUrl: string | undefined;
  readonly tls: TlsSources;
  /** The user entry's token file, if any. It is reread on each credential refresh. */
  readonly tokenFile: NamedFile | undefined;
  /** The user entry's exec plugin. Undefined if it has none, or also has other credentials. */
  readonly exec: ExecPlugin | undefined;
  /** Why requests would be anonymous. Undefined if there are credentials. */
  readonly anonymousReason: string | undefined;
  readonly modifiedMs: number;
};

const MAX_FILE_BYTES = 4 * 1_024 * 1_024;
const MAX_ENTRIES = 1_000;

/** Throws an LbdError (`kube.kubeconfig-…`) if the file is missing, world-readable or not YAML, or lacks the context or server. */
export function checkKubeconfig(path: string, context: string | undefined): void {
  loadKubeconfig(path, context);
}

/**
 * Loads a kubeconfig, or throws an LbdError if it is unusable. `mayBeExposed` accepts a world-readable file, such as a person's own.
 * `laterPaths` are merged as by kubectl: the first entry with a name wins, and a relative path belongs to the file of its entry.
 */
export function loadKubeconfig(
  firstPath: string,
  context: string | undefined,
  mayBeExposed = false,
  laterPaths: readonly string[] = [],
): LoadedKubeconfig {
  const read = (file: string) => {
    const { text, modifiedMs } = readKubeconfigFile(file, mayBeExposed);
    return { document: parseDocument(file, text), directory: dirname(resolve(file)), modifiedMs };
  };
  const first = read(firstPath);
  const files = [first, ...laterPaths.map(read)];
  const path = [firstPath, ...laterPaths].join(':');
  const entriesOf = (key: string) => files.flatMap(({ document }) => listOf(document[key], MAX_ENTRIES));
  const directoryOf = (key: string, entry: RawRecord) =>
    (files.find(({ document }) => listOf(document[key], MAX_ENTRIES).includes(entry)) ?? first).directory;
  const [clusters, users] = [entriesOf('clusters'), entriesOf('users')];
  const kubeConfig = new KubeConfig();
  try {
    kubeConfig.loadFromOptions({
      clusters: newClusters(clusters.map(preparedCluster)),
      contexts: newContexts(entriesOf('contexts')),
      users: newUsers(users.map(preparedUser)),
      currentContext: files.map(({ document }) => document['current-context']).find(Boolean),
    });
  } catch (error) {
    throw kubeconfigError('invalid', path, `is not a usable kubeconfig: ${shapeProblem(error)}`);
  }
  selectContext(kubeConfig, path, context);
  const server = serverOf(kubeConfig, path);
  const clusterEntry = entryNamed(clusters, kubeConfig.getCurrentCluster()?.name);
  const cluster = recordOf(clusterEntry['cluster']);
  const userName = kubeConfig.getCurrentUser()?.name;
  const user = recordOf(entryNamed(users, userName)['user']);
  const tokenFile = tokenFileOf(user);
  const providerProblem = tokenFile === undefined ? removedProviderProblem(user) : undefined;
  if (providerProblem !== undefined)
    throw kubeconfigError(
      'invalid',
      path,
      `gives user ${JSON.stringify(userName)} the auth-provider ${providerProblem}`,
    );
  const directory = directoryOf('users', entryNamed(users, userName));
  const tls = {
    'certificate-authority': sourceOf(
      cluster,
      'certificate-authority',
      directoryOf('clusters', clusterEntry),
    ),
    'client-certificate': sourceOf(user, 'client-certificate', directory),
    'client-key': sourceOf(user, 'client-key', directory),
  };
  return {
    kubeConfig,
    server,
    proxyUrl: shortTextOf(cluster['proxy-url'], 4_096),
    tls,
    tokenFile: tokenFile === undefined ? undefined : namedFile(tokenFile, directory),
    exec: execPluginOf({ user, directory, cluster, server, authority: tls['certificate-authority'] }),
    anonymousReason: anonymousReasonOf(entryNamed(users, userName)['user'], userName),
    modifiedMs: first.modifiedMs,
  };
}

/** The keys of a user entry that provide credentials. Any one is enough. */
const CREDENTIAL_KEYS = [
  ...['token', 'tokenFile', 'token-file', 'client-certificate', 'client-certificate-data'],
  ...['username', 'exec', 'auth-provider'],
];

/** What to use instead of the auth-providers that client-go supported until Kubernetes 1.25. */
const PROVIDER_REPLACEMENTS: Readonly<Record<string, string>> = {
  gcp: 'the exec plugin gke-gcloud-auth-plugin',
  azure: 'the exec plugin kubelogin',
};

/** Returns an error text if the user entry has an auth-provider other than `oidc`. Kubernetes no longer supports those. */
function removedProviderProblem(user: RawRecord): string | undefined {
  const provider = user['auth-provider'];
  const name = shortTextOf(recordOf(provider)['name'], 64) ?? '';
  if (!provider || name === 'oidc') return undefined;
  const replacement = Object.hasOwn(PROVIDER_REPLACEMENTS, name)
    ? PROVIDER_REPLACEMENTS[name]
    : 'an exec plugin';
  return `${JSON.stringify(name)}, which Kubernetes no longer supports: use ${replacement}, a token or a client certificate instead ("lbctl kubeconfig" creates a kubeconfig with a token for lbd)`;
}

/** Returns why the raw user entry provides no usable credentials, or undefined if it does. */
function anonymousReasonOf(rawUser: unknown, name: string | undefined): string | undefined {
  const user = recordOf(rawUser);
  const token = user['token'];
  if (typeof token === 'string' && token !== '') {
    const problem = tokenProblem(token.trim());
    if (problem !== undefined) return problem;
  }
  if (CREDENTIAL_KEYS.some((key) => Boolean(user[key]))) return undefined;
  return `user ${JSON.stringify(name)} of the kubeconfig has no credentials${misspeltCredentials(rawUser)}`;
}

/** Suggests a likely typo in a user entry without credentials. Never quotes the entry. */
function misspeltCredentials(rawUser: unknown): string {
  if (typeof rawUser === 'string') return ': the space after a colon may be missing';
  const suggestions = Object.keys(recordOf(rawUser)).map((key) =>
    closestMatch(key, ['token', 'tokenFile', 'exec']),
  );
  const key = suggestions.find((each) => each !== undefined);
  return key === undefined ? '' : `: ${key} may be misspelt`;
}

/** Returns why the text is not a valid token, without quoting it. */
function tokenProblem(token: string): string | undefined {
  if (isRedacted(token)) return redactedProblem('token', 'token');
  if (/\s/.test(token))
    return 'the token of the kubeconfig contains white space: use only the token itself, without "Bearer"';
  if (/^(?:\$\{?\w+\}?|<.*>|\{\{.*\}\})$/.test(token))
    return 'the token of the kubeconfig is a variable name or another placeholder: replace it with the token itself';
  if (/^[\x21-\x7e]*$/.test(token)) return undefined;
  const nonAscii = nonAsciiIn(token);
  return `the token of the kubeconfig contains an invalid character${nonAscii === undefined ? '' : `: ${nonAscii}`}`;
}

function entryNamed(entries: readonly unknown[], name: unknown): RawRecord {
  return recordOf(entries.find((entry) => recordOf(entry)['name'] === name));
}

function sourceOf(record: RawRecord, key: TlsKey, directory: string): TlsSource {
  const file = shortTextOf(record[key], MAX_FILE_BYTES);
  return {
    data: shortTextOf(record[`${key}-data`], MAX_FILE_BYTES),
    file: file === undefined ? undefined : namedFile(file, directory),
  };
}

function readKubeconfigFile(path: string, mayBeExposed: boolean): { text: string; modifiedMs: number } {
  let stat: ReturnType<typeof statSync>;
  try {
    stat = statSync(path);
  } catch (error) {
    throw kubeconfigError('missing', path, `cannot be read: ${errorText(error)}`, error);
  }
  if (!stat.isFile()) throw kubeconfigError('invalid', path, 'is not a regular file');
  if ((stat.mode & 0o007) !== 0 && !mayBeExposed) {
    const mode = (stat.mode & 0o777).toString(8).padStart(4, '0');
    throw kubeconfigError(
      'exposed',
      path,
      `is accessible to every user of this host (mode ${mode}): run chmod 640 ${path}`,
    );
  }
  if (stat.size > MAX_FILE_BYTES)
    throw kubeconfigError('invalid', path, `has ${stat.size} bytes, expected at most ${MAX_FILE_BYTES}`);
  try {
    return { text: decodeText(readFileSync(path)), modifiedMs: stat.mtimeMs };
  } catch (error) {
    throw kubeconfigError('missing', path, `cannot be read: ${errorText(error)}`, error);
  }
}

function parseDocument(path: string, text: string): RawRecord {
  const problem = encodingProblem(text);
  if (problem !== undefined) throw kubeconfigError('invalid', path, `cannot be read: ${problem}`);
  const yaml = parseSecretYaml(text);
  if (!yaml.ok) throw kubeconfigError('invalid', path, `is not valid YAML: ${yaml.error}`);
  const document = yaml.value;
  if (typeof document !== 'object' || document === null || Array.isArray(document)) {
    throw kubeconfigError(
      'invalid',
      path,
      'is not a kubeconfig: expected a YAML mapping with clusters, users and contexts',
    );
  }
  return document as RawRecord;
}

/** Prepares a cluster entry for @kubernetes/client-node: removes the settings that lbd reads itself, and lowercases the URL scheme. */
function preparedCluster(entry: unknown): unknown {
  const record = recordOf(entry);
  if (record['cluster'] === undefined) return record;
  const {
    'certificate-authority': _file,
    'certificate-authority-data': _data,
    'proxy-url': _proxy,
    ...kept
  } = recordOf(record['cluster']);
  const server = kept['server'];
  const normalized =
    typeof server === 'string'
      ? server.trim().replace(/^\w+(?=:)/, (scheme) => scheme.toLowerCase())
      : server;
  return { ...record, cluster: { ...kept, server: normalized } };
}

/** Prepares a user entry for @kubernetes/client-node: removes the exec plugin and credential files, which lbd handles itself. */
function preparedUser(entry: unknown): unknown {
  const record = recordOf(entry);
  const user = recordOf(record['user']);
  const {
    tokenFile: _tokenFile,
    'token-file': _legacyTokenFile,
    'client-certificate': _certificateFile,
    'client-certificate-data': _certificate,
    'client-key': _keyFile,
    'client-key-data': _key,
    'auth-provider': provider,
    exec: _exec,
    ...kept
  } = user;
  const otherProvider = tokenFileOf(user) === undefined ? { 'auth-provider': provider } : {};
  return { ...record, user: { ...kept, ...otherProvider } };
}

function tokenFileOf(user: RawRecord): string | undefined {
  const provider = recordOf(recordOf(user['auth-provider'])['config']);
  return shortTextOf(user['tokenFile'] ?? user['token-file'] ?? provider['tokenFile'], 4_096);
}

function selectContext(kubeConfig: KubeConfig, path: string, context: string | undefined): void {
  const names = kubeConfig.getContexts().map((entry) => entry.name);
  const wanted = context ?? kubeConfig.getCurrentContext();
  const contextList = names.length === 0 ? 'it has none' : `it has ${names.join(', ')}`;
  if (typeof wanted !== 'string' || wanted === '') {
    throw kubeconfigError(
      'no-context',
      path,
      `has no current-context: set kubernetes.context to one of its contexts (${contextList})`,
    );
  }
  if (!names.includes(wanted))
    throw kubeconfigError('no-context', path, `has no context ${JSON.stringify(wanted)}: ${contextList}`);
  kubeConfig.setCurrentContext(wanted);
}

function serverOf(kubeConfig: KubeConfig, path: string): string {
  const context = kubeConfig.getCurrentContext();
  const cluster = kubeConfig.getCurrentCluster();
  const contextEntry = kubeConfig.getContextObject(context);
  const missing = (kind: 'cluster' | 'user') => {
    const name = JSON.stringify(contextEntry?.[kind] ?? '');
    return kubeconfigError(
      'invalid',
      path,
      `has no ${kind} ${name}, which context ${JSON.stringify(context)} refers to`,
    );
  };
  if (cluster === null) throw missing('cluster');
  if (kubeConfig.getCurrentUser() === null) throw missing('user');
  const url = URL.canParse(cluster.server) ? new URL(cluster.server) : undefined;
  if (url === undefined || (url.protocol !== 'https:' && url.protocol !== 'http:')) {
    throw kubeconfigError('invalid', path, 'has a server that is not a URL: expected https://HOST:PORT');
  }
  // Strip any user and password from the URL, because they are unused and `lbctl status` shows the URL.
  const server = cluster.server.replace(/^(\w+:\/\/)[^/?#]*@/, '$1').replace(/\/+$/, '');
  if (url.protocol === 'http:' && !cluster.skipTLSVerify) {
    throw kubeconfigError(
      'invalid',
      path,
      `names ${server}, which is not encrypted: expected https://, or insecure-skip-tls-verify: true to allow it`,
    );
  }
  return server;
}

function kubeconfigError(code: string, path: string, problem: string, cause?: unknown): LbdError {
  return new LbdError(`kube.kubeconfig-${code}`, `kubeconfig ${path} ${problem}`, {
    fields: { path },
    cause,
  });
}

/** Describes a malformed kubeconfig. The library's error messages may quote secrets, so only those about a missing key are used. */
function shapeProblem(error: unknown): string {
  const missing = /^\w+\[\d+\][.\w]* is missing$/.exec(errorText(error));
  return missing?.[0] ?? 'a value in clusters, users or contexts has the wrong type';
}
