/** Only the log shows a crash during a shutdown, or just before the plan stops that host. */

import type { EventName } from '../../../src/lib/log/log-events.ts';
import type { LogLine } from '../../support/lab/lab-lbd.ts';
import type { Complaint } from './types.ts';

const CRASHED: EventName = 'daemon.crashed';

export function judgeCrashes(host: string, lines: readonly LogLine[]): readonly Complaint[] {
  return lines
    .filter(({ event }) => event === CRASHED)
    .map(({ error }) => ({ kind: 'crash', text: `lbd on ${host} crashed: ${error}` }));
}
