import { ControlRefusal } from '../../messages/control-refusal.ts';
import { type ReloadDocument, STATUS_VERSION } from '../../types.ts';
import type { ConfigOrigin } from '../config-origin.ts';

export type ReloadSources = {
  /** What SIGHUP does. */
  readonly reload: () => void;
  readonly origin: Pick<ConfigOrigin, 'status' | 'warnings' | 'listing'>;
  /** Undefined on a host without gossip keys. */
  readonly keys: () => { readonly keyProblem: string | undefined } | undefined;
};

/** Answers `POST /v1/reload`: reloads as SIGHUP does, and reports the result, which a signal cannot. */
export class ReloadRequests {
  readonly #sources: ReloadSources;
  #isClosed = false;

  constructor(sources: ReloadSources) {
    this.#sources = sources;
  }

  /** Rejects with `ControlRefusal` while lbd stops: a reload could restart parts that have stopped. */
  answer(): Promise<ReloadDocument> {
    return new Promise((resolve, reject) => {
      // Outside of the promise, so that a bug crashes lbd as it does after SIGHUP, and leaves no configuration half applied.
      setImmediate(() => {
        if (this.#isClosed) reject(new ControlRefusal(409, 'cannot reload: lbd is stopping'));
        else resolve(this.#reload());
      });
    });
  }

  close(): void {
    this.#isClosed = true;
  }

  #reload(): ReloadDocument {
    const { reload, origin } = this.#sources;
    const before = origin.status([]);
    reload();
    const { digest, configMap, reloadProblems: problems } = origin.status([]);
    const isRefused = problems.length > 0;
    const isSame = digest === before.digest && configMap?.revision === before.configMap?.revision;
    const keys = isRefused ? undefined : this.#sources.keys();
    return {
      version: STATUS_VERSION,
      outcome: isRefused ? 'refused' : isSame ? 'unchanged' : 'applied',
      digest,
      problems,
      warnings: origin.warnings.filter(({ code }) => code !== 'restart-needed').map(({ text }) => text),
      restartNeededFor: origin.listing().waiting,
      areKeysReloaded: keys !== undefined && keys.keyProblem === undefined,
      keyProblem: keys?.keyProblem,
    };
  }
}
