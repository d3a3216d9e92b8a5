/**
 * Finds this host's secrets, so that a support bundle can redact them: gossip keys, BGP passwords, external IPAM tokens and API
 * credentials. The configuration may be invalid and lbd stopped, so the search is lenient and reads more than the daemon would.
 */

import { closeSync, constants, existsSync, fstatSync, openSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { ConfigListing } from '../../config/types.ts';
import { parseSecretYaml } from '../../kube/io/credentials/secret-yaml.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import { MIN_SECRET_BYTES } from '../../lib/text/secret-filter.ts';

export type OwnSecrets = {
  readonly secrets: readonly Uint8Array[];
  /** Secret files that could not be read, so their contents cannot be redacted. The support bundle's manifest warns about them. */
  readonly unreadable: readonly string[];
};

const MAX_FILE_BYTES = 4 << 20;
const MAX_FILES = 500;

/** The default paths of the gossip key file and the kubeconfig, relative to the directory of lbd.toml. */
const DEFAULT_KEYS_PATH = 'lbd/gossip.keys';
const DEFAULT_KUBECONFIG_PATH = 'lbd/kubeconfig';

/** Keys in lbd's configuration or a kubeconfig whose value is the path of a secret file. */
const SECRET_FILE_KEY = /^(?:key_file|password_file|token_file|client-key|tokenFile|token-file)$/;
/** Finds settings that name a secret file or the state directory, such as `key_file = "…"`, even in text that is not valid TOML. */
const PATH_ASSIGNMENT =
  /\b(key_file|password_file|token_file|kubeconfig|directory)\b["']?\s*=\s*["']([^"'\n]+)["']/g;
/** Keys in a kubeconfig's user entry that hold a secret, including those of auth providers. */
const SECRET_KEY = /^(?:token|password|client-key-data|client-secret|(?:id|access|refresh)-token)$/;
/** Matches an absolute path. A file setting with any other value may be the secret itself, pasted by mistake. */
const ABSOLUTE_PATH = /^(?:\/[\w.@-]+)+$/;
/** Names of an exec plugin's environment variables that may hold a secret. */
const SECRET_VARIABLE = /passw|secret|token|key|credential/i;

/** Collects the secrets that the configuration refers to. Searches the raw `configFiles` and the parsed configurations in `listings`. */
export function findOwnSecrets(
  configFiles: readonly string[],
  listings: readonly ConfigListing[],
): OwnSecrets {
  const collector = new SecretCollector();
  const parsedPaths = listings.flatMap(({ values }) =>
    values.flatMap(({ path, value }) =>
      typeof value === 'string' ? [{ key: String(path.at(-1)), file: value }] : [],
    ),
  );
  const rawPaths = configFiles
    .flatMap((file) => [...collector.text(file, 'quiet').matchAll(PATH_ASSIGNMENT)])
    .map(([, key = '', file = '']) => ({ key, file }));
  for (const { key, file } of [...parsedPaths, ...rawPaths]) {
    if (SECRET_FILE_KEY.test(key)) collector.addSecretFile(file);
    else if (key === 'kubeconfig') collector.addKubeconfig(file);
    // The state directory may contain a token that lbd has renewed.
    else if (key === 'directory') collector.addSecretFile(join(file, 'token'), 'quiet');
  }
  const directory = dirname(configFiles[0] ?? '');
  collector.addSecretFile(join(directory, DEFAULT_KEYS_PATH), 'quiet');
  collector.addKubeconfig(join(directory, DEFAULT_KUBECONFIG_PATH), 'quiet');
  return collector.result();
}

/** Whether to report a missing file. A file that exists but is unreadable is always reported. */
type OnMissing = 'report' | 'quiet';

class SecretCollector {
  readonly #secrets = new Map<string, Uint8Array>();
  readonly #unreadableFiles = new Set<string>();
  readonly #textByFile = new Map<string, string>();

  result(): OwnSecrets {
    return { secrets: [...this.#secrets.values()], unreadable: [...this.#unreadableFiles] };
  }

  /** Treats every line of a file as a secret. */
  addSecretFile(file: string, onMissing: OnMissing = 'report'): void {
    if (!ABSOLUTE_PATH.test(file) && !existsSync(file)) return this.#addSecret(file, 'the configuration');
    for (const line of linesOf(this.text(file, onMissing))) {
      this.#addSecret(line, file);
      const [, gossipKey] = /^\s*([A-Za-z0-9+/]{43}=)\s*#/.exec(line) ?? [];
      if (gossipKey !== undefined) this.#addSecret(gossipKey, file);
    }
  }

  addKubeconfig(file: string, onMissing: OnMissing = 'report'): void {
    const text = this.text(file, onMissing);
    if (text === '') return;
    const parsed = parseSecretYaml(text);
    if (parsed.ok) this.#addYamlSecrets(parsed.value, dirname(resolve(file)), file);
    else for (const word of text.match(/[^\s"']{16,}/g) ?? []) this.#addSecret(word, file);
  }

  /** Returns a file's text, cached; empty if it is unreadable. */
  text(file: string, onMissing: OnMissing): string {
    const cached = this.#textByFile.get(file);
    if (cached !== undefined) return cached;
    const text = this.#textByFile.size < MAX_FILES ? this.#readFile(file, onMissing) : '';
    this.#textByFile.set(file, text);
    return text;
  }

  #readFile(file: string, onMissing: OnMissing): string {
    let descriptor: number | undefined;
    try {
      // Without O_NONBLOCK, opening a named pipe would wait for a writer.
      descriptor = openSync(file, constants.O_RDONLY | constants.O_NONBLOCK);
      const stat = fstatSync(descriptor);
      if (!stat.isFile() || stat.size > MAX_FILE_BYTES) throw new Error('expected a small file');
      return decodeText(readFileSync(descriptor));
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      const isAbsent = code === 'ENOENT' || code === 'ENOTDIR';
      if (!isAbsent || onMissing === 'report') this.#unreadableFiles.add(`${file} (${code ?? message})`);
      return '';
    } finally {
      if (descriptor !== undefined) closeSync(descriptor);
    }
  }

  #addYamlSecrets(value: unknown, directory: string, file: string): void {
    if (typeof value !== 'object' || value === null) return;
    const entries: readonly (readonly [string, unknown])[] = Object.entries(value);
    const envVarName = 'name' in value && 'value' in value ? String(value.name) : '';
    for (const [key, child] of entries) {
      if (typeof child !== 'string') this.#addYamlSecrets(child, directory, file);
      else if (SECRET_KEY.test(key) || (key === 'value' && SECRET_VARIABLE.test(envVarName)))
        this.#addSecret(child.trim(), file);
      else if (SECRET_FILE_KEY.test(key)) {
        const path = resolve(directory, child);
        this.addSecretFile(existsSync(path) ? path : child);
      }
    }
  }

  /** Records a secret, and its base64-decoded form if it has one: a binary key, or the lines of a PEM file. */
  #addSecret(text: string, file: string): void {
    // PEM boundary lines are not secret.
    if (text === '' || text.startsWith('-----')) return;
    const bytes = Buffer.from(text, 'utf8');
    if (bytes.length < MIN_SECRET_BYTES) {
      if (!text.startsWith('#'))
        this.#unreadableFiles.add(`${file} (a secret of fewer than ${MIN_SECRET_BYTES} characters)`);
      return;
    }
    this.#secrets.set(text, bytes);
    const decoded = Buffer.from(text, 'base64');
    if (decoded.length < 16 || decoded.toString('base64') !== text) return;
    const decodedText = decoded.toString('latin1');
    if (!decodedText.startsWith('-----BEGIN ')) this.#secrets.set(decodedText, decoded);
    else for (const line of linesOf(decodedText)) this.#addSecret(line, file);
  }
}

/** Splits a secret file into lines. Skips full-length PEM lines, which may be many and which `SecretFilter` redacts anyway. */
function linesOf(text: string): readonly string[] {
  const lines = text.split('\n').map((line) => line.trim());
  return text.includes('-----BEGIN ') ? lines.filter((line) => line.length < 64) : lines;
}
