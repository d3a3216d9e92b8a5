import { configMapTitle } from '../../config/config-map.ts';
import { type LoadedFile, listConfig } from '../../config/io/load.ts';
import { formatProblem } from '../../config/problem.ts';
import type { ConfigListing, ConfigProblem } from '../../config/types.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { problem } from '../messages/problem.ts';
import type { Problem, StatusDocument } from '../types.ts';
import type { ConfigMapService } from './config-map/config-map-controller.ts';

/** A configuration as it was read. */
export type ReadConfig = {
  readonly digest: string;
  readonly warnings: readonly ConfigProblem[];
  /** Every value, and where it was written. */
  readonly listing: () => ConfigListing;
};

export function readConfigOf(loaded: LoadedFile): ReadConfig {
  const { digest, warnings } = loaded;
  return { digest, warnings, listing: () => listConfig(loaded) };
}

/** Where the configuration in use is from, and what is wrong with it or with the one on disk. */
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

  /** lbd runs with `read` now, but for the tables in `waiting`: they need a restart. */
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

  /** lbd did not take the configuration on disk. Only errors are a reason for that. Returns them as people read them. */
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

  /** For status. `warnings` are all that belong to the configuration, also those of the parts of the daemon. */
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

/**
 * The configuration in use after a reload. Tables in `waiting` need a restart to change, so they keep the values of `running`.
 */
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

/** Whether a value of the table comes from the ConfigMap. */
function isOfConfigMap(table: string, read: ReadConfig): boolean {
  const { configMap, values } = read.listing();
  const file = configMap && configMapTitle(configMap.name);
  return file !== undefined && values.some(({ path, origin }) => path[0] === table && origin?.file === file);
}

function warningsOf({ warnings }: ReadConfig): readonly Problem[] {
  // The kind of the problem says already that it is a warning.
  return warnings.map((one) => problem('config-warning', formatProblem({ ...one, severity: 'error' })));
}
