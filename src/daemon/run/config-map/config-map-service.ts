import { configMapTitle } from '../../../config/config-map.ts';
import { type LoadedFile, revisionOf } from '../../../config/io/load.ts';
import { formatProblem } from '../../../config/problem.ts';
import type { ClusterIdentity } from '../../../kube/cluster-identity.ts';
import type { AnyNote } from '../../../kube/events.ts';
import { configMapWriter } from '../../../kube/io/config-map-file.ts';
import type { FoundConfigMap } from '../../../kube/io/config-map-watch.ts';
import type { ConfigMap } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { StateFileWriter } from '../../../sys/files/state-file-writer.ts';
import type { Part } from '../../act/part.ts';
import type { ConfigMapStatus, Problem } from '../../types.ts';
import { problem, problemList } from '../../words/problem.ts';
import type { ConfigSource, Refusal } from './config-source.ts';

/** An Event has room for few. */
const PROBLEMS_IN_EVENT = 3;
/** This key names an [[ipam]], which is in the files of each host. So other hosts may take a text with an error here. */
const REGISTER_KEY = /^pool\[\d+\]\.ipam$/;

export type ConfigMapServiceOptions = {
  readonly source: ConfigSource;
  /** `namespace/name` */
  readonly name: string;
  readonly cluster: () => {
    readonly reachable: boolean;
    configMap(): FoundConfigMap | undefined;
    identity(): ClusterIdentity;
    isAllocator(): boolean;
    event(note: AnyNote): void;
  };
  readonly stateDirectory: string;
  readonly hostName: string;
  /** lbd runs with this from now on. */
  readonly take: (loaded: LoadedFile) => void;
  readonly logger: Logger;
};

/**
 * Follows the ConfigMap with the configuration of all hosts: takes a new text or refuses it, keeps the last good one on disk, and
 * says what it did. Nothing changes while the ConfigMap is missing or cannot be read.
 */
export class ConfigMapService implements Part {
  readonly #options: ConfigMapServiceOptions;
  readonly #file: StateFileWriter;
  /** The text that the log and the file have. */
  #taken: string | undefined;
  /** The refusal that was told last. */
  #refused: Refusal['text'] | null = null;
  #isMissing = false;
  /** A refusal that the allocator has to tell, and this host is not the allocator yet. */
  #unreported: AnyNote | undefined;

  constructor(options: ConfigMapServiceOptions) {
    this.#options = options;
    const { source, stateDirectory, cluster, logger } = options;
    const taken = () => source.loaded.configMap;
    this.#file = configMapWriter(stateDirectory, taken, () => cluster().identity(), logger);
  }

