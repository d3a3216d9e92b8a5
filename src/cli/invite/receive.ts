import { existsSync, readFileSync } from 'node:fs';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { Config } from '../../config/types.ts';
import { MADE_BY_LBCTL } from '../../kube/io/provision.ts';
import { LbdError } from '../../lib/errors.ts';
import { VERSION } from '../../lib/version.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import type { CliIo } from '../cli-io.ts';
import { writeSecret } from '../commands/write-secret.ts';
import { printable } from '../render/text.ts';
import { writeConfig } from '../setup/configuration.ts';
import { configuresLog, HEADER, hasNoVips, LOG_TABLE, withTables } from '../setup/new-host.ts';
import { shellQuote } from '../setup/steps.ts';
import { duplicateNameError } from './exchange.ts';
import { hostTable, isDefaultConfig } from './host-table.ts';
import { type HostPair, type ValueChange, withOwnValues } from './host-values.ts';
import { type BundledFile, isConfigPath, type JoinBundle } from './join-bundle.ts';
import { readOwnAddresses } from './own-addresses.ts';

/** Writes the files from the inviting host, and resolves with true if any changed. Writes nothing if one conflicts with a local file. */
export async function installBundle(bundle: JoinBundle, config: Config, io: CliIo): Promise<boolean> {
  const ownName = config.host.name;
  // Refuse to join a host with the same name. With `lbctl invite --print`, the inviting host cannot check this itself.
  if (ownName === bundle.from) throw duplicateNameError(ownName);
  const ownAddresses = await readOwnAddresses(config);
  const hosts = { inviterName: bundle.from, inviterNics: bundle.addresses, ownName, ownAddresses };
  const files = withTextLog(bundle.files, config, readOrEmpty(DEFAULT_CONFIG_FILE)).map((file) =>
    adaptAndCompare(file, hosts),
  );
  refuseConflicts(files, bundle);
  // Write the configuration last: after a failure, a configuration without its secrets would look complete.
  const changedFiles = files
    .filter(({ state }) => state !== 'same')
    .sort((left, right) => Number(isConfigPath(left.path)) - Number(isConfigPath(right.path)));
  for (const { path, text, changes } of changedFiles) {
    if (isConfigPath(path)) await writeConfig(path, text);
    else await writeSecret(path, text);
    io.out(`wrote ${printable(path)}\n`);
    for (const change of changes)
      if (change.isGuess) io.err(`warning: ${printable(`${path}: ${change.text}`)}\n`);
      else io.out(`  ${printable(change.text)}\n`);
  }
  const from = printable(bundle.from);
  for (const path of bundle.left) io.err(`${printable(path)} is missing: copy it from ${from}\n`);
  if (bundle.version !== VERSION)
    io.err(`${from} has lbd ${printable(bundle.version)}, this host has ${VERSION}\n`);
  return changedFiles.length > 0;
}

/** Makes a new host log sentences, unless the inviting host configures its log. `config` and `ownText`, the main file, are this host's. */
export function withTextLog(
  files: readonly BundledFile[],
  config: Config,
  ownText: string,
): readonly BundledFile[] {
  if (files.some(({ path, text }) => isConfigPath(path) && configuresLog(text))) return files;
  const isNewHost = hasNoVips(config) && isDefaultConfig(ownText);
  const main = files.find(({ path }) => path === DEFAULT_CONFIG_FILE);
  // A repeated join must arrive at the same text as the first one.
  const hasJoinedAsNewHost =
    ownText.includes(LOG_TABLE) && (main !== undefined || ownText.startsWith(HEADER));
  if (!isNewHost && !hasJoinedAsNewHost) return files;
  const text = withTables(main?.text ?? HEADER, LOG_TABLE);
  return [{ path: DEFAULT_CONFIG_FILE, text }, ...files.filter((file) => file !== main)];
}

type ComparedFile = BundledFile & {
  readonly state: 'same' | 'new' | 'conflict';
  readonly changes: readonly ValueChange[];
};

/** Adapts a received file to this host, keeping this host's `[host]` table, and compares it with the existing file. */
function adaptAndCompare({ path, text: receivedText }: BundledFile, hosts: HostPair): ComparedFile {
  const oldText = existsSync(path) ? readFileSync(path, 'utf8') : undefined;
  const copy = isConfigPath(path) ? `${receivedText}${hostTable(oldText ?? '')}` : receivedText;
  const file = { path, ...(isConfigPath(path) ? withOwnValues(copy, hosts) : { text: copy, changes: [] }) };
  if (oldText === undefined) return { ...file, state: 'new' };
  if (oldText === file.text) return { ...file, state: 'same' };
  // Replace only a default configuration, a file that lbctl generated, or an unadapted copy that was made by hand.
  const isReplaceable =
    oldText === copy || (isConfigPath(path) ? isDefaultConfig(oldText) : oldText.startsWith(MADE_BY_LBCTL));
  return { ...file, state: isReplaceable ? 'new' : 'conflict' };
}

function refuseConflicts(files: readonly ComparedFile[], { from }: JoinBundle): void {
  const paths = files.flatMap(({ path, state }) => (state === 'conflict' ? [path] : []));
  if (paths.length === 0) return;
  const moveCommand = `mkdir -p /root/lbd.old && mv ${paths.map(shellQuote).join(' ')} /root/lbd.old/`;
  const message = `these files differ from those on ${from}: ${paths.join(', ')}; nothing was changed. To join ${from}, move them away: ${moveCommand}`;
  throw new LbdError('invite.conflict', message);
}
