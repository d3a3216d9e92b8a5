import { ControlRefusal } from '../../messages/control-refusal.ts';
import { type Problem, type ReloadDocument, STATUS_VERSION } from '../../types.ts';
import type { ConfigOrigin } from '../config-origin.ts';

const textsOf = (problems: readonly Problem[]) => problems.map(({ text }) => text);

export type ReloadSources = {
  /** Reloads the configuration, as SIGHUP does. */
  readonly reload: () => void;
  readonly origin: Pick<ConfigOrigin, 'status' | 'warnings' | 'listing'>;
  /** Returns the IDs of the gossip keys in use, and the error from loading them, if any. Returns undefined on a host without keys. */
  readonly keys: () =>
    | { readonly keyIds: readonly string[]; readonly keyProblem: string | undefined }
    | undefined;
};

/** Handles `POST /v1/reload`: reloads as SIGHUP does and, unlike a signal, reports the result. */
export class ReloadRequests {
  readonly #sources: ReloadSources;
  #isClosed = false;

  constructor(sources: ReloadSources) {
    this.#sources = sources;
  }

  /** Reloads the configuration. Rejects with `ControlRefusal` while lbd is stopping: a reload could restart stopped controllers. */
  handle(): Promise<ReloadDocument> {
    return new Promise((resolve, reject) => {
      // Reload outside the promise, so that a bug crashes lbd. A caught error would leave the configuration half applied.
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
    const keyIdsBefore = this.#sources.keys()?.keyIds.join();
    reload();
    const { digest, configMap, reloadProblems: problems } = origin.status([]);
    const isRefused = problems.length > 0;
    const isSame = digest === before.digest && configMap?.revision === before.configMap?.revision;
    const keys = isRefused ? undefined : this.#sources.keys();
    const misreadings = origin.warnings.filter(({ code }) => code === 'config-misread');
    const others = origin.warnings.filter(
      ({ code }) => code !== 'config-misread' && code !== 'restart-needed',
    );
    return {
      version: STATUS_VERSION,
      outcome: isRefused ? 'refused' : isSame ? 'unchanged' : 'applied',
      digest,
      problems: isRefused ? problems : textsOf(misreadings),
      warnings: textsOf(others),
      restartNeededFor: origin.listing().waiting,
      areKeysReloaded: keys !== undefined && keys.keyProblem === undefined,
      areKeysChanged: keys !== undefined && keys.keyIds.join() !== keyIdsBefore,
      keyProblem: keys?.keyProblem,
    };
  }
}
