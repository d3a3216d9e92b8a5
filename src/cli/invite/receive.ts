import { existsSync, readFileSync } from 'node:fs';
import type { Config } from '../../config/types.ts';
import { MADE_BY_LBCTL } from '../../kube/io/provision.ts';
import { LbdError } from '../../lib/errors.ts';
import { VERSION } from '../../lib/version.ts';
import type { CliIo } from '../cli-io.ts';
import { writeSecret } from '../commands/write-secret.ts';
import { printable } from '../render/text.ts';
import { writeConfig } from '../setup/configuration.ts';
import { shellWord } from '../setup/steps.ts';
import { sameName } from './exchange.ts';
import { type HandedFile, type Handover, isConfiguration } from './handover.ts';
import { hostTable, isUntouched } from './host-table.ts';
import { type Change, type Hosts, withOwnValues } from './host-values.ts';
import { readOwnAddresses } from './own-addresses.ts';

/** Writes the files from the inviting host, and resolves with true if any changed. Throws before writing if local files conflict. */
export async function receive(handover: Handover, config: Config, io: CliIo): Promise<boolean> {
  const ownName = config.host.name;
  // Check the name here too, because with `--print` the inviting host cannot.
  if (ownName === handover.from) throw sameName(ownName);
  const own = await readOwnAddresses(config);
  const hosts = { from: handover.from, theirs: handover.addresses, ownName, own };
  const files = handover.files.map((file) => compare(file, hosts));
  refuseConflicts(files, handover);
  // Write the configuration last: after a failure, a configuration without its secrets would look complete.
  const changed = files
    .filter(({ state }) => state !== 'same')
    .sort((left, right) => Number(isConfiguration(left.path)) - Number(isConfiguration(right.path)));
  for (const { path, text, changes } of changed) {
    if (isConfiguration(path)) await writeConfig(path, text);
    else await writeSecret(path, text);
    io.out(`wrote ${printable(path)}\n`);
    for (const change of changes)
      if (change.isGuess) io.err(`warning: ${printable(`${path}: ${change.text}`)}\n`);
      else io.out(`  ${printable(change.text)}\n`);
  }
  const from = printable(handover.from);
  for (const path of handover.left) io.err(`${printable(path)} is missing: copy it from ${from}\n`);
  if (handover.version !== VERSION)
    io.err(`${from} has lbd ${printable(handover.version)}, this host has ${VERSION}\n`);
  return changed.length > 0;
}

type Compared = HandedFile & {
  readonly state: 'same' | 'new' | 'conflict';
  readonly changes: readonly Change[];
};

/** Adapts a received file to this host, keeping the local `[host]` table, and compares it with the existing file. */
function compare({ path, text: given }: HandedFile, hosts: Hosts): Compared {
  const there = existsSync(path) ? readFileSync(path, 'utf8') : undefined;
  const copy = isConfiguration(path) ? `${given}${hostTable(there ?? '')}` : given;
  const file = {
    path,
    ...(isConfiguration(path) ? withOwnValues(copy, hosts) : { text: copy, changes: [] }),
  };
  if (there === undefined) return { ...file, state: 'new' };
  if (there === file.text) return { ...file, state: 'same' };
  // An unadapted copy is safe to replace: it was made by hand, or by an older version's join.
  const isReplaceable =
    there === copy || (isConfiguration(path) ? isUntouched(there) : there.startsWith(MADE_BY_LBCTL));
  return { ...file, state: isReplaceable ? 'new' : 'conflict' };
}

function refuseConflicts(files: readonly Compared[], { from }: Handover): void {
  const paths = files.flatMap(({ path, state }) => (state === 'conflict' ? [path] : []));
  if (paths.length === 0) return;
  const moves = `mkdir -p /root/lbd.old && mv ${paths.map(shellWord).join(' ')} /root/lbd.old/`;
  throw new LbdError(
    'invite.conflict',
    `these files differ from those on ${from}: ${paths.join(', ')}; nothing was changed. To join ${from}, move them away: ${moves}`,
  );
}
