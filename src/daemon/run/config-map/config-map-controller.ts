import { configMapTitle } from '../../../config/config-map.ts';
import { type LoadedFiles, revisionOf } from '../../../config/io/load.ts';
import { formatProblem } from '../../../config/problem.ts';
import type { ClusterIdentity } from '../../../kube/cluster-identity.ts';
import type { AnyNote } from '../../../kube/events.ts';
import { configMapWriter } from '../../../kube/io/config-map-file.ts';
import type { FoundConfigMap } from '../../../kube/io/config-map-watch.ts';
import type { ConfigMap } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { StateFileWriter } from '../../../sys/files/state-file-writer.ts';
import type { Part } from '../../controllers/part.ts';
import { problem, problemList } from '../../messages/problem.ts';
import type { ConfigMapStatus, Problem } from '../../types.ts';
import type { Refusal } from './config-source.ts';
import { ignoredEntryText } from './entries.ts';
import { LockoutGuard, type LockoutGuardOptions, UNREACHABLE_S } from './lockout-guard.ts';

/** An Event's note has room for only a few problems. */
const PROBLEMS_IN_EVENT = 3;
/** This key refers to an `[[ipam]]` in each host's own files, so an error here may affect only this host. */
const REGISTER_KEY = /^pool\[\d+\]\.ipam$/;

export type ConfigMapServiceOptions = Omit<LockoutGuardOptions, 'cluster'> & {
  /** The ConfigMap, as `namespace/name`. */
  readonly name: string;
  readonly cluster: () => ReturnType<LockoutGuardOptions['cluster']> & {
    readonly reachable: boolean;
    configMap(): FoundConfigMap | undefined;
    identity(): ClusterIdentity;
    isAllocator(): boolean;
    event(note: AnyNote): void;
  };
  readonly stateDirectory: string;
  readonly hostName: string;
  /** Applies a new configuration to the running daemon. */
  readonly take: (loaded: LoadedFiles) => void;
  /** Calls `callback` every second, until the returned function is called. */
  readonly everySecond: (callback: () => void) => () => void;
  readonly logger: Logger;
};

/**
 * Watches the ConfigMap that configures all hosts. Applies or rejects each revision, saves the last good one to disk, and reports the
 * outcome. While the ConfigMap is missing or unreadable nothing changes, unless `LockoutGuard` rolls back the revision that caused
 * it.
 */
export class ConfigMapService implements Part {
  readonly #options: ConfigMapServiceOptions;
  readonly #file: StateFileWriter;
  readonly #guard: LockoutGuard;
  #stopTicks: (() => void) | undefined;
  /** The Event for a rollback, held until the API server is reachable. */
  #rollback: AnyNote | undefined;
  /** Set on a reload, because the new files may have made a rolled-back revision safe. */
  #isCheckDue = false;
  #isClosed = false;
  /** The ConfigMap text that was last logged as applied. */
  #taken: string | undefined;
  /** The ConfigMap text whose rejection was last reported. Null if none. */
  #refused: Refusal['text'] | null = null;
  #isMissing = false;
  /** A rejection Event that only the allocator may write, held in case this host becomes the allocator. */
  #unreported: AnyNote | undefined;

