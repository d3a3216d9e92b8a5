import { isDeepStrictEqual } from 'node:util';
import { configMapTitle } from '../../../config/config-map.ts';
import { type LoadedFiles, revisionOf } from '../../../config/io/load.ts';
import { formatProblem } from '../../../config/problem.ts';
import type { ClusterIdentity } from '../../../kube/cluster-identity.ts';
import type { AnyEventNote } from '../../../kube/events.ts';
import { configMapWriter } from '../../../kube/io/config-map-file.ts';
import type { ConfigMapState } from '../../../kube/io/config-map-watch.ts';
import type { ConfigMap } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { listNames } from '../../../lib/text/list-names.ts';
import type { StateFileWriter } from '../../../sys/files/state-file-writer.ts';
import type { Controller } from '../../controllers/controller.ts';
import { helmRemedyOf } from '../../messages/helm-remedy.ts';
import { problem, problemList } from '../../messages/problems/problem.ts';
import { publicConfigText } from '../../status/cluster/public-text.ts';
import type { ConfigMapStatus, Problem } from '../../types.ts';
import type { Refusal } from './config-source.ts';
import { LockoutGuard, type LockoutGuardOptions, ROLLBACK_AFTER_S } from './lockout-guard.ts';

/** The most configuration errors quoted in one Kubernetes Event, whose note has a size limit. */
const MAX_EVENT_PROBLEMS = 3;
/** Matches a pool's `ipam` key. It names an `[[ipam]]` table in each host's own files, so an error in it may affect only this host. */
const POOL_IPAM_KEY = /^pool\[\d+\]\.ipam$/;
/** Matches the names of hosts and peers. A misreading in them depends on this host's name or files. */
const HOST_DEPENDENT_KEY = /\.(?:hosts|peers|node_interfaces)\b/;

export type ConfigMapControllerOptions = Omit<LockoutGuardOptions, 'cluster'> & {
  /** The ConfigMap, as `namespace/name`. */
  readonly name: string;
  readonly cluster: () => ReturnType<LockoutGuardOptions['cluster']> & {
    readonly reachable: boolean;
    configMap(): ConfigMapState | undefined;
    identity(): ClusterIdentity;
    isAllocator(): boolean;
    event(note: AnyEventNote): void;
  };
  readonly stateDirectory: string;
  readonly hostName: string;
  /** Applies a new configuration to the running daemon. */
  readonly applyConfig: (loaded: LoadedFiles) => void;
  /** Calls `callback` every second, until the returned function is called. */
  readonly everySecond: (callback: () => void) => () => void;
  readonly logger: Logger;
};

/**
 * Watches the ConfigMap that configures all hosts. Applies or rejects each revision, saves the last good one, and reports the result.
 * A missing or unreadable ConfigMap changes nothing. `LockoutGuard` rolls back a revision that cuts off the API server.
 */
export class ConfigMapController implements Controller {
  readonly #options: ConfigMapControllerOptions;
  readonly #stateFile: StateFileWriter;
  readonly #lockoutGuard: LockoutGuard;
  #stopTicks: (() => void) | undefined;
  /** The Kubernetes Event that reports a rolled-back ConfigMap, held until the API server is reachable. */
  #rollbackEvent: AnyEventNote | undefined;
  /** Whether to check the ConfigMap again on the next tick. Set on a reload: new files may make a rolled-back revision safe. */
  #isCheckDue = false;
  #isClosed = false;
  #lastLoggedText: string | undefined;
  /** The ConfigMap text whose rejection was last reported. Null if none. */
  #rejectedText: Refusal['text'] | null = null;
  /** Remembered, because a rollback is reported while the ConfigMap cannot be read. */
  #helmRemedy: string | undefined;
  /** The unsent Kubernetes Event about a rejected ConfigMap. This host writes it if it later acquires the allocator Lease. */
  #pendingRejectionEvent: AnyEventNote | undefined;

