/** Loads and validates a kubeconfig. lbd reads the token, CA and key files itself, as @kubernetes/client-node reads them only once. */

import { statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { KubeConfig } from '@kubernetes/client-node/dist/config.js';
import { newUsers } from '@kubernetes/client-node/dist/config_types.js';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { decodeText, encodingProblem } from '../../../lib/text/decode-text.ts';
import { nonAsciiIn } from '../../../lib/text/non-ascii.ts';
import { closestMatch } from '../../../lib/text/suggest.ts';
import { readAtMost } from '../../../sys/files/read-at-most.ts';
import { fullListOf, type RawRecord, recordOf, shortTextOf } from '../../raw.ts';
import { type ExecPlugin, execPluginOf } from './exec-plugin.ts';
import { type Environment, proxyFromEnvironment } from './proxy-variables.ts';
import { parseKubectlYaml, parseSecretYaml } from './secret-yaml.ts';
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
  readonly impersonation: Readonly<Record<string, string[]>>;
  readonly tls: TlsSources;
  /** The user entry's token file, if any. It is reread on each credential refresh. */
  readonly tokenFile: NamedFile | undefined;
  /** The user entry's exec plugin. Undefined if it has none, or also has other credentials. */
  readonly exec: ExecPlugin | undefined;
  /** Why requests would be anonymous. Undefined if there are credentials. */
  readonly anonymousReason: string | undefined;
  readonly modifiedMs: number;
};

/** Reads a person's kubeconfig by kubectl's rules, which are more lenient than the daemon's. */
export type AsKubectl = {
  /** More files to merge, as from KUBECONFIG. */
  readonly laterPaths: readonly string[];
  /** Has the proxy variables. */
  readonly env: Environment;
  /** Keeps the text of each pipe for the next load, because a pipe can be read only once. */
  readonly pipedTexts: Map<string, string>;
};

type KubeconfigFile = {
  readonly document: RawRecord;
  readonly directory: string;
  readonly modifiedMs: number;
};

/** A cluster, context or user. A relative path in it belongs to `directory`, that of its file. */
type Entry = {
  readonly name: unknown;
  readonly raw: unknown;
  readonly fields: RawRecord;
  readonly directory: string;
};

const MAX_FILE_BYTES = 4 * 1_024 * 1_024;
const NO_USER: Entry = { name: '', raw: undefined, fields: {}, directory: '' };

/** Throws an LbdError (`kube.kubeconfig-…`) if the file is missing, world-readable or not YAML, or lacks the context or server. */
export function checkKubeconfig(path: string, context: string | undefined): void {
  loadKubeconfig(path, context);
}

/**
 * Loads a kubeconfig, or throws an LbdError if it is unusable. `mayBeExposed` accepts a world-readable file, such as a person's own.
 * Only the context in use, its cluster and its user must be valid.
 */
