/**
 * Loads and validates a kubeconfig. client-node's `KubeConfig` handles contexts and authentication, but would read the token file,
 * CA, client certificate and key only once, so lbd reads those itself (`tls-material.ts`).
 */

import { readFileSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { KubeConfig } from '@kubernetes/client-node/dist/config.js';
import { newClusters, newContexts, newUsers } from '@kubernetes/client-node/dist/config_types.js';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { decodeText } from '../../../lib/text/decode-text.ts';
import { lookalikeIn } from '../../../lib/text/lookalikes.ts';
import { closestMatch } from '../../../lib/text/suggest.ts';
import { listOf, type RawRecord, recordOf, shortTextOf } from '../../raw.ts';
import { type ExecPlugin, execPluginOf } from './exec-plugin.ts';
import { parseSecretYaml } from './secret-yaml.ts';
import {
  isLeftOut,
  leftOutProblem,
  type NamedFile,
  namedFile,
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
  readonly anonymous: string | undefined;
  readonly modifiedMs: number;
};

const LARGEST_BYTES = 4 * 1_024 * 1_024;
const MOST_ENTRIES = 1_000;

/** Throws an LbdError (`kube.kubeconfig-…`) if the file is missing, world-readable or not YAML, or lacks the context or server. */
export function checkKubeconfig(path: string, context: string | undefined): void {
  loadKubeconfig(path, context);
}

/** Throws like `checkKubeconfig()`. `mayBeExposed` accepts a world-readable file, for a person's own kubeconfig. */
export function loadKubeconfig(
  path: string,
  context: string | undefined,
  mayBeExposed = false,
): LoadedKubeconfig {
  const { text, modifiedMs } = readChecked(path, mayBeExposed);
  const directory = dirname(resolve(path));
  const document = parsed(path, text);
  const clusters = listOf(document['clusters'], MOST_ENTRIES);
  const users = listOf(document['users'], MOST_ENTRIES);
  const kubeConfig = new KubeConfig();
  try {
    kubeConfig.loadFromOptions({
      clusters: newClusters(clusters.map(preparedCluster)),
      contexts: newContexts(listOf(document['contexts'], MOST_ENTRIES)),
      users: newUsers(users.map(preparedUser)),
      currentContext: document['current-context'],
    });
  } catch (error) {
    throw refuse('invalid', path, `is not a usable kubeconfig: ${shapeProblem(error)}`);
  }
  selectContext(kubeConfig, path, context);
  const server = serverOf(kubeConfig, path);
  const cluster = recordOf(named(clusters, kubeConfig.getCurrentCluster()?.name)['cluster']);
  const userName = kubeConfig.getCurrentUser()?.name;
  const user = recordOf(named(users, userName)['user']);
  const tokenFile = tokenFileOf(user);
  const removed = tokenFile === undefined ? removedProvider(user) : undefined;
  if (removed !== undefined)
    throw refuse('invalid', path, `gives user ${JSON.stringify(userName)} the auth-provider ${removed}`);
  const source = (record: RawRecord, key: TlsKey) => sourceOf(record, key, directory);
  const tls = {
    'certificate-authority': source(cluster, 'certificate-authority'),
    'client-certificate': source(user, 'client-certificate'),
    'client-key': source(user, 'client-key'),
  };
  return {
    kubeConfig,
    server,
    proxyUrl: shortTextOf(cluster['proxy-url'], 4_096),
    tls,
    tokenFile: tokenFile === undefined ? undefined : namedFile(tokenFile, directory),
    exec: execPluginOf({ user, directory, cluster, server, authority: tls['certificate-authority'] }),
    anonymous: anonymity(named(users, userName)['user'], userName),
    modifiedMs,
  };
}

/** The keys of a user entry that provide credentials. Any one is enough. */
const CREDENTIALS = [
  ...['token', 'tokenFile', 'token-file', 'client-certificate', 'client-certificate-data'],
  ...['username', 'exec', 'auth-provider'],
];

/** The replacements for auth-providers that client-go had until Kubernetes 1.25. */
const SUCCESSORS: Readonly<Record<string, string>> = {
  gcp: 'the exec plugin gke-gcloud-auth-plugin',
  azure: 'the exec plugin kubelogin',
};

/** Describes an auth-provider that Kubernetes no longer supports, which is any but `oidc`. */
function removedProvider(user: RawRecord): string | undefined {
  const provider = user['auth-provider'];
  const name = shortTextOf(recordOf(provider)['name'], 64) ?? '';
  if (!provider || name === 'oidc') return undefined;
  const successor = Object.hasOwn(SUCCESSORS, name) ? SUCCESSORS[name] : 'an exec plugin';
  return `${JSON.stringify(name)}, which Kubernetes no longer supports: use ${successor}, a token or a client certificate instead ("lbctl kubeconfig" creates a kubeconfig with a token for lbd)`;
}

/** Returns why the raw user entry provides no usable credentials, or undefined if it does. */
function anonymity(written: unknown, name: string | undefined): string | undefined {
  const user = recordOf(written);
  const token = user['token'];
  if (typeof token === 'string' && token !== '') {
    const problem = tokenProblem(token.trim());
    if (problem !== undefined) return problem;
  }
  if (CREDENTIALS.some((key) => Boolean(user[key]))) return undefined;
  return `user ${JSON.stringify(name)} of the kubeconfig has no credentials${misspeltCredentials(written)}`;
}

/** Suggests a likely typo in a user entry without credentials. Never quotes the entry. */
function misspeltCredentials(written: unknown): string {
  if (typeof written === 'string') return ': the space after a colon may be missing';
  const meant = Object.keys(recordOf(written)).map((key) =>
    closestMatch(key, ['token', 'tokenFile', 'exec']),
  );
  const key = meant.find((each) => each !== undefined);
  return key === undefined ? '' : `: ${key} may be misspelt`;
}

/** Returns why the text is not a valid token, without quoting it. */
function tokenProblem(token: string): string | undefined {
  if (isLeftOut(token)) return leftOutProblem('token', 'token');
  if (/\s/.test(token))
    return 'the token of the kubeconfig contains white space: use only the token itself, without "Bearer"';
  if (/^(?:\$\{?\w+\}?|<.*>|\{\{.*\}\})$/.test(token))
    return 'the token of the kubeconfig is a variable name or another placeholder: replace it with the token itself';
  if (/^[\x21-\x7e]*$/.test(token)) return undefined;
  const lookalike = lookalikeIn(token.replaceAll(/[\x21-\x7e]/g, ''));
  return `the token of the kubeconfig contains an invalid character${lookalike === undefined ? '' : `: ${lookalike}`}`;
}

function named(entries: readonly unknown[], name: unknown): RawRecord {
  return recordOf(entries.find((entry) => recordOf(entry)['name'] === name));
}

function sourceOf(record: RawRecord, key: TlsKey, directory: string): TlsSource {
  const file = shortTextOf(record[key], LARGEST_BYTES);
  return {
    data: shortTextOf(record[`${key}-data`], LARGEST_BYTES),
    file: file === undefined ? undefined : namedFile(file, directory),
  };
}

function readChecked(path: string, mayBeExposed: boolean): { text: string; modifiedMs: number } {
  let stat: ReturnType<typeof statSync>;
  try {
    stat = statSync(path);
  } catch (error) {
    throw refuse('missing', path, `cannot be read: ${errorText(error)}`, error);
  }
  if (!stat.isFile()) throw refuse('invalid', path, 'is not a regular file');
  if ((stat.mode & 0o007) !== 0 && !mayBeExposed) {
    const mode = (stat.mode & 0o777).toString(8).padStart(4, '0');
    throw refuse(
      'exposed',
      path,
      `is accessible to every user of this host (mode ${mode}): run chmod 640 ${path}`,
    );
  }
  if (stat.size > LARGEST_BYTES)
    throw refuse('invalid', path, `has ${stat.size} bytes, expected at most ${LARGEST_BYTES}`);
  try {
    const bytes = readFileSync(path);
    // Fall back to UTF-8: in an unknown encoding, only comments and names can be garbled.
    return { text: decodeText(bytes) ?? bytes.toString('utf8'), modifiedMs: stat.mtimeMs };
  } catch (error) {
    throw refuse('missing', path, `cannot be read: ${errorText(error)}`, error);
  }
}

function parsed(path: string, text: string): RawRecord {
  const yaml = parseSecretYaml(text);
  if (!yaml.ok) throw refuse('invalid', path, `is not valid YAML: ${yaml.error}`);
  const document = yaml.value;
  if (typeof document !== 'object' || document === null || Array.isArray(document)) {
    throw refuse(
      'invalid',
      path,
      'is not a kubeconfig: expected a YAML mapping with clusters, users and contexts',
    );
  }
  return document as RawRecord;
}

/** Prepares a cluster entry for client-node: removes the settings that lbd reads itself, and lowercases the URL scheme. */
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
  const spelt =
    typeof server === 'string'
      ? server.trim().replace(/^\w+(?=:)/, (scheme) => scheme.toLowerCase())
      : server;
  return { ...record, cluster: { ...kept, server: spelt } };
}

