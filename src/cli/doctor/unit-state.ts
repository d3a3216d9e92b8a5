import { execFile } from 'node:child_process';
import { errorText } from '../../lib/errors.ts';
import { fail, ok, type Result } from '../../lib/result.ts';

const UNIT = 'lbd.service';
const TIMEOUT_MS = 1_500;
const MAX_OUTPUT_BYTES = 1 << 20;

/** The journal's message ID for the exit of a unit's main process (SD_MESSAGE_UNIT_PROCESS_EXIT in sd-messages.h). */
const PROCESS_EXIT_MESSAGE_ID = '98e322203f7a4ed290d09fe03c09fe15';

export type UnitState = {
  /** systemd's ActiveState: `active`, `activating`, `failed` or `inactive`. */
  readonly activeState: string;
  /** systemd's Result: `success`, `exit-code`, `signal` or `watchdog`. */
  readonly result: string;
  /** How often systemd has restarted lbd since the last manual start. */
  readonly restarts: number;
  /** The messages about lbd's unexpected exits in the last day, oldest first; undefined if this user may not read the journal. */
  readonly exitMessages: readonly string[] | undefined;
};

/** Runs a program, and resolves with its stdout and stderr or with the error message. Never rejects. */
export type RunProgram = (name: string, args: readonly string[]) => Promise<Result<ProgramOutput, string>>;
type ProgramOutput = { readonly stdout: string; readonly stderr: string };

export const runProgram: RunProgram = (name, args) =>
  new Promise((resolve) => {
    const options = { timeout: TIMEOUT_MS, killSignal: 'SIGKILL', maxBuffer: MAX_OUTPUT_BYTES } as const;
    execFile(name, args, options, (error, stdout, stderr) => {
      if (error === null) return resolve(ok({ stdout, stderr }));
      resolve(fail(stderr.trim().split('\n')[0] || errorText(error)));
    });
  });

/** Whether the unit, or systemd itself, is certainly missing. A systemctl that fails for another reason, such as a timeout, proves nothing. */
export async function isUnitMissing(run: RunProgram): Promise<boolean> {
  const shown = await run('systemctl', ['show', UNIT, '--property=LoadState']);
  return shown.ok
    ? shown.value.stdout.trim() === 'LoadState=not-found'
    : /\bENOENT\b|not been booted with systemd/.test(shown.error);
}

/** Queries systemctl and journalctl. Returns an error if systemd or the unit is missing. */
export async function unitState(run: RunProgram): Promise<Result<UnitState, string>> {
  const journalFilters = ['_PID=1', `UNIT=${UNIT}`, `MESSAGE_ID=${PROCESS_EXIT_MESSAGE_ID}`];
  const properties = '--property=LoadState,ActiveState,Result,NRestarts';
  const [systemctl, journal] = await Promise.all([
    run('systemctl', ['show', UNIT, properties]),
    run('journalctl', ['--since=-24h', '--output=cat', '--no-pager', ...journalFilters]),
  ]);
  if (!systemctl.ok) return systemctl;
  const values = new Map(
    systemctl.value.stdout.split('\n').map((line) => {
      const equalsIndex = line.indexOf('=');
      return [line.slice(0, equalsIndex), line.slice(equalsIndex + 1)] as const;
    }),
  );
  if (values.get('LoadState') !== 'loaded') return fail(`systemd has no unit ${UNIT}`);
  return ok({
    activeState: values.get('ActiveState') ?? 'unknown',
    result: values.get('Result') ?? 'unknown',
    restarts: Number(values.get('NRestarts') ?? 0),
    exitMessages: journal.ok ? exitMessagesIn(journal.value) : undefined,
  });
}

/** Extracts systemd's messages about lbd's exits. Undefined if journalctl printed only a hint, as it does without permission. */
function exitMessagesIn({ stdout, stderr }: ProgramOutput): readonly string[] | undefined {
  if (/^(?:Hint:|No journal files)/m.test(stderr)) return undefined;
  return stdout
    .split('\n')
    .filter((line) => line.startsWith(`${UNIT}: `))
    .map((line) => line.slice(UNIT.length + 2));
}