  constructor(options: ConfigMapControllerOptions) {
    this.#options = options;
    const { name, source, stateDirectory, cluster, logger } = options;
    this.#lockoutGuard = new LockoutGuard(options);
    const stateToSave = () => ({ name, text: source.loaded.configMap?.text, ...this.#lockoutGuard.state });
    this.#stateFile = configMapWriter(stateDirectory, stateToSave, () => cluster().identity(), logger);
  }

  /** After a restart, resumes checking whether the ConfigMap revision must be rolled back. Does not wait for the API server. */
  start(): void {
    this.#updateGuard();
  }

  /** Applies or rejects the ConfigMap's current text. Call it when the watched ConfigMap may have changed. */
  check(): void {
    const { source, cluster, logger } = this.#options;
    logger.problemsChanged();
    const watched = cluster().configMap();
    if (watched?.kind === 'missing') source.endStart();
    if (watched?.kind !== 'there') return;
    this.#helmRemedy = helmRemedyOf(watched.configMap);
    const { text, ignored = [] } = watched.configMap;
    const inUse = source.loaded.configMap;
    const isCurrent =
      text !== undefined && text === inUse?.text && isDeepStrictEqual(ignored, inUse.ignored ?? []);
    const isSkipped = this.#lockoutGuard.shouldSkip(text);
    if (!isSkipped && (!isCurrent || source.refusal !== undefined)) this.#tryApply(watched.configMap);
    source.endStart();
    this.#saveState();
  }

  /** Called after a reload of the files. Forgets the ConfigMap's rejection if the new files have made its text valid. */
  reconfigure(): void {
    this.#isCheckDue = true;
    if (this.#options.source.refusal === undefined) {
      this.#rejectedText = null;
      this.#pendingRejectionEvent = undefined;
    }
    this.#saveState();
  }

  /** Writes pending Kubernetes Events, since the API server may be back or this host may have acquired the allocator Lease. */
  apply(): void {
    this.#reportRollback();
    const note = this.#pendingRejectionEvent;
    if (note === undefined || !this.#options.cluster().isAllocator()) return;
    this.#pendingRejectionEvent = undefined;
    this.#options.cluster().event(note);
  }

  status(): ConfigMapStatus {
    const { name, source } = this.#options;
    const { revision, refusal } = source;
    const { skipped } = this.#lockoutGuard.state;
    return {
      name,
      ...(revision === undefined ? {} : { revision }),
      ...(refusal?.text === undefined ? {} : { refused: revisionOf({ text: refusal.text }) }),
      ...(skipped === undefined ? {} : { rolledBack: skipped }),
    };
  }

  /** Whether the latest revision is not in use, because it is invalid or was rolled back. */
  get isRefused(): boolean {
    return this.#options.source.refusal !== undefined || this.#lockoutGuard.state.skipped !== undefined;
  }

  configProblems(): readonly Problem[] {
    return [...this.#lockoutProblems(), ...this.#loadProblems()];
  }

  close(): Promise<void> {
    this.#isClosed = true;
    this.#stopTicks?.();
    return this.#stateFile.close();
  }

  /** The arguments that the problems of the ConfigMap have in common. */
  get #problemArguments() {
    const [namespace = '', name = ''] = this.#options.name.split('/');
    const { revision } = this.#options.source;
    const source = revision === undefined ? 'the files of this host' : `revision ${revision}`;
    return { namespace, name, source };
  }

  #withRemedy(found: Problem): Problem {
    return this.#helmRemedy === undefined ? found : { ...found, remedy: this.#helmRemedy };
  }

  #lockoutProblems(): readonly Problem[] {
    const { state, unconfirmedRisk: risk } = this.#lockoutGuard;
    const revision = state.skipped ?? this.#options.source.revision ?? '';
    const args = { ...this.#problemArguments, revision, time: `${ROLLBACK_AFTER_S} s` };
    if (state.skipped !== undefined)
      return [this.#withRemedy(problem('config-map-rolled-back', { ...args, address: state.vip ?? '' }))];
    if (risk === undefined) return [];
    const variant = risk.table === undefined ? 'removes' : 'changes';
    return [this.#withRemedy(problem('config-map-unconfirmed', { ...args, variant, address: risk.vip }))];
  }

  #loadProblems(): readonly Problem[] {
    const { source, cluster } = this.#options;
    const watched = cluster().configMap();
    const args = this.#problemArguments;
    if (watched?.kind === 'missing') return [problem('config-map-missing', args)];
    // Report a read error only if the API server is reachable, because an unreachable one is reported separately.
    if (watched?.kind === 'unread' && watched.why !== undefined && cluster().reachable) {
      const user = /User "([^"]+)"/.exec(watched.why)?.[1] ?? '';
      return [problem('config-map-unread', { ...args, user, reason: watched.why })];
    }
    const errors = (source.refusal?.problems ?? []).filter(({ severity }) => severity === 'error');
    return problemList(errors, (error) =>
      this.#withRemedy(
        problem('config-map-refused', {
          ...args,
          attempt: this.status().refused,
          reason: formatProblem(error),
          publicReason: publicConfigText(error),
        }),
      ),
    );
  }

