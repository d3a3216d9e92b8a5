/** Each warning of the Service probe needs a cause in the plan. The log also shows those that end before the next check. */

import type { LogLine } from '../../support/lab/lab-lbd.ts';
import type { Model } from '../plan/model.ts';
import type { Verb } from '../plan/steps.ts';
import type { Complaint } from './types.ts';

/** From the start of a `heal` until the last round that began before the repair has ended. */
const HEAL_MS = 15_000;

/** Judges a line from `probeWarningsIn()` directly after the step in which it was logged. `atMs` is on the clock of `Model.apply()`. */
export function judgeProbeWarning(model: Model, line: LogLine, atMs: number): readonly Complaint[] {
  const [owner, service] = [String(line['member']), String(line['service'])];
  const had = (verb: Verb, host: string) =>
    model.hasFault(verb, host) || atMs < model.endedAtMs([verb], host) + HEAL_MS;
  const hasLostTunnel = (host: string) =>
    had('break', host) && model.history.findLast(({ verb }) => verb === 'break')?.detail === 'tunnel';
  const hasCause =
    had('break', owner) ||
    had('no-forward', owner) ||
    // The port filter does not know a Service's new ports.
    (had('api-cut', owner) && !model.config.noFilter) ||
    // Only the pod's own node still reaches it.
    model.hosts.some(({ name }) => hasLostTunnel(name));
  if (hasCause) return [];
  return [{ kind: 'false-alarm', text: `${service} is reported to fail at ${line['ip']} through ${owner}` }];
}
