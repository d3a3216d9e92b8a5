import { closeSync, existsSync, openSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import { parseDuration } from '../../config/duration.ts';
import { dropInDirectory, listConfig, loadConfig } from '../../config/io/load.ts';
import type { ConfigListing } from '../../config/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { SecretFilter } from '../../lib/text/secret-filter.ts';
import type { CliIo } from '../cli-io.ts';
import { formatVersion, ownVersion } from '../commands/version.ts';
import { fetchConfig } from '../control-client.ts';
import { plural, printable } from '../render/text.ts';
import { wholeLines } from './bounded-program.ts';
import { type Absence, absenceLines, type Entry, renderManifest } from './manifest.ts';
import { findOwnSecrets, type OwnSecrets } from './own-secrets.ts';
import { QUESTIONS, READINGS, type Source, type SourceHost } from './sources.ts';
import { tarOf } from './tar.ts';

export type BundleOptions = {
  readonly output?: string;
  readonly since: string;
  /** Defaults to the running daemon's file, or else /etc/lbd.toml. */
  readonly config?: string;
};

type Found = {
  readonly file: string;
  readonly origin: string;
  readonly text: string;
  readonly cut: string | undefined;
};

/** The timeout of the first request to the daemon. If it expires, the other daemon sources are skipped. */
const ANSWER_MS = 3_000;
/** No request to the daemon starts later than this after the first. */
const LATEST_QUESTION_MS = 5_000;
const INTERRUPTIONS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
/** Extra time that lets a program hit its own timeout first, which preserves its partial output. */
const GRACE_MS = 500;

/**
 * Implements `lbctl support-bundle`: writes diagnostics to one archive with mode 0600. Missing sources are listed in the manifest;
 * only a bad option or an unwritable file is an error. Tests on a busy machine raise `timeoutFactor`.
 */
export async function makeSupportBundle(
  socket: string,
  options: BundleOptions,
  lbctl: SourceHost['lbctl'],
  io: CliIo,
  patience = 1,
): Promise<void> {
  const since = parseDuration(options.since);
  if (!since.ok) throw new LbdError('cli.bad-duration', `--since: ${since.error}, got "${options.since}"`);
  const now = Date.now();
  const stamp = new Date(now).toISOString().replaceAll(/[-:]|\.\d+/g, '');
  const name = `lbd-support-${hostname().replaceAll(/[^\w.-]/g, '_')}-${stamp}`;
  const output = options.output ?? `${name}.tar.gz`;
  if (output === '-') throw new LbdError('bundle.write-failed', '-o: expected the name of a file, got "-"');
  // Test the output path before collecting, but create the file only afterwards, so that an interrupted run leaves nothing.
  uninterrupted(() => {
    writeNewFile(output, Buffer.alloc(0));
    rmSync(output);
  });
  const running = fetchConfig(socket, ANSWER_MS * patience).catch(asLbdError);
  const namedConfig = options.config ?? DEFAULT_CONFIG_FILE;
  const configFile = running.then((listing) =>
    options.config === undefined && 'files' in listing ? (listing.files[0] ?? namedConfig) : namedConfig,
  );
  const host = { env: io.env, lbctl, namedConfig, configFile, running, sinceMs: since.value, now };
  const reading = Promise.all(READINGS.map((source) => readSource(source, host, patience)));
  const asking = askInTurn(host, patience);
  const { secrets, unknown } = findSecretsOf(await configFile, await running);
  const filter = new SecretFilter(secrets);
  const found = [...(await asking), ...(await reading)];
  const files = found.flatMap((one) => ('text' in one ? [filtered(one, filter)] : []));
  const absent = found.flatMap((one) => ('reason' in one ? [one] : []));
  const { text: manifest } = filter.apply(
    renderManifest({
      title: `Support bundle of ${hostname()}, created at ${new Date(now).toISOString()} by lbctl ${formatVersion(ownVersion())}. The log covers the last ${options.since}.`,
      entries: files.map(({ entry }) => entry),
      absent,
      unknownSecrets: unknown,
    }),
  );
  const archived = [{ name: 'manifest.txt', text: manifest }, ...files];
  const archive = tarOf(
    archived.map((one) => ({ name: `${name}/${one.name}`, content: Buffer.from(one.text) })),
    now,
  );
  const compressed = await promisify(gzip)(archive);
  uninterrupted(() => writeNewFile(output, compressed));
  io.out(`${output}: ${plural(archived.length, 'file')}, ${compressed.length} bytes\n`);
  for (const line of absenceLines(absent)) io.out(`not included: ${printable(filter.apply(line).text)}\n`);
  for (const secret of unknown)
    io.err(`warning: secrets from this file may be in the bundle: ${printable(secret)}\n`);
  io.out('The bundle contains host names, Service names and IP addresses. Review it before you share it.\n');
}

/**
 * Ignores signals while `write` runs, so that none leaves a partial file. `write` must be synchronous: Node.js defers a handled
 * signal to the next event loop turn, by which time the listener is gone.
 */
function uninterrupted(write: () => void): void {
  const ignore = (): void => {};
  for (const signal of INTERRUPTIONS) process.on(signal, ignore);
  try {
    write();
  } finally {
    for (const signal of INTERRUPTIONS) process.off(signal, ignore);
  }
}

/** Creates a file with mode 0600. Refuses an existing one, which may be another user's symlink or already open for reading. */
function writeNewFile(path: string, content: Buffer): void {
  let file: number | undefined;
  try {
    file = openSync(path, 'wx', 0o600);
    writeFileSync(file, content);
  } catch (error) {
    if (file !== undefined) rmSync(path, { force: true });
    throw writeError(path, error);
  } finally {
    if (file !== undefined) closeSync(file);
  }
}

function writeError(path: string, error: unknown): LbdError {
  const isThere = error instanceof Error && 'code' in error && error.code === 'EEXIST';
  const what = isThere ? 'it already exists' : errorText(error);
  return new LbdError('bundle.write-failed', `cannot write ${path}: ${what}; choose another file with -o`);
}

function asLbdError(error: unknown): LbdError {
  if (error instanceof LbdError) return error;
  throw error;
}

async function askInTurn(host: SourceHost, patience: number): Promise<readonly (Found | Absence)[]> {
  const found: (Found | Absence)[] = [];
  const latest = performance.now() + LATEST_QUESTION_MS * patience;
  for (const source of QUESTIONS) {
    const isLate = performance.now() > latest;
    found.push(
      isLate
        ? { file: source.file, reason: 'lbd responds too slowly' }
        : await readSource(source, host, patience),
    );
  }
  return found;
}

/** Reads a source within its time and size limits. */
async function readSource(source: Source, host: SourceHost, patience: number): Promise<Found | Absence> {
  const { file, origin } = source;
  const limits = { ...source.limits, timeoutMs: source.limits.timeoutMs * patience };
  const timeout = Promise.withResolvers<never>();
  const late = new LbdError('bundle.late', `no response within ${limits.timeoutMs / 1_000} s`);
  const timer = setTimeout(() => timeout.reject(late), limits.timeoutMs + GRACE_MS);
  try {
    const { text, cut } = await Promise.race([source.read(host, limits), timeout.promise]);
    if (text.length <= limits.maxBytes) return { file, origin, text, cut };
    return {
      file,
      origin,
      text: wholeLines(text.slice(0, limits.maxBytes)),
      cut: `at ${limits.maxBytes} bytes`,
    };
  } catch (error) {
    return { file, reason: errorText(error) };
  } finally {
    clearTimeout(timer);
  }
}

function filtered(
  { file, origin, text: original, cut }: Found,
  filter: SecretFilter,
): { readonly name: string; readonly text: string; readonly entry: Entry } {
  const { text, removed } = filter.apply(original);
  return { name: file, text, entry: { file, origin, bytes: Buffer.byteLength(text), removed, cut } };
}

function findSecretsOf(configFile: string, running: ConfigListing | LbdError): OwnSecrets {
  const directory = dropInDirectory(configFile);
  const dropIns = existsSync(directory) ? readdirSync(directory).map((name) => join(directory, name)) : [];
  const onDisk = loadConfig(configFile);
  const listings = [
    ...(running instanceof LbdError ? [] : [running]),
    ...(onDisk.ok ? [listConfig(onDisk.value)] : []),
  ];
  return findOwnSecrets([configFile, ...dropIns], listings);
}
