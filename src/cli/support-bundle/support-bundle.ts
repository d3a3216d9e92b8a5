import { closeSync, existsSync, openSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { createTar } from 'nanotar';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import { parseDuration } from '../../config/duration.ts';
import { dropInDirectory, listConfig, loadConfig } from '../../config/io/load.ts';
import type { ConfigListing } from '../../config/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { printableLines } from '../../lib/text/printable.ts';
import { SecretFilter } from '../../lib/text/secret-filter.ts';
import type { CliIo } from '../cli-io.ts';
import { formatVersion, ownVersion } from '../commands/version.ts';
import { fetchConfig } from '../control-client.ts';
import { plural, printable } from '../render/text.ts';
import { wholeLines } from './bounded-program.ts';
import { type ManifestEntry, type MissingFile, missingFileLines, renderManifest } from './manifest.ts';
import { findOwnSecrets, type OwnSecrets } from './own-secrets.ts';
import { type BundleSource, DAEMON_SOURCES, HOST_SOURCES, type SourceContext } from './sources.ts';

export type BundleOptions = {
  readonly output?: string;
  readonly since: string;
  /** The configuration file to include. Defaults to the running daemon's, or else /etc/lbd.toml. */
  readonly config?: string;
};

type CollectedFile = {
  readonly file: string;
  readonly origin: string;
  readonly text: string;
  readonly truncation: string | undefined;
};

/** The timeout of the first request to the daemon. If it expires, all bundle files that need the daemon are skipped. */
const FIRST_REQUEST_TIMEOUT_MS = 3_000;
/** Stop sending requests to a slow daemon after this long. The remaining bundle files are listed as missing. */
const QUERY_DEADLINE_MS = 5_000;
const EXIT_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
/** Added to the timeout for a bundle file, so that its program hits its own timeout first and its partial output is kept. */
const TIMEOUT_GRACE_MS = 500;

/**
 * Implements `lbctl support-bundle`: writes diagnostics to one archive with mode 0600. What cannot be collected is listed in its
 * manifest; only a bad option or an unwritable file is an error. `timeoutFactor` scales all timeouts, for tests on a busy machine.
 */
export async function makeSupportBundle(
  socket: string,
  options: BundleOptions,
  lbctl: SourceContext['lbctl'],
  io: CliIo,
  timeoutFactor = 1,
): Promise<void> {
  const since = parseDuration(options.since);
  if (!since.ok) throw new LbdError('cli.bad-duration', `--since: ${since.error}, got "${options.since}"`);
  const now = Date.now();
  const timestamp = new Date(now).toISOString().replaceAll(/[-:]|\.\d+/g, '');
  const name = `lbd-support-${hostname().replaceAll(/[^\w.-]/g, '_')}-${timestamp}`;
  const output = options.output ?? `${name}.tar.gz`;
  if (output === '-') throw new LbdError('bundle.write-failed', '-o: expected the name of a file, got "-"');
  // Test the output path before collecting, but create the file only afterwards, so that an interrupted run leaves nothing.
  ignoringSignals(() => {
    writeNewFile(output, Buffer.alloc(0));
    rmSync(output);
  });
  // Load the largest command before any timeout begins. In the npm package, that blocks the event loop for seconds.
  await import('../doctor/doctor.ts');
  const runningConfig = fetchConfig(socket, FIRST_REQUEST_TIMEOUT_MS * timeoutFactor).catch(asLbdError);
  const fallbackConfig = options.config ?? DEFAULT_CONFIG_FILE;
  const configFile = runningConfig.then((listing) =>
    options.config === undefined && 'files' in listing
      ? (listing.files[0] ?? fallbackConfig)
      : fallbackConfig,
  );
  const context = {
    env: io.env,
    lbctl,
    fallbackConfig,
    configFile,
    runningConfig,
    sinceMs: since.value,
    now,
  };
  const hostResults = Promise.all(HOST_SOURCES.map((source) => readSource(source, context, timeoutFactor)));
  const daemonResults = queryDaemon(context, timeoutFactor);
  const { secrets, unreadable } = findSecretsOf(await configFile, await runningConfig);
  const secretFilter = new SecretFilter(secrets);
  const results = [...(await daemonResults), ...(await hostResults)];
  const files = results.flatMap((file) => ('text' in file ? [redactFile(file, secretFilter)] : []));
  const missing = results.flatMap((file) => ('reason' in file ? [file] : []));
  const { text: manifest } = secretFilter.apply(
    renderManifest({
      title: `Support bundle of ${hostname()}, created at ${new Date(now).toISOString()} by lbctl ${formatVersion(ownVersion())}. The log covers the last ${options.since}.`,
      entries: files.map(({ entry }) => entry),
      missing,
      unknownSecrets: unreadable,
    }),
  );
  const archived = [{ name: 'manifest.txt', text: printableLines(manifest) }, ...files];
  const archive = createTar(
    archived.map((file) => ({ name: `${name}/${file.name}`, data: Buffer.from(file.text) })),
    { attrs: { mode: '600', uid: 0, gid: 0, mtime: now } },
  );
  // nanotar only pads to a whole record, which may leave out the two empty blocks that end an archive.
  const compressed = await promisify(gzip)(Buffer.concat([archive, Buffer.alloc(1_024)]));
  ignoringSignals(() => writeNewFile(output, compressed));
  io.out(`${printable(output)}: ${plural(archived.length, 'file')}, ${compressed.length} bytes\n`);
  for (const line of missingFileLines(missing))
    io.out(`not included: ${printable(secretFilter.apply(line).text)}\n`);
  for (const secret of unreadable)
    io.err(`warning: secrets from this file may be in the bundle: ${printable(secret)}\n`);
  io.out('The bundle contains host names, Service names and IP addresses. Review it before you share it.\n');
}

/**
 * Ignores SIGINT, SIGTERM and SIGHUP while `write` runs, so that none leaves a partial file. `write` must be synchronous: Node.js
 * defers a handled signal to the next event loop turn, by which time the listener is gone.
 */
function ignoringSignals(write: () => void): void {
  const ignore = (): void => {};
  for (const signal of EXIT_SIGNALS) process.on(signal, ignore);
  try {
    write();
  } finally {
    for (const signal of EXIT_SIGNALS) process.off(signal, ignore);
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
  const exists = error instanceof Error && 'code' in error && error.code === 'EEXIST';
  const reason = exists ? 'it already exists' : errorText(error);
  return new LbdError('bundle.write-failed', `cannot write ${path}: ${reason}; choose another file with -o`);
}

function asLbdError(error: unknown): LbdError {
  if (error instanceof LbdError) return error;
  throw error;
}

async function queryDaemon(
  context: SourceContext,
  timeoutFactor: number,
): Promise<readonly (CollectedFile | MissingFile)[]> {
  const results: (CollectedFile | MissingFile)[] = [];
  const deadline = performance.now() + QUERY_DEADLINE_MS * timeoutFactor;
  for (const source of DAEMON_SOURCES) {
    const isPastDeadline = performance.now() > deadline;
    results.push(
      isPastDeadline
        ? { file: source.file, reason: 'lbd responds too slowly' }
        : await readSource(source, context, timeoutFactor),
    );
  }
  return results;
}

async function readSource(
  source: BundleSource,
  context: SourceContext,
  timeoutFactor: number,
): Promise<CollectedFile | MissingFile> {
  const { file, origin } = source;
  const limits = { ...source.limits, timeoutMs: source.limits.timeoutMs * timeoutFactor };
  const timeout = Promise.withResolvers<never>();
  const timeoutError = new LbdError('bundle.late', `no response within ${limits.timeoutMs / 1_000} s`);
  const timer = setTimeout(() => timeout.reject(timeoutError), limits.timeoutMs + TIMEOUT_GRACE_MS);
  try {
    const { text, truncation } = await Promise.race([source.read(context, limits), timeout.promise]);
    if (text.length <= limits.maxBytes) return { file, origin, text, truncation };
    return {
      file,
      origin,
      text: wholeLines(text.slice(0, limits.maxBytes)),
      truncation: `at ${limits.maxBytes} bytes`,
    };
  } catch (error) {
    return { file, reason: errorText(error) };
  } finally {
    clearTimeout(timer);
  }
}

function redactFile(
  { file, origin, text: original, truncation }: CollectedFile,
  secretFilter: SecretFilter,
): { readonly name: string; readonly text: string; readonly entry: ManifestEntry } {
  const { text: redacted, removed } = secretFilter.apply(original);
  const text = printableLines(redacted);
  return {
    name: file,
    text,
    entry: { file, origin, bytes: Buffer.byteLength(text), redactedCount: removed, truncation },
  };
}

function findSecretsOf(configFile: string, runningConfig: ConfigListing | LbdError): OwnSecrets {
  const directory = dropInDirectory(configFile);
  const dropIns = existsSync(directory) ? readdirSync(directory).map((name) => join(directory, name)) : [];
  const onDisk = loadConfig(configFile);
  const listings = [
    ...(runningConfig instanceof LbdError ? [] : [runningConfig]),
    ...(onDisk.ok ? [listConfig(onDisk.value)] : []),
  ];
  return findOwnSecrets([configFile, ...dropIns], listings);
}
