import type { EventName } from '../../src/lib/log/log-events.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { LogLine } from './lab/lab-lbd.ts';

/** The lines of `[metrics]` that `ProbeCounter` needs. */
export const METRICS_LINES = ['listen = "127.0.0.1:7472"'];
const WARNING: EventName = 'service.probe-failed';

export function probeWarningsIn(lines: readonly LogLine[]): readonly LogLine[] {
  return lines.filter(({ event }) => event === WARNING);
}

/** Adds up the Service probes of all lbd processes in a lab. A process takes its counter with it, so read it before it exits. */
export class ProbeCounter {
  readonly #sentByProcess = new Map<string, number>();

  get sent(): number {
    return this.#sentByProcess.values().reduce((sum, sent) => sum + sent, 0);
  }

  /** Skips hosts whose lbd does not answer. */
  async read(hosts: readonly LabHost[]): Promise<void> {
    await Promise.all(
      hosts.map(async (host) => {
        const { stdout } = await host.run(['curl', '-sf', '-m', '5', 'http://127.0.0.1:7472/metrics'], {
          mayFail: true,
        });
        const startedAt = /^process_start_time_seconds (\S+)$/m.exec(stdout)?.[1];
        if (startedAt === undefined) return;
        const counts = [...stdout.matchAll(/^lbd_service_probes_total\S* (\d+)$/gm)];
        const sent = counts.reduce((sum, [, count]) => sum + Number(count), 0);
        this.#sentByProcess.set(`${host.name} ${startedAt}`, sent);
      }),
    );
  }
}