export function loadKubeconfig(
  firstPath: string,
  context: string | undefined,
  mayBeExposed = false,
  asKubectl?: AsKubectl,
): LoadedKubeconfig {
  const read = (file: string): KubeconfigFile => {
    const { text, modifiedMs } = readKubeconfigFile(file, mayBeExposed, asKubectl?.pipedTexts);
    const document = parseDocument(file, text, asKubectl ? parseKubectlYaml : parseSecretYaml);
    return { document, directory: dirname(resolve(file)), modifiedMs };
  };
  const laterPaths = asKubectl?.laterPaths ?? [];
  const first = read(firstPath);
  const files = [first, ...laterPaths.map(read)];
  const path = [firstPath, ...laterPaths].join(':');
  const { name: contextName, fields: selected } = selectContext(files, path, context);
  const entryOf = (kind: 'cluster' | 'user'): Entry => {
    const entry = entriesOf(files, kind).find(({ name }) => name === selected[kind]);
    if (entry !== undefined) return entry;
    const title = `context ${JSON.stringify(contextName)}`;
    const problem = selected[kind]
      ? `has no ${kind} ${JSON.stringify(selected[kind])}, which ${title} refers to`
      : `names no ${kind} in ${title}`;
    throw kubeconfigError('invalid', path, problem);
  };
  const { fields: cluster, directory: clusterDirectory } = entryOf('cluster');
  const server = serverOf(cluster, path, asKubectl !== undefined);
  const isUnencrypted = server.startsWith('http:') && cluster['insecure-skip-tls-verify'] !== true;
  if (isUnencrypted && asKubectl === undefined) {
    const problem = `names ${server}, which is not encrypted: expected https://, or insecure-skip-tls-verify: true to allow it`;
    throw kubeconfigError('invalid', path, problem);
  }
  // kubectl sends no credentials without TLS. The usual such server is `kubectl proxy`, which adds its own.
  const { name: userName, raw: rawUser, fields: user, directory } = isUnencrypted ? NO_USER : entryOf('user');
  const kubeConfig = new KubeConfig();
  kubeConfig.loadFromOptions({
    clusters: [
      {
        name: 'cluster',
        server,
        skipTLSVerify: isUnencrypted || cluster['insecure-skip-tls-verify'] === true,
        tlsServerName: cluster['tls-server-name'],
      },
    ],
    users: newUsers([{ name: 'user', user: preparedUser(user) }]),
    contexts: [{ name: contextName, cluster: 'cluster', user: 'user', namespace: selected['namespace'] }],
    currentContext: contextName,
  });
  const tokenFile = tokenFileOf(user);
  const providerProblem = tokenFile === undefined ? removedProviderProblem(user) : undefined;
  if (providerProblem !== undefined)
    throw kubeconfigError(
      'invalid',
      path,
      `gives user ${JSON.stringify(userName)} the auth-provider ${providerProblem}`,
    );
  const tls = {
    'certificate-authority': sourceOf(cluster, 'certificate-authority', clusterDirectory),
    'client-certificate': sourceOf(user, 'client-certificate', directory),
    'client-key': sourceOf(user, 'client-key', directory),
  };
  return {
    kubeConfig,
    server,
    proxyUrl:
      shortTextOf(cluster['proxy-url'], 4_096) ??
      (asKubectl && proxyFromEnvironment(new URL(server), asKubectl.env)),
    impersonation: asKubectl ? impersonationOf(user) : {},
    tls,
    tokenFile: tokenFile === undefined ? undefined : namedFile(tokenFile, directory),
    exec: execPluginOf({ user, directory, cluster, server, authority: tls['certificate-authority'] }),
    anonymousReason: anonymousReasonOf(rawUser, userName),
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
function anonymousReasonOf(rawUser: unknown, name: unknown): string | undefined {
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

/** The named entries of all files, in order, so that the first with a name wins. */
function entriesOf(files: readonly KubeconfigFile[], kind: 'cluster' | 'context' | 'user'): readonly Entry[] {
  return files.flatMap(({ document, directory }) =>
    fullListOf(document[`${kind}s`]).flatMap((entry) => {
      const { name, [kind]: raw } = recordOf(entry);
      return name ? { name, raw, fields: recordOf(raw), directory } : [];
    }),
  );
}

/** The headers that @kubernetes/client-node does not send with the user of `as`. */
function impersonationOf(user: RawRecord): LoadedKubeconfig['impersonation'] {
  const extras = Object.entries(recordOf(user['as-user-extra']));
  const headers: readonly (readonly [string, readonly unknown[]])[] = [
    ['uid', user['as-uid'] ? [user['as-uid']] : []],
    ['group', fullListOf(user['as-groups'])],
    ...extras.map(([key, values]) => [`extra-${encodeURIComponent(key)}`, fullListOf(values)] as const),
  ];
  return Object.fromEntries(headers.map(([name, values]) => [`impersonate-${name}`, values.map(String)]));
}

function sourceOf(record: RawRecord, key: TlsKey, directory: string): TlsSource {
  const file = shortTextOf(record[key], MAX_FILE_BYTES);
  return {
    data: shortTextOf(record[`${key}-data`], MAX_FILE_BYTES),
    file: file === undefined ? undefined : namedFile(file, directory),
  };
}

function readKubeconfigFile(
  path: string,
  mayBeExposed: boolean,
  pipedTexts: Map<string, string> | undefined,
): { text: string; modifiedMs: number } {
  let stat: ReturnType<typeof statSync>;
  try {
    stat = statSync(path);
  } catch (error) {
    throw kubeconfigError('missing', path, `cannot be read: ${errorText(error)}`, error);
  }
  // The daemon must not wait for the writer of a pipe.
  if (!stat.isFile() && pipedTexts === undefined)
    throw kubeconfigError('invalid', path, 'is not a regular file');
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
  const text = pipedTexts?.get(path) ?? readText(path);
  if (!stat.isFile()) pipedTexts?.set(path, text);
  return { text, modifiedMs: stat.mtimeMs };
}

function readText(path: string): string {
  let bytes: Buffer | undefined;
  try {
    bytes = readAtMost(path, MAX_FILE_BYTES);
  } catch (error) {
    throw kubeconfigError('missing', path, `cannot be read: ${errorText(error)}`, error);
  }
  if (bytes === undefined) throw kubeconfigError('invalid', path, `has more than ${MAX_FILE_BYTES} bytes`);
  return decodeText(bytes);
}

function parseDocument(path: string, text: string, parse: typeof parseSecretYaml): RawRecord {
  const problem = encodingProblem(text);
  if (problem !== undefined) throw kubeconfigError('invalid', path, `cannot be read: ${problem}`);
  const yaml = parse(text);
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

/** Prepares a user entry for @kubernetes/client-node: removes the exec plugin and credential files, which lbd handles itself. */
function preparedUser(user: RawRecord): RawRecord {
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
  return { ...kept, ...otherProvider };
}

function tokenFileOf(user: RawRecord): string | undefined {
  const provider = recordOf(recordOf(user['auth-provider'])['config']);
  return shortTextOf(user['tokenFile'] ?? user['token-file'] ?? provider['tokenFile'], 4_096);
}

function selectContext(files: readonly KubeconfigFile[], path: string, context: string | undefined) {
  const contexts = entriesOf(files, 'context');
  const names = contexts.map(({ name }) => name);
  const wanted = context ?? files.map(({ document }) => document['current-context']).find(Boolean);
  const contextList = names.length === 0 ? 'it has none' : `it has ${names.join(', ')}`;
  if (typeof wanted !== 'string' || wanted === '') {
    throw kubeconfigError(
      'no-context',
      path,
      `has no current-context: set kubernetes.context to one of its contexts (${contextList})`,
    );
  }
  const entry = contexts.find(({ name }) => name === wanted);
  if (entry === undefined)
    throw kubeconfigError('no-context', path, `has no context ${JSON.stringify(wanted)}: ${contextList}`);
  return { name: wanted, fields: entry.fields };
}

function serverOf({ server }: RawRecord, path: string, mayLackScheme: boolean): string {
  const written = typeof server === 'string' ? server.trim() : '';
  const text = mayLackScheme && !written.includes('://') ? `http://${written}` : written;
  if (!/^https?:$/.test(URL.parse(text)?.protocol ?? ''))
    throw kubeconfigError('invalid', path, 'has a server that is not a URL: expected https://HOST:PORT');
  // Strip any user and password from the URL, because they are unused and `lbctl status` shows the URL.
  return text
    .replace(/^\w+(?=:)/, (scheme) => scheme.toLowerCase())
    .replace(/^(\w+:\/\/)[^/?#]*@/, '$1')
    .replace(/\/+$/, '');
}

function kubeconfigError(code: string, path: string, problem: string, cause?: unknown): LbdError {
  return new LbdError(`kube.kubeconfig-${code}`, `kubeconfig ${path} ${problem}`, {
    fields: { path },
    cause,
  });
}
