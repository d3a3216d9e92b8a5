import type { Move } from '../../../src/election/effects.ts';
import { type CheckResult, CheckState, checkIntervalMs } from '../../../src/health-checks/check-state.ts';
import { type Instant, NEVER } from '../../../src/lib/time.ts';
import type { AddressCheckState, HostRule } from '../../../src/placement/types.ts';
import type { ApiServer } from './api-server.ts';
import type { SimHost } from './host.ts';

/** All addresses of the world are in one [[address]] with this check. */
const NAME = 'control-plane';
export const RULE: HostRule = { allows: () => true, name: NAME };

/** As `src/health-checks/io/prober.ts` asks. */
const LONGEST_ANSWER_MS = 10_000;
/** How long an API server takes to close its connections after it was killed. */
const CLOSES_AFTER_MS = 30;
const NO_ANSWER: CheckResult = { outcome: 'bad', reason: 'no answer within 10 s' };

export type CheckOptions = {
  readonly timeoutMs: number;
  readonly server: (index: number) => ApiServer;
};

/** The check of the addresses on one host, for as long as its lbd runs: what `AddressCheckController` does, on the clock of the simulation. */
export class SimCheck {
  readonly #host: SimHost;
  readonly #server: ApiServer;
  readonly #everyMs: number;
  readonly #onChange: () => void;
  readonly #isOver: () => boolean;
  readonly state: CheckState;
  #lastGoodAt: number;
  /** When the last answer came that was not good. */
  badAt: number;
  /** How long it got no good answer before it last failed because of that. */
  silentMs = 0;
  /** When the check last went from failing to passing. */
  recoveredAt = Number.NEGATIVE_INFINITY;
  #told = '';
  #request = 0;
  #timerAt: Instant = NEVER;

  constructor(
    host: SimHost,
    { timeoutMs, server }: CheckOptions,
    { onChange, isOver }: { readonly onChange: () => void; readonly isOver: () => boolean },
  ) {
    this.#host = host;
    this.#server = server(host.index);
    this.#everyMs = checkIntervalMs(timeoutMs);
    this.#onChange = onChange;
    this.#isOver = isOver;
    this.#lastGoodAt = host.world.now;
    this.badAt = host.world.now;
    this.state = new CheckState(timeoutMs, this.#held > 0, host.clock());
    this.state.setHeldCount(this.#held, host.clock());
    this.#server.onClose = () => this.#later(CLOSES_AFTER_MS, () => this.#ask());
    this.#told = this.#text();
    this.#later(0, () => this.#ask());
    this.#arm();
  }

  /** As `OwnMeta` has them. */
  told(): ReadonlyMap<string, AddressCheckState> {
    return new Map([[NAME, this.state.advertised]]);
  }

  moved(moves: readonly Move[]): void {
    for (const { why } of moves) if (why === 'check-late') this.state.recordTimeoutMove(this.#host.clock());
  }

  get #held(): number {
    return [...this.#host.kernel.addresses()].length;
  }

  #ask(): void {
    this.#request += 1;
    const request = this.#request;
    const askedAt = this.#host.world.now;
    const { answer, afterMs } = this.#server.ask() ?? { answer: NO_ANSWER, afterMs: LONGEST_ANSWER_MS };
    this.#later(afterMs, () => {
      if (this.#request !== request) return;
      if (answer.outcome === 'good') this.#lastGoodAt = this.#host.world.now;
      else this.badAt = this.#host.world.now;
      this.state.setHeldCount(this.#held, this.#host.clock());
      const wasPassing = this.state.isPassing;
      this.state.recordResult(answer, this.#host.clock());
      if (!wasPassing && this.state.isPassing) this.recoveredAt = this.#host.world.now;
      this.#settle();
      this.#later(Math.max(0, askedAt + this.#everyMs - this.#host.world.now), () => {
        if (this.#request === request) this.#ask();
      });
    });
  }

  #settle(): void {
    this.#arm();
    const text = this.#text();
    if (text === this.#told) return;
    this.#told = text;
    if (this.state.advertised === 'late') this.silentMs = this.#host.world.now - this.#lastGoodAt;
    this.#onChange();
  }

  #text(): string {
    return [...this.told()].join();
  }

  #arm(): void {
    const deadline = this.state.deadline();
    if (deadline >= this.#timerAt) return;
    this.#timerAt = deadline;
    this.#later(Math.max(0, this.#host.simTime(deadline) - this.#host.world.now) + 1, () => {
      if (this.#timerAt !== deadline) return;
      this.#timerAt = NEVER;
      this.state.setHeldCount(this.#held, this.#host.clock());
      this.state.checkDeadline(this.#host.clock());
      this.#settle();
    });
  }

  /** Runs the task while this lbd lives: later when it is paused then. */
  #later(ms: number, task: () => void): void {
    this.#host.world.queue.in(ms, () => {
      if (this.#isOver()) return;
      this.#host.toProcess(() => {
        if (!this.#isOver()) task();
      });
    });
  }
}
