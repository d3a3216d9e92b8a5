import type { ReloadDocument } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { fetchStatus, requestReload } from '../control-client.ts';
import { jsonText, printable } from '../render/text.ts';

/** Implements `lbctl reload`. The exit status is a failure if the daemon rejects the configuration or the gossip keys. */
export async function reloadConfig(socket: string, json: boolean, io: CliIo): Promise<number> {
  const document = await requestReload(socket).catch(async (error: unknown) => {
    throw error instanceof LbdError && error.code === 'control.unknown-path'
      ? await oldDaemonError(socket)
      : error;
  });
  if (json) io.out(jsonText(document));
  else printOutcome(document, io);
  return document.outcome === 'refused' || document.keyProblem !== undefined ? EXIT_FAILURE : EXIT_OK;
}

function printOutcome(document: ReloadDocument, io: CliIo): void {
  const { outcome, problems, warnings, restartNeededFor, keyProblem } = document;
  const printError = (line: string): void => io.err(`${printable(line)}\n`);
  const digest = `digest ${printable(document.digest)}`;
  if (outcome === 'refused') {
    for (const problem of problems) printError(problem);
    printError(`configuration refused: lbd keeps running with the previous one (${digest})`);
    return;
  }
  for (const warning of warnings) printError(`warning: ${warning}`);
  io.out(`configuration ${outcome} (${digest})\n`);
  if (document.areKeysReloaded) io.out('gossip keys reloaded\n');
  if (keyProblem !== undefined) printError(`gossip keys refused: lbd keeps the previous keys: ${keyProblem}`);
  if (restartNeededFor.length === 0) return;
  const tables = printable(restartNeededFor.map((table) => `[${table}]`).join(', '));
  io.out(`changes to ${tables} need a restart: run "systemctl restart lbd"\n`);
}

/** Builds the error for an older daemon, still running after a package upgrade, that reloads only on SIGHUP. */
async function oldDaemonError(socket: string): Promise<LbdError> {
  const { version, pid } = (await fetchStatus(socket)).lbd;
  const remedy = `run "systemctl reload lbd" or "kill -HUP ${pid}" instead, then "lbctl status" to see the result`;
  return new LbdError(
    'cli.reload-unsupported',
    `the running lbd ${version} is too old for this command; ${remedy}`,
  );
}
