/** Implements `lbd installer workarounds`, which packaging/image/host.sh runs on the host before lbd first starts. */

import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { readConfig } from '../setup/configuration.ts';
import { distributionWorkarounds } from '../workarounds/distributions.ts';
import { writeWorkaround } from '../workarounds/workaround.ts';

export async function writeWorkarounds(io: CliIo): Promise<number> {
  const existing = readConfig(DEFAULT_CONFIG_FILE, io, 'wait for the installer to try again');
  if (existing === undefined) return EXIT_FAILURE;
  for (const workaround of await distributionWorkarounds(existing.config))
    io.out(`${printable(workaround.explanation)}\n${await writeWorkaround(workaround)}\n`);
  return EXIT_OK;
}
