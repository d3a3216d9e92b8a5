import type { Report } from '../../../election/effects.ts';
import type { MemberName, SegmentKey } from '../../../election/types.ts';
import { after, type Instant } from '../../../lib/time.ts';

/** A second failure report for a member within this time is not logged: it is the same failure, seen in another subnet. */
export const DUPLICATE_FAILURE_MS = 100;
/** How long a member must be unreachable over UDP before lbd logs it. After a stall, a member may briefly respond only over TCP. */
export const UDP_LOST_MS = 3_000;

export type ReportFilterOptions = {
  /** Whether the member is still reachable only over TCP. */
  readonly isUdpLost: (name: MemberName, segment: SegmentKey) => boolean;
  readonly log: (report: Exclude<Report, { kind: 'moved' }>) => void;
  readonly now: () => Instant;
};

/** Keeps duplicate and transient reports of the election out of the log. */
export class ReportFilter {
  readonly #options: ReportFilterOptions;
  #lastFailure: { readonly text: string; readonly at: Instant } | undefined;
  /** Timers that delay `udp-lost` log lines. Bounded, because there is one per subnet and directly monitored member. */
  readonly #udpLostTimers = new Map<string, NodeJS.Timeout>();

  constructor(options: ReportFilterOptions) {
    this.#options = options;
  }

  add(report: Exclude<Report, { kind: 'moved' }>): void {
    const { log, isUdpLost } = this.#options;
    if (report.kind === 'udp-lost') {
      const key = `${report.name} ${report.segment}`;
      const confirm = () => {
        this.#udpLostTimers.delete(key);
        if (isUdpLost(report.name, report.segment)) log(report);
      };
      clearTimeout(this.#udpLostTimers.get(key));
      this.#udpLostTimers.set(key, setTimeout(confirm, UDP_LOST_MS).unref());
      return;
    }
    if (report.kind === 'verdict') {
      const [text, at] = [`${report.name} ${report.silence.why}`, this.#options.now()];
      if (this.#lastFailure?.text === text && at < after(this.#lastFailure.at, DUPLICATE_FAILURE_MS)) return;
      this.#lastFailure = { text, at };
    }
    log(report);
  }

  close(): void {
    for (const timer of this.#udpLostTimers.values()) clearTimeout(timer);
  }
}
