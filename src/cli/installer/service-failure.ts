/** Finds out from systemd and the journal why the host's lbd is not running, for an operator who cannot log in to the host. */

import { execFile } from 'node:child_process';
import { publicText } from '../../daemon/status/cluster/public-text.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { sentenceOf } from '../../lib/log/log-sentence.ts';
import { STATUS_HINT } from '../control-client.ts';
import { parseJsonObject } from '../journal-events.ts';

type Entry = Readonly<Record<string, unknown>>;

/** The first line is the unit's SubState, with the ID of its job if it has one: a unit that waits for its start is also `dead`. */
const QUERY =
  'echo $(systemctl show --property=SubState,Job --value lbd); journalctl --quiet --boot --unit=lbd --lines=200 --all --output=json';
const QUERY_LIMITS = { timeout: 30_000, maxBuffer: 16 << 20 };
export const MAX_LINES = 10;
/** From syslog(3). */
const LOG_ERR = 3;
/** The MESSAGE_ID with which systemd logs that a unit has stopped without a failure. */
const UNIT_SUCCESS = '7ad2d189f7e94e70a38c781354912448';

/** Replaces an error of the control socket, whose advice needs a shell on the host. */
export async function explainNoResponse(error: unknown): Promise<never> {
  if (!(error instanceof LbdError)) throw error;
  const failure = await readServiceFailure();
  if (failure !== undefined) throw new LbdError('installer.host', failure);
  throw new LbdError('installer.unhealthy', noResponseText(error));
}

/** An error of the control socket, without its advice. */
export function noResponseText(error: unknown): string {
  return errorText(error).split(`; ${STATUS_HINT}`, 1).join();
}

/** Resolves with undefined if lbd is running, or if the cause is unknown. Never rejects. */
export function readServiceFailure(): Promise<string | undefined> {
  return new Promise((resolve) => {
    execFile('on-host', ['sh', '-c', QUERY], QUERY_LIMITS, (_error, stdout) => {
      const [state = '', ...lines] = stdout.split('\n');
      resolve(
        serviceFailure(
          state,
          lines.flatMap<Entry>((line) => parseJsonObject(line) ?? []),
        ),
      );
    }).stdin?.end();
  });
}

/**
 * Describes lbd's last failure, given the output of `QUERY`. The last line has the cause. The text has no times or PIDs,
 * so it stays the same while the failure repeats.
 */
export function serviceFailure(state: string, journal: readonly Entry[]): string | undefined {
  if (state.includes('running')) return undefined;
  // The unit has no other assertion.
  if (journal.at(-1)?.['JOB_RESULT'] === 'assert') return 'lbd cannot start: /etc/lbd.toml is missing';
  // The unit has Restart=always and no start limit, so only a stop leaves it in these states.
  if (state === 'dead' || state === 'failed')
    return 'lbd is not running because an administrator has stopped it. To start it, run "on-host systemctl start lbd" in this pod';
  // The next attempt begins at once and may have logged nothing yet, so use the last one that is over.
  const end = journal.findLast((entry) => 'UNIT_RESULT' in entry || entry['MESSAGE_ID'] === UNIT_SUCCESS);
  if (end?.['UNIT_RESULT'] === undefined) return undefined;
  const id = end['INVOCATION_ID'];
  const exit = journal.find((entry) => entry['INVOCATION_ID'] === id && 'EXIT_STATUS' in entry);
  const summary = [exit, end].flatMap((entry) => (entry === undefined ? [] : textOf(entry)));
  // systemd also uses INVOCATION_ID for its errors in preparing the process.
  const own = journal.filter(
    (entry) => (entry['_SYSTEMD_INVOCATION_ID'] ?? entry['INVOCATION_ID']) === id && entry['_PID'] !== '1',
  );
  const errors = own
    .filter((entry) => Number(entry['PRIORITY']) <= LOG_ERR)
    .map(textOf)
    .filter(isCause);
  // The loader and the runtime write to stderr without a priority.
  const output = own
    .filter((entry) => entry['_TRANSPORT'] === 'stdout')
    .map(textOf)
    .filter(isCause);
  const lines = (errors.length > 0 ? errors : output).slice(-MAX_LINES);
  // The last words of a process that was killed are not the cause.
  const hasExited = exit?.['EXIT_CODE'] === 'exited';
  return (hasExited ? [summary.join('; '), ...lines] : [...lines, summary.join('; ')]).join('\n');
}

function textOf({ MESSAGE: message }: Entry): string {
  if (typeof message !== 'string') return '';
  const fields = parseJsonObject(message);
  return publicText(fields === undefined ? message : sentenceOf(String(fields['event']), fields));
}

/** `daemon.crash-loop` only counts earlier attempts. A line on stderr has no event name, so this compares it with the event's sentence. */
function isCause(text: string): boolean {
  const withoutNumbers = (line: string) => line.replaceAll(/\d+/g, '');
  const crashLoop = sentenceOf('daemon.crash-loop', { crashes: 2, pause_ms: 0 });
  return text !== '' && !withoutNumbers(text).startsWith(withoutNumbers(crashLoop));
}
