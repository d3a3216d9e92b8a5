/** Doctor's section on the systemd service: whether lbd runs, has crashed, and is the installed version. Pure. */

import type { StatusDocument } from '../../daemon/types.ts';
import type { Result } from '../../lib/result.ts';
import { IS_FROM_NPM } from '../../lib/version.ts';
import { formatAge, plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';
import type { UnitState } from './unit-state.ts';

/** The daemon's status, or why there is none. */
export type DaemonState =
  | { readonly kind: 'runs'; readonly status: StatusDocument }
  /** lbd may be running, but lbctl cannot query it: permission is denied, or the versions are incompatible. */
  | { readonly kind: 'hidden'; readonly why: string }
  /** lbd is running, but does not respond in time. */
  | { readonly kind: 'hung'; readonly why: string }
  | { readonly kind: 'dead' };

export type Build = { readonly version: string; readonly commit: string };

export const NOT_RUNNING = 'lbd is not running';
const DAY_MS = 86_400_000;
const LOG_COMMAND = 'journalctl -u lbd -n 50';

/** Diagnoses the lbd service. `startupError` is what keeps lbd from starting, if doctor has found it. */
export function diagnoseService(
  daemon: DaemonState,
  unit: Result<UnitState, string>,
  installed: Build,
  startupError: Finding | undefined,
): Diagnosis {
  const title = 'Service';
  if (daemon.kind !== 'runs')
    return { title, summary: '', findings: [unavailableFinding(daemon, unit, startupError)] };
  const { host, lbd } = daemon.status;
  const uptimeText = `active for ${formatAge(host.uptimeMs)}`;
  const hasNoCrashes = unit.ok && unit.value.exitMessages?.length === 0;
  // Less than a day of uptime without a crash means that lbd was started by hand or at boot. "No restart" would then be wrong.
  const stabilityText = host.uptimeMs >= DAY_MS ? 'no restart in the last day' : 'no crash in the last day';
  return {
    title,
    summary: hasNoCrashes ? `${uptimeText}, ${stabilityText}` : uptimeText,
    findings: [...restarts(unit), ...versionFindings(lbd, installed)],
  };
}

function unavailableFinding(
  daemon: Exclude<DaemonState, { kind: 'runs' }>,
  unit: Result<UnitState, string>,
  startupError: Finding | undefined,
): Finding {
  if (daemon.kind === 'hidden') return finding('unseen', daemon.why);
  if (daemon.kind === 'hung') return finding('error', daemon.why, LOG_COMMAND);
  if (startupError !== undefined)
    return finding('error', `${NOT_RUNNING}: ${startupError.text}`, startupError.remedy);
  if (!unit.ok)
    return finding('error', NOT_RUNNING, IS_FROM_NPM ? 'lbd run --foreground' : 'systemctl status lbd');
  const { activeState, result, exitMessages } = unit.value;
  if (activeState === 'inactive' && result === 'success')
    return finding('error', `${NOT_RUNNING}: it was stopped`, 'systemctl start lbd');
  const exitText = exitMessages?.at(-1) ?? `its unit is ${activeState}, with the result ${result}`;
  return finding('error', `${NOT_RUNNING}: ${exitText}`, LOG_COMMAND);
}

function restarts(unit: Result<UnitState, string>): readonly Finding[] {
  if (!unit.ok) return [];
  const { exitMessages, restarts: count } = unit.value;
  const remedy = 'journalctl -u lbd --since=-24h';
  if (exitMessages === undefined)
    return count === 0 ? [] : [finding('warning', `systemd restarted lbd ${timesText(count)}`, remedy)];
  const lastExit = exitMessages.at(-1);
  if (lastExit === undefined) return [];
  return [
    finding(
      'warning',
      `lbd exited unexpectedly ${timesText(exitMessages.length)} in the last day: ${lastExit}`,
      remedy,
    ),
  ];
}

function timesText(count: number): string {
  return count === 1 ? 'once' : plural(count, 'time');
}

function versionFindings(running: Build, installed: Build): readonly Finding[] {
  if (running.version === installed.version && running.commit === installed.commit) return [];
  const name = ({ version, commit }: Build) => `${version} (${commit})`;
  const text = `lbd ${name(running)} is running, but ${name(installed)} is installed`;
  return [finding('warning', text, 'systemctl restart lbd')];
}
