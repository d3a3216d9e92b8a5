import { createHash } from 'node:crypto';
import { closeSync, constants, fstatSync, openSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { hostname, networkInterfaces } from 'node:os';
import { basename, join } from 'node:path';
import { type Prefix, parseIp, prefixOf } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { decodeText, encodingProblem } from '../../lib/text/decode-text.ts';
import { configMapTitle } from '../config-map.ts';
import { type ConfigText, parseConfigFiles } from '../parse.ts';
import { quote } from '../problem.ts';
import {
  BACKUP_FILE_NAME,
  containsSettings,
  isBackupName,
  mayHaveSettings,
  type SkippedText,
  skippedEntry,
  skippedFile,
} from '../skipped-files.ts';
import type { ConfigListing, ConfigProblem, LoadedConfig } from '../types.ts';

/** The size limit of a configuration file, far above any real one. */
export const MAX_CONFIG_BYTES = 1 << 20;
/** The limit on the number of drop-in files (/etc/lbd.d/*.toml), far more than anyone maintains by hand. */
export const MAX_DROP_INS = 100;
const MAX_IGNORED_FILE_WARNINGS = 10;

export type LoadedFiles = LoadedConfig & {
  /** The first 12 hex digits of a SHA-256 over the main file, its drop-ins (names and contents) and the ConfigMap, if any. */
  readonly digest: string;
  /** The digest of the configuration files alone, without the ConfigMap. Set only when a ConfigMap is in use. */
  readonly filesDigest?: string;
  /** The main file, then its drop-ins in the order in which they apply. */
  readonly files: readonly string[];
  /** The ConfigMap with shared settings that the files override, if one is in use. */
  readonly configMap?: ConfigMapText;
};

/** A loaded configuration that keeps the file contents, so that it can be parsed again with a ConfigMap. */
export type ParsedFiles = LoadedFiles & { readonly texts: readonly ConfigText[] };

/** The TOML text of the ConfigMap `name` (`namespace/name`). */
export type ConfigMapText = {
  readonly name: string;
  readonly text: string;
  /** The ConfigMap's other entries. */
  readonly ignored?: readonly SkippedText[];
  /** Where the text starts in a YAML manifest, if it came from one. Messages then cite the manifest's line numbers. */
  readonly source?: { readonly file: string; readonly linesBefore: number };
};

const REVISION_DIGITS = 8;

/** Returns the revision of a ConfigMap: the first digits of the SHA-256 of its text, as `sha256sum` prints it. */
export function revisionOf({ text }: Pick<ConfigMapText, 'text'>): string {
  return createHash('sha256').update(text).digest('hex').slice(0, REVISION_DIGITS);
}

/** Returns the drop-in directory, such as /etc/lbd.d for /etc/lbd.toml. Its `*.toml` files are merged in name order. */
export function dropInDirectory(file: string): string {
  return `${file.replace(/\.toml$/, '')}.d`;
}

/** Reads and validates a configuration file and its drop-ins. Never throws: every failure is returned as a problem. */
export function loadConfig(file: string): Result<ParsedFiles, readonly ConfigProblem[]> {
  const dropIns = listDropIns(dropInDirectory(file));
  const files = [file, ...(dropIns.ok ? dropIns.value : [])];
  const results = files.map((name) => ({ file: name, content: readText(name) }));
  const readErrors = results.flatMap(({ file: name, content }) =>
    content.ok ? [] : [fileProblem(name, content.error)],
  );
  if (!dropIns.ok) readErrors.push(fileProblem(dropInDirectory(file), dropIns.error));
  if (readErrors.length > 0) return fail(readErrors);
  const contents = results.flatMap(({ file: name, content }) =>
    content.ok ? [{ file: name, ...content.value }] : [],
  );
  const texts = contents.map(({ file: name, text }) => ({ file: name, text }));
  return parseLoaded({ digest: digestOf(contents), files, texts });
}

/** Parses and validates the already loaded files again, this time merged over the ConfigMap's settings. */
export function withConfigMap(
  { digest, files, texts }: Pick<ParsedFiles, 'digest' | 'files' | 'texts'>,
  configMap: ConfigMapText,
): Result<ParsedFiles, readonly ConfigProblem[]> {
  const size = Buffer.byteLength(configMap.text);
  if (size > MAX_CONFIG_BYTES) return fail([fileProblem(toConfigText(configMap).file, tooLargeText(size))]);
  const combinedDigest = createHash('sha256')
    .update(`${digest}\0${configMap.text}`)
    .digest('hex')
    .slice(0, 12);
  return parseLoaded({ digest: combinedDigest, filesDigest: digest, files, texts, configMap });
}

export function filesDigestOf({ digest, filesDigest }: Pick<LoadedFiles, 'digest' | 'filesDigest'>): string {
  return filesDigest ?? digest;
}

function toConfigText({ name, text, source }: ConfigMapText): ConfigText {
  const padding = '\n'.repeat(source?.linesBefore ?? 0);
  return { file: source?.file ?? configMapTitle(name), text: `${padding}${text}`, isConfigMap: true };
}

function parseLoaded(
  sources: Omit<ParsedFiles, keyof LoadedConfig>,
): Result<ParsedFiles, readonly ConfigProblem[]> {
  const { texts, configMap } = sources;
  const configMapTexts = configMap === undefined ? [] : [toConfigText(configMap)];
  const [main] = sources.files;
  const skipped = [
    ...(configMap?.ignored ?? []).map((entry) => skippedEntry(configMapTitle(configMap?.name ?? ''), entry)),
    ...(main === undefined ? [] : skippedDropIns(main)),
  ];
  const host = { hostName: hostname(), hostSubnets };
  const parsed = parseConfigFiles([...configMapTexts, ...texts], host, skipped);
  return parsed.ok ? ok({ ...parsed.value, ...sources }) : parsed;
}

function hostSubnets(): readonly Prefix[] {
  try {
    return Object.values(networkInterfaces()).flatMap((addresses = []) =>
      addresses.flatMap(({ address, cidr }) => {
        const ip = parseIp(address);
        return ip === undefined || cidr === null ? [] : prefixOf(ip, Number(cidr.split('/')[1]));
      }),
    );
  } catch {
    // A sandbox may forbid netlink. The subnets decide no error.
    return [];
  }
}

/** Finds files that look like drop-ins but are not read because of their name or directory. */
function skippedDropIns(file: string): readonly ConfigProblem[] {
  const directory = dropInDirectory(file);
  const misnamed = namesIn(directory).flatMap((name) => {
    if (isDropIn(name)) return [];
    const path = join(directory, name);
    if (isDirectory(path)) {
      const message = 'expected a file named *.toml, got a directory, which is not read';
      return skippedFile(
        path,
        message,
        !isBackupName(name) && namesIn(path).some((each) => isDropIn(each) && hasSettings(path, each)),
      );
    }
    const suggestion = `${name.replace(/(.)(?:\.toml)?\.[a-z]*$/i, '$1')}.toml`;
    const message = `expected a file named *.toml, got ${quote(name)}, which is not read; did you mean ${quote(suggestion)}?`;
    return skippedFile(path, message, hasSettings(directory, name));
  });
  const misplaced = [`${file}.d`, `${file.replace(/\.toml$/, '')}.conf.d`].flatMap((other) => {
    const names = other === directory ? [] : namesIn(other);
    const message = `expected drop-ins in ${directory}, got files here, which are not read`;
    return names.length === 0
      ? []
      : skippedFile(
          other,
          message,
          names.some((name) => hasSettings(other, name)),
        );
  });
  const { error = [], warning = [] } = Object.groupBy(misnamed, ({ severity }) => severity);
  return [...[...error, ...warning].slice(0, MAX_IGNORED_FILE_WARNINGS), ...misplaced];
}

/** A file that this user cannot read is probably a secret. */
function hasSettings(directory: string, name: string): boolean {
  if (!mayHaveSettings(name)) return false;
  const bytes = readBounded(join(directory, name));
  return bytes.ok && containsSettings({ name, text: decodeText(bytes.value) });
}

function namesIn(directory: string): readonly string[] {
  try {
    return readdirSync(directory)
      .filter((name) => !BACKUP_FILE_NAME.test(name))
      .sort();
  } catch {
    return [];
  }
}

function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

function isDropIn(name: string): boolean {
  return name.endsWith('.toml') && !name.startsWith('.');
}

export function listConfig(loaded: LoadedFiles): ConfigListing {
  const { files, digest, configMap } = loaded;
  const configMapRevision = configMap && { name: configMap.name, revision: revisionOf(configMap) };
  return {
    version: 1,
    files,
    digest,
    ...(configMapRevision && { configMap: configMapRevision, filesDigest: filesDigestOf(loaded) }),
    values: loaded.values(),
    waiting: [],
  };
}

function listDropIns(directory: string): Result<readonly string[], string> {
  let names: readonly string[];
  try {
    names = readdirSync(directory);
  } catch (thrown) {
    const error = thrown as NodeJS.ErrnoException;
    if (error.code === 'ENOENT') return ok([]);
    if (error.code === 'ENOTDIR') return fail('expected a directory of drop-ins, got a file');
    return fail(describeError(error));
  }
  // Sort by code unit, so that the order is the same on every host and in every locale.
  const dropIns = names.filter(isDropIn).sort();
  if (dropIns.length > MAX_DROP_INS)
    return fail(`expected at most ${MAX_DROP_INS} drop-ins, got ${dropIns.length}`);
  return ok(dropIns.map((name) => join(directory, name)));
}

type FileContent = ConfigText & { readonly bytes: Uint8Array };

function digestOf([main, ...dropIns]: readonly FileContent[]): string {
  const hash = createHash('sha256').update(main?.bytes ?? '');
  for (const { file, bytes } of dropIns) hash.update(`\0${basename(file)}\0${bytes.length}\0`).update(bytes);
  return hash.digest('hex').slice(0, 12);
}

function readText(file: string): Result<{ readonly text: string; readonly bytes: Uint8Array }, string> {
  const bytes = readBounded(file);
  if (!bytes.ok) return bytes;
  const text = decodeText(bytes.value);
  const problem = encodingProblem(text);
  return problem === undefined ? ok({ text, bytes: bytes.value }) : fail(problem);
}

function fileProblem(file: string, message: string): ConfigProblem {
  return { severity: 'error', file, line: undefined, key: '', message };
}

function readBounded(file: string): Result<Uint8Array, string> {
  let descriptor: number | undefined;
  try {
    // Without O_NONBLOCK, opening a named pipe would wait for a writer.
    descriptor = openSync(file, constants.O_RDONLY | constants.O_NONBLOCK);
    const stats = fstatSync(descriptor);
    if (!stats.isFile())
      return fail(`expected a file, got ${stats.isDirectory() ? 'a directory' : 'something else'}`);
    const bytes = stats.size > MAX_CONFIG_BYTES ? undefined : readFileSync(descriptor);
    if (bytes !== undefined && bytes.length <= MAX_CONFIG_BYTES) return ok(bytes);
    return fail(tooLargeText(bytes?.length ?? stats.size));
  } catch (thrown) {
    return fail(describeError(thrown as NodeJS.ErrnoException));
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

function tooLargeText(size: number): string {
  return `expected a configuration of at most ${MAX_CONFIG_BYTES} bytes, got ${size}`;
}

function describeError(error: NodeJS.ErrnoException): string {
  switch (error.code) {
    case 'ENOENT':
      return 'expected a configuration file, got none (ENOENT); start from /usr/share/lbd/lbd.toml or specify another file';
    case 'EACCES':
      return 'expected a file that this user may read, got EACCES; run as root or correct its permissions';
    default:
      return `expected a readable file, got ${error.code ?? error.message}`;
  }
}