  /** Call this when the API server may say something else of the ConfigMap. */
  check(): void {
    const { name, source, cluster, logger } = this.#options;
    const found = cluster().configMap();
    const isMissing = found?.kind === 'missing';
    if (isMissing && !this.#isMissing) logger.warn({ name }, 'config-map.missing');
    this.#isMissing = isMissing;
    if (found?.kind !== 'there') return;
    const { text } = found.configMap;
    const isInUse = text !== undefined && text === source.loaded.configMap?.text;
    if (!isInUse || source.refusal !== undefined) this.#offer(found.configMap);
    this.#keep();
  }

  /** The files were read again: a text that was refused before may be in use now. */
  reconfigure(): void {
    if (!this.isRefused) {
      this.#refused = null;
      this.#unreported = undefined;
    }
    this.#keep();
  }

  /** A new allocator may have something to tell. */
  plan(): void {
    const note = this.#unreported;
    if (note === undefined || !this.#options.cluster().isAllocator()) return;
    this.#unreported = undefined;
    this.#options.cluster().event(note);
  }

  status(): ConfigMapStatus {
    const { name, source } = this.#options;
    const { revision, refusal } = source;
    return {
      name,
      ...(revision === undefined ? {} : { revision }),
      ...(refusal?.text === undefined ? {} : { refused: revisionOf({ text: refusal.text }) }),
    };
  }

  /** Whether the last text is not in use, because it has mistakes. */
  get isRefused(): boolean {
    return this.#options.source.refusal !== undefined;
  }

  troubles(): readonly Problem[] {
    const { name, source, cluster } = this.#options;
    const [namespace = '', own = ''] = name.split('/');
    const found = cluster().configMap();
    const goesOn =
      source.revision === undefined ? 'the files of this host' : `its revision ${source.revision}`;
    if (found?.kind === 'missing') {
      const text = `there is no ConfigMap ${name}: lbd goes on with ${goesOn}`;
      return [problem('config-map-missing', text, { namespace })];
    }
    // Why nothing can be read is a problem of its own.
    if (found?.kind === 'unread' && found.why !== undefined && cluster().reachable) {
      const text = `cannot read the ConfigMap ${name}, and goes on with ${goesOn}: ${found.why}`;
      const user = /User "([^"]+)"/.exec(found.why)?.[1] ?? '';
      return [problem('config-map-unread', text, { namespace, name: own, user })];
    }
    const errors = (source.refusal?.problems ?? []).filter(({ severity }) => severity === 'error');
    return problemList(errors, (one) => {
      const text = `the ConfigMap was refused, and lbd goes on with ${goesOn}: ${formatProblem(one)}`;
      return problem('config-map-refused', text, { namespace, name: own });
    });
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  #offer(configMap: ConfigMap): void {
    const { name, source, take, logger } = this.#options;
    const { text } = configMap;
    const loaded = source.offer(text);
    if (loaded.ok) {
      this.#refused = null;
      take(loaded.value);
      this.#reportApplied(configMap);
      return;
    }
    // The API server tells the same text again when it lists anew.
    if (text === this.#refused) return;
    this.#refused = text;
    const errors = loaded.error.filter(({ severity }) => severity === 'error');
    const problems = errors.map(formatProblem);
    const revision = text === undefined ? undefined : revisionOf({ text });
    logger.error({ name, revision, problems }, 'config-map.refused');
    const isOfText = errors.every(
      ({ file, key }) => file === configMapTitle(name) && !REGISTER_KEY.test(key),
    );
    this.#reportRefused(configMap, problems, isOfText);
  }

  /** What is wrong with the text itself is the same on all hosts, so only the allocator tells it. */
  #reportRefused(configMap: ConfigMap, problems: readonly string[], isOfText: boolean): void {
    const { hostName, cluster } = this.#options;
    const shown = problems.slice(0, PROBLEMS_IN_EVENT);
    const rest = problems.length - shown.length;
    const text = [...shown, ...(rest > 0 ? [`and ${rest} more`] : [])].join('; ');
    const where = isOfText ? 'no host takes it' : `${hostName} does not take it`;
    const note: AnyNote = {
      configMap: subjectOf(configMap),
      type: 'Warning',
      reason: 'ConfigurationRefused',
      action: 'Configure',
      note: `${where}: ${text}`,
    };
    this.#unreported = undefined;
    if (!isOfText || cluster().isAllocator()) cluster().event(note);
    else this.#unreported = note;
  }

  #reportApplied(configMap: ConfigMap): void {
    const { cluster, source } = this.#options;
    this.#unreported = undefined;
    if (!cluster().isAllocator()) return;
    cluster().event({
      configMap: subjectOf(configMap),
      type: 'Normal',
      reason: 'ConfigurationTaken',
      action: 'Configure',
      note: `revision ${source.revision} is in use`,
    });
  }

  #keep(): void {
    const { name, source, logger } = this.#options;
    const text = source.loaded.configMap?.text;
    if (text === undefined || text === this.#taken) return;
    this.#taken = text;
    this.#file.changed();
    logger.info({ name, revision: source.revision }, 'config-map.taken');
  }
}

/** Without the text. */
function subjectOf({ namespace, name, uid }: ConfigMap): Pick<ConfigMap, 'namespace' | 'name' | 'uid'> {
  return { namespace, name, uid };
}
