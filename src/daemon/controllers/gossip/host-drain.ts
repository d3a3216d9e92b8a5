import type { Logger } from '../../../lib/log/logger.ts';
import { DrainFile } from './drain-file.ts';

/** Whether this host is drained: by an operator, also before a restart, or only until this process ends. */
export class HostDrain {
  readonly #mark: DrainFile;
  #isDraining: boolean;
  #isForStop = false;

  constructor(stateDirectory: string, logger: Logger) {
    this.#mark = new DrainFile(stateDirectory, logger);
    this.#isDraining = this.#mark.isSet;
    if (this.#isDraining) logger.warn({ until: 'lbctl undrain' }, 'gossip.drained');
  }

  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** Whether the host drains only because lbd is stopping. */
  get isForStop(): boolean {
    return this.#isForStop;
  }

  /** Why a restart would not keep this state; undefined when it would. */
  get problem(): string | undefined {
    return this.#mark.problem;
  }

  /** An operator's command. Applies until this process exits, unless `save()` follows. */
  set(isDraining: boolean): void {
    this.#isDraining = isDraining;
    this.#isForStop = false;
  }

  /** Drains the host until this process exits. An operator's drain remains one. */
  setForStop(): void {
    this.#isForStop ||= !this.#isDraining;
    this.#isDraining = true;
  }

  /** Resolves when a restart would keep this state, or when `problem` says why not. */
  save(): Promise<void> {
    return this.#mark.set(this.#isDraining);
  }
}
