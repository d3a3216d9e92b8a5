import type { LabHost } from './lab/lab-host.ts';
import type { LogLine } from './lab/lab-lbd.ts';

/** The lines of `[metrics]` that `ProbeCounter` needs. */
export const METRICS_LINES = ['listen = "127.0.0.1:7472"'];

/** The warnings of a host's log about its own failed probes, with the fields of the event that the last release has for them. */
export function probeWarningsIn(lines: readonly LogLine[], member: string): readonly LogLine[] {
  return lines.flatMap((line): readonly LogLine[] => {
    if (line.event === 'service.probe-failed') return [line];
    const { service, address: ip, host } = (line['subjects'] ?? {}) as Record<string, string>;
    const isOwn = line.event === 'problem.began' && line['code'] === 'probe-failed' && host === member;
    return isOwn ? [{ ...line, service, ip, member }] : [];
  });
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
