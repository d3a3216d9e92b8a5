import { existsSync, readFileSync } from 'node:fs';
import { normalize } from 'node:path';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import { dropInDirectory, type LoadedFiles } from '../../config/io/load.ts';
import type { Config } from '../../config/types.ts';
import { kubeconfigForPeer } from '../../kube/io/provision.ts';
import { LbdError } from '../../lib/errors.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import { VERSION } from '../../lib/version.ts';
import { secretFilesOf } from '../check/check-secret.ts';
import { MAX_PAYLOAD_BYTES } from './exchange.ts';
import { isDefaultConfig, withoutHost } from './host-table.ts';
import { readOwnAddresses } from './own-addresses.ts';

/** The payload of `lbctl invite`: the files that a joining host needs, sent as one line of JSON. The field names are the wire format. */
export type JoinBundle = {
  readonly format: typeof BUNDLE_FORMAT;
  /** The inviting host's name. */
  readonly from: string;
  readonly version: string;
  readonly files: readonly BundledFile[];
  /** Files outside /etc/lbd that the configuration refers to. They must be copied by hand. */
  readonly left: readonly string[];
  /** Maps each IP of the inviting host to its NIC. */
  readonly addresses: Readonly<Record<string, string>>;
};

export type BundledFile = { readonly path: string; readonly text: string };

const BUNDLE_FORMAT = 1;
/** The most files that a joining host accepts: enough for 100 drop-in configuration files plus one file per secret. */
const MAX_FILES = 500;
const SECRETS_DIRECTORY = '/etc/lbd/';

/** Collects this host's configuration and secrets, plus a new kubeconfig for the joining host. Throws `LbdError`. */
export async function collectJoinBundle({ config, files }: LoadedFiles): Promise<JoinBundle> {
  const secrets = secretFilesOf(config);
  const bundle: JoinBundle = {
    format: BUNDLE_FORMAT,
    from: config.host.name,
    version: VERSION,
    files: [
      ...files.map((path) => ({ path, text: sharedText(path) })).filter(({ text }) => !isDefaultConfig(text)),
      ...secrets.filter(isSecretPath).map((path) => ({ path, text: textOf(path) })),
      ...(await kubeconfigFor(config)),
    ],
    left: [...secrets, config.kubernetes.kubeconfig].filter((path) => !isSecretPath(path)),
    addresses: Object.fromEntries((await readOwnAddresses(config)).map(({ ip, nic }) => [ip, nic])),
  };
  if (serializeBundle(bundle).length <= MAX_PAYLOAD_BYTES) return bundle;
  const message = `expected files of at most ${MAX_PAYLOAD_BYTES} bytes together, got more`;
  throw new LbdError('invite.too-large', message);
}

export function serializeBundle(bundle: JoinBundle): string {
  return JSON.stringify(bundle);
}

/** Parses the files received from `lbctl invite`. Throws `LbdError` if the data is malformed or has a path that is not lbd's. */
export function parseJoinBundle(text: string): JoinBundle {
  const bundle = tryParseBundle(text);
  if (bundle === undefined) {
    const expected = 'expected data from "lbctl invite" of this version';
    throw new LbdError(
      'invite.unreadable',
      `${expected}, got something else; install the same version of lbd`,
    );
  }
  const foreignFile = bundle.files.find(({ path }) => !isConfigPath(path) && !isSecretPath(path));
  if (foreignFile === undefined) return bundle;
  const message = `expected files of lbd only, got ${JSON.stringify(foreignFile.path)}`;
  throw new LbdError('invite.foreign-file', message);
}

export function isSecretPath(path: string): boolean {
  return path.startsWith(SECRETS_DIRECTORY) && normalize(path) === path && !path.endsWith('/');
}

export function isConfigPath(path: string): boolean {
  const [directory, name = ''] = path.split(/\/(?=[^/]*$)/);
  return (
    path === DEFAULT_CONFIG_FILE ||
    (directory === dropInDirectory(DEFAULT_CONFIG_FILE) && /^[^.].*\.toml$/.test(name))
  );
}

/** Creates a kubeconfig for the joining host. Creates none if the path is outside /etc/lbd, or if lbd runs without a cluster. */
async function kubeconfigFor({ kubernetes, state, addresses }: Config): Promise<readonly BundledFile[]> {
  const { kubeconfig: path, context } = kubernetes;
  if (!isSecretPath(path) || (addresses !== undefined && !existsSync(path))) return [];
  const text = await kubeconfigForPeer({ kubeconfig: path, context, stateDirectory: state.directory });
  return [{ path, text }];
}

function sharedText(path: string): string {
  const text = withoutHost(textOf(path));
  if (text !== undefined) return text;
  const message = `${path}: cannot remove this host's names from the copy: write them in a [host] table, one key per line`;
  throw new LbdError('invite.host-table', message);
}

function textOf(path: string): string {
  try {
    return decodeText(readFileSync(path));
  } catch (error) {
    throw new LbdError('invite.unread', `cannot read ${path}`, { cause: error });
  }
}

function tryParseBundle(text: string): JoinBundle | undefined {
  try {
    const { format, from, version, files, left, addresses } = JSON.parse(text) as Readonly<
      Record<string, unknown>
    >;
    const isValid =
      format === BUNDLE_FORMAT &&
      typeof from === 'string' &&
      typeof version === 'string' &&
      isListOf(files, isFile) &&
      isListOf(left, (path) => typeof path === 'string') &&
      typeof addresses === 'object' &&
      addresses !== null;
    return isValid ? ({ format, from, version, files, left, addresses } as JoinBundle) : undefined;
  } catch {
    return undefined;
  }
}

function isListOf(value: unknown, isElement: (one: unknown) => boolean): boolean {
  return Array.isArray(value) && value.length <= MAX_FILES && value.every(isElement);
}

function isFile(value: unknown): boolean {
  const { path, text } = (value ?? {}) as Readonly<Record<string, unknown>>;
  return typeof path === 'string' && typeof text === 'string';
}