/** Prepares a user entry for client-node: removes the files that lbd reads itself, and the exec plugin. */
function preparedUser(entry: unknown): unknown {
  const record = recordOf(entry);
  const user = recordOf(record['user']);
  const {
    tokenFile: _ours,
    'token-file': _oursToo,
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
  const known = names.length === 0 ? 'it has none' : `it has ${names.join(', ')}`;
  if (typeof wanted !== 'string' || wanted === '') {
    throw refuse(
      'no-context',
      path,
      `has no current-context: set kubernetes.context to one of its contexts (${known})`,
    );
  }
  if (!names.includes(wanted))
    throw refuse('no-context', path, `has no context ${JSON.stringify(wanted)}: ${known}`);
  kubeConfig.setCurrentContext(wanted);
}

function serverOf(kubeConfig: KubeConfig, path: string): string {
  const context = kubeConfig.getCurrentContext();
  const cluster = kubeConfig.getCurrentCluster();
  const named = kubeConfig.getContextObject(context);
  const missing = (kind: 'cluster' | 'user') => {
    const name = JSON.stringify(named?.[kind] ?? '');
    return refuse(
      'invalid',
      path,
      `has no ${kind} ${name}, which context ${JSON.stringify(context)} refers to`,
    );
  };
  if (cluster === null) throw missing('cluster');
  if (kubeConfig.getCurrentUser() === null) throw missing('user');
  const url = URL.canParse(cluster.server) ? new URL(cluster.server) : undefined;
  if (url === undefined || (url.protocol !== 'https:' && url.protocol !== 'http:')) {
    throw refuse('invalid', path, 'has a server that is not a URL: expected https://HOST:PORT');
  }
  // Strip any user and password from the URL, because they are unused and the status shows the server.
  const server = cluster.server.replace(/^(\w+:\/\/)[^/?#]*@/, '$1').replace(/\/+$/, '');
  if (url.protocol === 'http:' && !cluster.skipTLSVerify) {
    throw refuse(
      'invalid',
      path,
      `names ${server}, which is not encrypted: expected https://, or insecure-skip-tls-verify: true to allow it`,
    );
  }
  return server;
}

function refuse(code: string, path: string, what: string, cause?: unknown): LbdError {
  return new LbdError(`kube.kubeconfig-${code}`, `kubeconfig ${path} ${what}`, { fields: { path }, cause });
}

/** Keeps client-node's message only if it names a missing key. Its other errors may quote secret values. */
function shapeProblem(error: unknown): string {
  const missing = /^\w+\[\d+\][.\w]* is missing$/.exec(errorText(error));
  return missing?.[0] ?? 'a value in clusters, users or contexts has the wrong type';
}
