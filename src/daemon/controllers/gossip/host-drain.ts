import type { Logger } from '../../../lib/log/logger.ts';
import { DrainFile } from './drain-file.ts';

/** Whether this host is drained: persistently by an operator, or temporarily because lbd is stopping. */
export class HostDrain {
  readonly #file: DrainFile;
  #isDraining: boolean;
  #isExiting = false;
  #isForStop = false;
  /** lbd stops because the whole host shuts down, whether or not it drains. */
  isShuttingDown = false;

  constructor(stateDirectory: string, logger: Logger) {
    this.#file = new DrainFile(stateDirectory, logger);
    this.#isDraining = this.#file.isSet;
  }

  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** Whether the host drains only because lbd is stopping. */
  get isForStop(): boolean {
    return this.#isForStop;
  }

  /** Whether lbd drains for a shutdown. Unlike `isForStop`, it is also true if an operator drained the host before. */
  get isExiting(): boolean {
    return this.#isExiting;
  }

  /** Why the drain state would not survive a restart; undefined if it would. */
  get problem(): string | undefined {
    return this.#file.problem;
  }

  /** Applies `lbctl drain` or `undrain`. Lasts until this process exits, unless `save()` follows. */
  set(isDraining: boolean): void {
    this.#isDraining = isDraining;
    this.#isForStop = false;
  }

  /** Drains the host for a shutdown, without saving that to disk. Does nothing if an operator has already drained the host. */
  setForStop(): void {
    this.#isExiting = true;
    this.#isForStop ||= !this.#isDraining;
    this.#isDraining = true;
  }

  /** Persists the drain state. If that fails, `problem` says why. */
  save(): Promise<void> {
    return this.#file.set(this.#isDraining);
  }
}
