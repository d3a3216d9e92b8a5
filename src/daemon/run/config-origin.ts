import { configMapTitle } from '../../config/config-map.ts';
import { type LoadedFiles, listConfig } from '../../config/io/load.ts';
import { formatProblem } from '../../config/problem.ts';
import type { ConfigListing, ConfigProblem } from '../../config/types.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { problem } from '../messages/problem.ts';
import type { Problem, StatusDocument } from '../types.ts';
import type { ConfigMapService } from './config-map/config-map-controller.ts';

/** Metadata of a loaded configuration. */
export type ReadConfig = {
  readonly digest: string;
  readonly warnings: readonly ConfigProblem[];
  /** Lists every value with the file and line that set it. */
  readonly listing: () => ConfigListing;
};

export function readConfigOf(loaded: LoadedFiles): ReadConfig {
  const { digest, warnings } = loaded;
  return { digest, warnings, listing: () => listConfig(loaded) };
}

/** Tracks where the configuration in use came from, its warnings, and the errors of the last reload. */
export class ConfigOrigin {
  readonly #file: string;
  readonly #configMap: () => ConfigMapService | undefined;
  #read: ReadConfig;
  #loadedAt = bootTimeMs();
  #warnings: readonly Problem[];
  #reloadProblems: readonly string[] = [];

  constructor(
    file: string,
    read: ReadConfig,
    configMap: () => ConfigMapService | undefined = () => undefined,
  ) {
    this.#file = file;
    this.#configMap = configMap;
    this.#read = read;
    this.#warnings = warningsOf(read);
  }

  /** Records a successful reload. The tables in `waiting` keep their old values until a restart. */
  reloaded(read: ReadConfig, waiting: readonly string[]): void {
    const { listing: running } = this.#read;
    const shown = waiting.length > 0 ? withWaiting(running(), read.listing(), waiting) : undefined;
    this.#read = shown === undefined ? read : { ...read, listing: () => shown };
    this.#loadedAt = bootTimeMs();
    this.#reloadProblems = [];
    this.#warnings = [
      ...warningsOf(read),
      ...waiting.map((table) => {
        const where = isOfConfigMap(table, read) ? 'in the ConfigMap' : 'on disk';
        return problem(
          'restart-needed',
          `[${table}] changed ${where}: it takes effect when lbd is restarted`,
        );
      }),
    ];
  }

  /** Records a rejected reload. Returns its errors, formatted and without the warnings. */
  refused(problems: readonly ConfigProblem[]): readonly string[] {
    this.#reloadProblems = problems.filter(({ severity }) => severity === 'error').map(formatProblem);
    return this.#reloadProblems;
  }

  get isReloaded(): boolean {
    return this.#reloadProblems.length === 0 && this.#configMap()?.isRefused !== true;
  }

  get warnings(): readonly Problem[] {
    return [...(this.#configMap()?.troubles() ?? []), ...this.#warnings];
  }

  listing(): ConfigListing {
    return this.#read.listing();
  }

  /** The `config` section of the status. `warnings` must include those of the daemon's controllers. */
  status(warnings: readonly Problem[]): StatusDocument['config'] {
    const configMap = this.#configMap()?.status();
    return {
      file: this.#file,
      digest: this.#read.digest,
      loadedMsAgo: Math.round(bootTimeMs() - this.#loadedAt),
      reloadProblems: this.#reloadProblems,
      warnings: warnings.map(({ text }) => text),
      ...(configMap && { configMap }),
    };
  }
}

/** The listing of the configuration in use after a reload. Tables in `waiting` need a restart, so they keep the values of `running`. */
export function withWaiting(
  running: ConfigListing,
  loaded: ConfigListing,
  waiting: readonly string[],
): ConfigListing {
  if (waiting.length === 0) return loaded;
  const kept = new Map(running.values.map((value) => [value.path.join('.'), value]));
  const values = loaded.values.map((value) => {
    const isWaiting = waiting.includes(String(value.path[0]));
    return isWaiting ? (kept.get(value.path.join('.')) ?? value) : value;
  });
  return { ...loaded, values, waiting };
}

/** Whether any value in the table comes from the ConfigMap. */
function isOfConfigMap(table: string, read: ReadConfig): boolean {
  const { configMap, values } = read.listing();
  const file = configMap && configMapTitle(configMap.name);
  return file !== undefined && values.some(({ path, origin }) => path[0] === table && origin?.file === file);
}

function warningsOf({ warnings }: ReadConfig): readonly Problem[] {
  // Format as an error to omit the "warning" label, which the problem code already carries.
  return warnings.map((one) => problem('config-warning', formatProblem({ ...one, severity: 'error' })));
}
