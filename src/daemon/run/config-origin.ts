import { configMapTitle } from '../../config/config-map.ts';
import { type LoadedFiles, listConfig } from '../../config/io/load.ts';
import { formatProblem, quote } from '../../config/problem.ts';
import type { ConfigListing, ConfigProblem } from '../../config/types.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { problem } from '../messages/problems/problem.ts';
import { publicConfigText } from '../status/cluster/public-text.ts';
import type { Problem, StatusDocument } from '../types.ts';
import type { ConfigMapController } from './config-map/config-map-controller.ts';

const MAX_POOLS_SHOWN = 5;

export type ConfigInfo = {
  readonly digest: string;
  readonly warnings: readonly ConfigProblem[];
  /** Lists every value with the file and line that set it. */
  readonly listing: () => ConfigListing;
};

export function configInfoOf(loaded: LoadedFiles): ConfigInfo {
  const { digest, warnings } = loaded;
  return { digest, warnings, listing: () => listConfig(loaded) };
}

/** Tracks where the configuration in use came from, its warnings, and the errors of the last reload. */
export class ConfigOrigin {
  readonly #configPath: string;
  readonly #configMap: () => ConfigMapController | undefined;
  #configInfo: ConfigInfo;
  #loadedAt = bootTimeMs();
  #warnings: readonly Problem[];
  #reloadProblems: readonly ConfigProblem[] = [];
  reloadCount = 0;

  constructor(
    file: string,
    info: ConfigInfo,
    configMap: () => ConfigMapController | undefined = () => undefined,
  ) {
    this.#configPath = file;
    this.#configMap = configMap;
    this.#configInfo = info;
    this.#warnings = warningsOf(info);
  }

  /** Records a successful reload. `waiting` names the changed TOML tables that keep their old values until a restart. */
  recordReload(info: ConfigInfo, waiting: readonly string[]): void {
    const { listing: running } = this.#configInfo;
    const shown = waiting.length > 0 ? withRunningValues(running(), info.listing(), waiting) : undefined;
    this.#configInfo = shown === undefined ? info : { ...info, listing: () => shown };
    this.#loadedAt = bootTimeMs();
    this.#reloadProblems = [];
    this.reloadCount += 1;
    this.#warnings = [
      ...warningsOf(info),
      ...waiting.map((table) =>
        problem('restart-needed', { variant: isFromConfigMap(table, info) ? 'config-map' : 'files', table }),
      ),
    ];
  }

  /** Records a rejected reload. */
  recordRejection(problems: readonly ConfigProblem[]): void {
    this.reloadCount += 1;
    this.#reloadProblems = problems.filter(({ severity }) => severity === 'error');
  }

  get isReloaded(): boolean {
    return this.#reloadProblems.length === 0 && this.#configMap()?.isRefused !== true;
  }

  get warnings(): readonly Problem[] {
    return [...(this.#configMap()?.configProblems() ?? []), ...this.#warnings];
  }

  listing(): ConfigListing {
    return this.#configInfo.listing();
  }

  /** The `config` section of the status. `warnings` must include those of the daemon's controllers. */
  status(warnings: readonly Problem[]): StatusDocument['config'] {
    const configMap = this.#configMap()?.status();
    return {
      file: this.#configPath,
      digest: this.#configInfo.digest,
      loadedMsAgo: Math.round(bootTimeMs() - this.#loadedAt),
      reloadProblems: this.#reloadProblems.map(formatProblem),
      ...(this.#reloadProblems.length > 0 && {
        publicReloadProblems: this.#reloadProblems.map(publicConfigText),
      }),
      warnings: warnings.map(({ text }) => text),
      ...(configMap && { configMap }),
    };
  }
}

/** Lists the values in effect after a reload. The TOML tables in `waiting` need a restart, so their values come from `running`. */
export function withRunningValues(
  running: ConfigListing,
  loaded: ConfigListing,
  waiting: readonly string[],
): ConfigListing {
  if (waiting.length === 0) return loaded;
  const runningValues = new Map(running.values.map((value) => [value.path.join('.'), value]));
  const values = loaded.values.map((value) => {
    const isWaiting = waiting.includes(String(value.path[0]));
    return isWaiting ? (runningValues.get(value.path.join('.')) ?? value) : value;
  });
  return { ...loaded, values, waiting };
}

/** Whether any value in the TOML table comes from the ConfigMap rather than from a file. */
function isFromConfigMap(table: string, info: ConfigInfo): boolean {
  const { configMap, values } = info.listing();
  const file = configMap && configMapTitle(configMap.name);
  return file !== undefined && values.some(({ path, origin }) => path[0] === table && origin?.file === file);
}

function warningsOf({ warnings }: ConfigInfo): readonly Problem[] {
  return warnings.map((warning) => {
    // Format each warning as an error, which omits the "warning" label. The problem code already says that it is a warning.
    const reason = formatProblem({ ...warning, severity: 'error' });
    const args = { reason, publicReason: publicConfigText(warning) };
    if (warning.severity === 'warning') return problem('config-warning', { variant: 'setting', ...args });
    const { suspends = [] } = warning;
    if (suspends.length === 0) return problem('config-misread', { variant: 'setting', ...args });
    const pools = suspends.includes('*')
      ? 'any pool'
      : `${suspends.length === 1 ? 'pool' : 'the pools'} ${listNames(suspends.map(quote), MAX_POOLS_SHOWN)}`;
    return problem('config-misread', { variant: 'suspends', ...args, pools });
  });
}
