import type { Config, ConfigProblem } from '../../config/types.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { PoolHistory } from '../controllers/allocation/pool-history.ts';
import type { Context } from '../controllers/context.ts';
import { ConfigMapController, type ConfigMapControllerOptions } from './config-map/config-map-controller.ts';
import type { ConfigSource } from './config-map/config-source.ts';
import { healthyRevisions, type VipView } from './config-map/healthy-revisions.ts';
import { type ConfigInfo, ConfigOrigin, configInfoOf } from './config-origin.ts';
import { mergeReloaded } from './fixed-tables.ts';
import type { DaemonLogger } from './lifecycle/logger.ts';

export type ConfigurationOptions = {
  readonly configFile: string;
  readonly source: ConfigSource;
  readonly logger: DaemonLogger;
  readonly changes: Context['changes'];
  readonly cluster: ConfigMapControllerOptions['cluster'];
  readonly vips: () => VipView;
};

/** Holds the configuration in use, from files and ConfigMap. Emits `config` after a reload, or when the retired pool ranges change. */
export class Configuration {
  readonly origin: ConfigOrigin;
  readonly history: PoolHistory;
  readonly controllers: readonly ConfigMapController[];
  readonly #options: ConfigurationOptions;
  #currentConfig: Config;

  constructor(options: ConfigurationOptions) {
    const { configFile, source, logger, changes, cluster, vips } = options;
    const { config } = source.loaded;
    this.#options = options;
    this.history = new PoolHistory({
      config,
      logger,
      onChange: () => this.#publish(this.#currentConfig),
      onDue: changes.emitter('plan-input'),
    });
    this.#currentConfig = { ...config, formerRanges: this.history.formerRanges };
    const configMap =
      source.configMap === undefined
        ? undefined
        : new ConfigMapController({
            source,
            name: source.configMap,
            cluster,
            stateDirectory: config.state.directory,
            hostName: config.host.name,
            applyConfig: (loaded) => this.apply(loaded.config, configInfoOf(loaded)),
            isRouted: (vip) => vips().isRouted(vip),
            healthyRevisions: (table) => healthyRevisions(table, vips(), source.revision),
            everySecond: (callback) => pollEvery(1, callback),
            logger,
          });
    changes.on('config-map', () => configMap?.check());
    this.origin = new ConfigOrigin(configFile, configInfoOf(source.loaded), () => configMap);
    this.controllers = configMap === undefined ? [] : [configMap];
  }

  start(): void {
    this.history.save();
    for (const controller of this.controllers) controller.start();
  }

  get current(): Config {
    return this.#currentConfig;
  }

  /** The ConfigMap revision in use. */
  get revision(): string | undefined {
    return this.#options.source.revision;
  }

  /** Applies a reloaded configuration. Tables that require a restart keep their old values. */
  apply(config: Config, info: ConfigInfo): void {
    const { logger } = this.#options;
    const { config: effective, waiting } = mergeReloaded(this.#currentConfig, config);
    this.history.setPools(effective.pools);
    this.origin.recordReload(info, waiting);
    logger.configure(config.log);
    this.#publish(effective);
    logger.info({ digest: info.digest, restartNeededFor: waiting }, 'config.reloaded');
    logger.problemsChanged();
  }

  #publish(config: Config): void {
    this.#currentConfig = { ...config, formerRanges: this.history.formerRanges };
    this.#options.changes.emit('config', this.#currentConfig);
  }

  /** Keeps the running configuration, and reports why the one on disk was rejected. */
  refuse(problems: readonly ConfigProblem[]): void {
    this.origin.recordRejection(problems);
    this.#options.logger.problemsChanged();
  }
}