  constructor(options: ConfigMapServiceOptions) {
    this.#options = options;
    const { name, source, stateDirectory, cluster, logger } = options;
    this.#guard = new LockoutGuard(options);
    const taken = () => ({ name, text: source.loaded.configMap?.text, ...this.#guard.state });
    this.#file = configMapWriter(stateDirectory, taken, () => cluster().identity(), logger);
  }

  /** Resumes the probation of a revision after a restart, without waiting for the API server. */
  start(): void {
    this.#review();
  }

  /** Call it when the watched ConfigMap may have changed. */
  check(): void {
    const { name, source, cluster, logger } = this.#options;
    const found = cluster().configMap();
    const isMissing = found?.kind === 'missing';
    if (isMissing && !this.#isMissing) logger.warn({ name }, 'config-map.missing');
    this.#isMissing = isMissing;
    if (found?.kind !== 'there') return;
    const { text } = found.configMap;
    const isInUse = text !== undefined && text === source.loaded.configMap?.text;
    const isSkipped = this.#guard.skips(text);
    if (!isSkipped && (!isInUse || source.refusal !== undefined)) this.#offer(found.configMap);
    this.#keep();
  }

  /** After a reload of the files, a revision that was rejected earlier may now be in use. */
  reconfigure(): void {
    this.#isCheckDue = true;
    if (this.#options.source.refusal === undefined) {
      this.#refused = null;
      this.#unreported = undefined;
    }
    this.#keep();
  }

  /** Writes pending Events. This host may have become the allocator. */
  plan(): void {
    this.#reportRollback();
    const note = this.#unreported;
    if (note === undefined || !this.#options.cluster().isAllocator()) return;
    this.#unreported = undefined;
    this.#options.cluster().event(note);
  }

  status(): ConfigMapStatus {
    const { name, source } = this.#options;
    const { revision, refusal } = source;
    const { skipped } = this.#guard.state;
    return {
      name,
      ...(revision === undefined ? {} : { revision }),
      ...(refusal?.text === undefined ? {} : { refused: revisionOf({ text: refusal.text }) }),
      ...(skipped === undefined ? {} : { rolledBack: skipped }),
    };
  }

  /** Whether the latest revision is not in use, because it is invalid or was rolled back. */
  get isRefused(): boolean {
    return this.#options.source.refusal !== undefined || this.#guard.state.skipped !== undefined;
  }

  troubles(): readonly Problem[] {
    return [...this.#lockoutTroubles(), ...this.#readTroubles(), ...this.#entryTroubles()];
  }

  close(): Promise<void> {
    this.#isClosed = true;
    this.#stopTicks?.();
    return this.#file.close();
  }

  get #inUse(): string {
    const { revision } = this.#options.source;
    return revision === undefined ? 'the files of this host' : `revision ${revision}`;
  }

  #lockoutTroubles(): readonly Problem[] {
    const { name, source } = this.#options;
    const [namespace = '', own = ''] = name.split('/');
    const { state, doubt } = this.#guard;
    const retire = `To retire ${state.vip}, first point the kubeconfig of every host elsewhere`;
    if (state.skipped !== undefined)
      return [
        problem('config-map-rolled-back', `${this.#rollbackText}. ${retire}`, { namespace, name: own }),
      ];
    if (doubt === undefined) return [];
    const subject = `revision ${source.revision} of the ConfigMap`;
    const vip = `${doubt.vip}, the VIP in this host's kubeconfig`;
    const plan = `lbd rolls it back if the API server is unreachable for ${UNREACHABLE_S} s`;
    const text =
      doubt.table === undefined
        ? `${subject} removes ${vip}: ${plan}. ${retire}`
        : `${subject} changes ${vip}, and is not confirmed to work: ${plan}`;
    return [problem('config-map-unconfirmed', text, { namespace, name: own })];
  }

  get #rollbackText(): string {
    const { vip, skipped } = this.#guard.state;
    const cause = `it changed ${vip}, the VIP in this host's kubeconfig, and the API server was then unreachable for ${UNREACHABLE_S} s`;
    return `revision ${skipped} of the ConfigMap was rolled back, and lbd uses ${this.#inUse}: ${cause}`;
  }

  #readTroubles(): readonly Problem[] {
    const { name, source, cluster } = this.#options;
    const [namespace = '', own = ''] = name.split('/');
    const found = cluster().configMap();
    const goesOn = this.#inUse;
    if (found?.kind === 'missing') {
      const text = `ConfigMap ${name} does not exist: lbd continues with ${goesOn}`;
      return [problem('config-map-missing', text, { namespace })];
    }
    // An unreachable API server is reported as a separate problem.
    if (found?.kind === 'unread' && found.why !== undefined && cluster().reachable) {
      const text = `cannot read ConfigMap ${name}, so lbd continues with ${goesOn}: ${found.why}`;
      const user = /User "([^"]+)"/.exec(found.why)?.[1] ?? '';
      return [problem('config-map-unread', text, { namespace, name: own, user })];
    }
    const errors = (source.refusal?.problems ?? []).filter(({ severity }) => severity === 'error');
    return problemList(errors, (one) => {
      const text = `the ConfigMap was refused, so lbd continues with ${goesOn}: ${formatProblem(one)}`;
      return problem('config-map-refused', text, { namespace, name: own });
    });
  }

  /** Warns about entries other than `lbd.toml`. If `lbd.toml` is missing, the rejection already lists them. */
  #entryTroubles(): readonly Problem[] {
    const { name, cluster } = this.#options;
    const found = cluster().configMap();
    if (found?.kind !== 'there' || found.configMap.text === undefined) return [];
    return (found.configMap.ignored ?? []).map((entry) =>
      problem('config-warning', `${configMapTitle(name)}: ${ignoredEntryText(entry)}`),
    );
  }

  #tick(): void {
    const outcome = this.#guard.tick();
    if (outcome === 'rolled-back') this.#rolledBack();
    else if (outcome === 'changed' || this.#isCheckDue) {
      this.#isCheckDue = false;
      this.check();
    }
    if (outcome !== 'nothing') this.#keep();
    this.#reportRollback();
  }

  #rolledBack(): void {
    const { name, source, cluster, take, hostName, logger } = this.#options;
    const { vip, skipped: revision } = this.#guard.state;
    logger.error({ name, revision, ip: vip }, 'config-map.rolled-back');
    const found = cluster().configMap();
    if (found?.kind === 'there')
      this.#rollback = {
        configMap: subjectOf(found.configMap),
        type: 'Warning',
        reason: 'ConfigurationRolledBack',
        action: 'Configure',
        note: `${hostName}: ${this.#rollbackText}`,
      };
    take(source.loaded);
  }

  #reportRollback(): void {
    const cluster = this.#options.cluster();
    if (this.#rollback === undefined || !cluster.reachable) return;
    cluster.event(this.#rollback);
    this.#rollback = undefined;
  }

  #review(): void {
    this.#guard.review();
    const isGuarding = this.#guard.state.vip !== undefined && !this.#isClosed;
    if (isGuarding) this.#stopTicks ??= this.#options.everySecond(() => this.#tick());
    else {
      this.#stopTicks?.();
      this.#stopTicks = undefined;
    }
  }

  #offer(configMap: ConfigMap): void {
    const { name, source, take, logger } = this.#options;
    const { text } = configMap;
    const loaded = source.offer(text, configMap.ignored);
    if (loaded.ok) {
      this.#refused = null;
      take(loaded.value);
      this.#reportApplied(configMap);
      return;
    }
    // A relist delivers the same text again.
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

  /** An error in the ConfigMap itself is the same on all hosts, so only the allocator reports it. */
  #reportRefused(configMap: ConfigMap, problems: readonly string[], isOfText: boolean): void {
    const { hostName, cluster } = this.#options;
    const shown = problems.slice(0, PROBLEMS_IN_EVENT);
    const rest = problems.length - shown.length;
    const text = [...shown, ...(rest > 0 ? [`and ${rest} more`] : [])].join('; ');
    const where = isOfText ? 'refused by all hosts' : `refused by ${hostName}`;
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
    this.#review();
    // The writer skips the write if the content is unchanged.
    if (text !== undefined || this.#guard.state.vip !== undefined) this.#file.changed();
    if (text === this.#taken) return;
    this.#taken = text;
    if (text === undefined) return;
    logger.info({ name, revision: source.revision }, 'config-map.taken');
  }
}

/** The reference to the ConfigMap in an Event. */
function subjectOf({ namespace, name, uid }: ConfigMap): Pick<ConfigMap, 'namespace' | 'name' | 'uid'> {
  return { namespace, name, uid };
}