  #tick(): void {
    const outcome = this.#lockoutGuard.tick();
    if (outcome === 'rolled-back') this.#onRollback();
    else if (outcome === 'changed' || this.#isCheckDue) {
      this.#isCheckDue = false;
      this.check();
    }
    if (outcome !== 'nothing') this.#saveState();
    this.#reportRollback();
  }

  #onRollback(): void {
    const { source, cluster, applyConfig, hostName } = this.#options;
    const watched = cluster().configMap();
    if (watched?.kind === 'there')
      this.#rollbackEvent = {
        configMap: subjectOf(watched.configMap),
        type: 'Warning',
        reason: 'ConfigurationRolledBack',
        action: 'Configure',
        note: `${hostName}: ${this.#lockoutProblems()[0]?.text}`,
      };
    applyConfig(source.loaded);
  }

  #reportRollback(): void {
    const cluster = this.#options.cluster();
    if (this.#rollbackEvent === undefined || !cluster.reachable) return;
    cluster.event(this.#rollbackEvent);
    this.#rollbackEvent = undefined;
  }

  #updateGuard(): void {
    this.#lockoutGuard.review();
    const isGuarding = this.#lockoutGuard.state.vip !== undefined && !this.#isClosed;
    if (isGuarding) this.#stopTicks ??= this.#options.everySecond(() => this.#tick());
    else {
      this.#stopTicks?.();
      this.#stopTicks = undefined;
    }
  }

  #tryApply(configMap: ConfigMap): void {
    const { name, source, applyConfig } = this.#options;
    const { text } = configMap;
    const loaded = source.tryApply(text, configMap.ignored);
    if (loaded.ok) {
      this.#rejectedText = null;
      applyConfig(loaded.value);
      this.#reportApplied(configMap);
      return;
    }
    // Report each rejected text only once: every relist of the ConfigMap delivers it again.
    if (text === this.#rejectedText) return;
    this.#rejectedText = text;
    const errors = loaded.error.filter(({ severity }) => severity === 'error');
    const problems = errors.map(formatProblem);
    const isClusterWide = errors.every(
      ({ file, key, suspends }) =>
        file === configMapTitle(name) &&
        !POOL_IPAM_KEY.test(key) &&
        !(suspends !== undefined && HOST_DEPENDENT_KEY.test(key)),
    );
    this.#reportRefused(configMap, problems, isClusterWide);
  }

  /** Writes a Kubernetes Event for a rejected ConfigMap. If the error affects all hosts, only the allocating host writes it. */
  #reportRefused(configMap: ConfigMap, problems: readonly string[], isClusterWide: boolean): void {
    const { hostName, cluster } = this.#options;
    const text = listNames(problems, MAX_EVENT_PROBLEMS, { separator: '; ' });
    const where = isClusterWide ? 'refused by all hosts' : `refused by ${hostName}`;
    const note: AnyEventNote = {
      configMap: subjectOf(configMap),
      type: 'Warning',
      reason: 'ConfigurationRefused',
      action: 'Configure',
      note: `${where}: ${text}`,
    };
    this.#pendingRejectionEvent = undefined;
    if (!isClusterWide || cluster().isAllocator()) cluster().event(note);
    else this.#pendingRejectionEvent = note;
  }

  #reportApplied(configMap: ConfigMap): void {
    const { cluster, source } = this.#options;
    this.#pendingRejectionEvent = undefined;
    if (!cluster().isAllocator()) return;
    cluster().event({
      configMap: subjectOf(configMap),
      type: 'Normal',
      reason: 'ConfigurationTaken',
      action: 'Configure',
      note: `revision ${source.revision} is in use`,
    });
  }

  #saveState(): void {
    const { name, source, logger } = this.#options;
    const text = source.loaded.configMap?.text;
    this.#updateGuard();
    // Save the ConfigMap text and rollback state to disk. The writer skips the write if nothing has changed.
    if (text !== undefined || this.#lockoutGuard.state.vip !== undefined) this.#stateFile.changed();
    if (text === this.#lastLoggedText) return;
    this.#lastLoggedText = text;
    if (text === undefined) return;
    logger.info({ name, revision: source.revision }, 'config-map.taken');
  }
}

function subjectOf({ namespace, name, uid }: ConfigMap): Pick<ConfigMap, 'namespace' | 'name' | 'uid'> {
  return { namespace, name, uid };
}
