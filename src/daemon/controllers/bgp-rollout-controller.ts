import { isDeepStrictEqual } from 'node:util';
import { readPassword } from '../../bgp/io/password.ts';
import { lacksGracefulRestart } from '../../bgp/io/speaker.ts';
import { nameOf } from '../../bgp/peers.ts';
import { changedKeys } from '../../bgp/rollout/peer-changes.ts';
import {
  initialRollout,
  type Rollout,
  type RolloutInputs,
  type RolloutMember,
  rolloutFacts,
  stepRollout,
  waitingHosts,
} from '../../bgp/rollout/rollout.ts';
import { readRollout, rolloutDocument } from '../../bgp/rollout/saved-rollout.ts';
import type { BgpConfig } from '../../config/types.ts';
import { summarizeNames } from '../../lib/text/list-names.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { OwnFacts } from '../../placement/facts/facts.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { recordText, StateRecord } from '../../sys/files/state-record.ts';
import { problem } from '../messages/problems/problem.ts';
import { routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';
import type { Problem } from '../types.ts';
import type { BgpController } from './bgp-controller.ts';
import type { Context } from './context.ts';
import type { Controller } from './controller.ts';

/** How often to decide while some host has a change pending. */
const POLL_MS = 250;
const MAX_FILE_BYTES = 4 * 1024 * 1024;

type Options = Pick<
  Context,
  'config' | 'currentConfig' | 'election' | 'peers' | 'logger' | 'now' | 'onOwnMetaChange'
> & {
  readonly bgp: Pick<BgpController, 'hostView' | 'sessions' | 'reconfigure'>;
  /** Called before some host restarts a session whose router will move its connections to the other hosts. */
  readonly onSessionReplaced: () => void;
  /** The ConfigMap revision in use. */
  readonly revision: () => string | undefined;
};

/** Runs `bgp/rollout/rollout.ts`, which chooses the peers that `BgpController` uses. It must get each configuration before that does. */
export class BgpRolloutController implements Controller {
  readonly #options: Options;
  readonly #file: StateRecord<Rollout | undefined>;
  readonly #timer = new DeadlineTimer(() => this.#update());
  readonly #startedAt: Instant;
  #state: Rollout;
  #facts: OwnFacts = {};
  #plan: VipPlan | undefined;
  #isRunning = false;

  constructor(options: Options) {
    const { config, logger, now, revision } = options;
    this.#options = options;
    this.#startedAt = now();
    this.#state = initialRollout(revision(), config.bgp?.peers ?? []);
    this.#file = new StateRecord({
      directory: config.state.directory,
      name: 'bgp-rollout',
      maxBytes: MAX_FILE_BYTES,
      read: (document) => readRollout(document, now()),
      text: () => recordText(rolloutDocument(this.#state)),
      isWrittenAtOnce: true,
      logger,
    });
  }

  /** Call this before the speaker starts, so that it resumes the sessions that wait. */
  start(): void {
    this.#isRunning = true;
    const saved = this.#file.load();
    if (saved === undefined) return;
    this.#state = saved;
    this.#step();
  }

  get facts(): OwnFacts {
    return this.#facts;
  }

  /** Whether this host has a changed peer that is not known to work yet. */
  get isUnproven(): boolean {
    return this.#state.waits.length + this.#state.trials.length > 0;
  }

  inUse(wanted: BgpConfig): BgpConfig {
    return this.#state.waits.length === 0 && this.#isRunning
      ? wanted
      : { ...wanted, peers: [...this.#state.peers] };
  }

  reconfigure(): void {
    this.#step();
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
  }

  membersChanged(): void {
    const { now, revision } = this.#options;
    const isConcerned = this.#isRunning && this.#state.peers.length > 0 && revision() !== undefined;
    if (isConcerned && this.#timer.at === NEVER) this.#timer.set(after(now(), POLL_MS));
  }

  problems(): readonly Problem[] {
    const { waits, trials } = this.#state;
    const waiting = waits.map((wait) => {
      const args = { peer: wait.from.map(nameOf).join(', '), keys: changedKeys(wait).join(', ') };
      return wait.first === undefined
        ? problem('bgp-change-waiting', { ...args, variant: 'choosing' })
        : problem('bgp-change-waiting', { ...args, variant: 'trial', first: wait.first.name });
    });
    const trying = trials.flatMap(({ peer }) => {
      const names = new Set(waitingHosts(peer, this.#others()).map(({ name }) => name));
      return names.size === 0
        ? []
        : problem('bgp-change-trial', { peer: nameOf(peer), hosts: summarizeNames(names) });
    });
    return [...waiting, ...trying];
  }

  /** Stops deciding. A shutdown closes the sessions, which must not end a wait. */
  quiesce(): void {
    this.#isRunning = false;
    this.#timer.close();
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  #update(): void {
    const { bgp, currentConfig } = this.#options;
    const { peers } = this.#state;
    if (this.#isPending() || this.#facts.bgpProofs?.length) this.#step();
    else this.#timer.set(NEVER);
    if (!isDeepStrictEqual(peers, this.#state.peers)) bgp.reconfigure(currentConfig());
  }

  #step(): void {
    if (!this.#isRunning) return;
    const inputs = this.#inputs();
    const [before, factsBefore] = [this.#state, this.#facts];
    this.#state = stepRollout(before, inputs);
    this.#facts = rolloutFacts(this.#state, inputs);
    this.#timer.set(this.#isPending() ? after(inputs.now, POLL_MS) : NEVER);
    if (!isDeepStrictEqual(rolloutDocument(before), rolloutDocument(this.#state))) this.#file.changed();
    if (isDeepStrictEqual(factsBefore, this.#facts)) return;
    // A new wait means that the first host restarts its session next, and a new proof that the others do.
    if (this.#isPending() && this.#options.bgp.sessions().some(lacksGracefulRestart))
      this.#options.onSessionReplaced();
    this.#options.onOwnMetaChange();
  }

  #isPending(): boolean {
    return this.isUnproven || this.#others().some(({ facts }) => facts.bgpWaits);
  }

  #inputs(): RolloutInputs {
    const { bgp, currentConfig, election, peers, now, revision } = this.#options;
    const wanted = currentConfig().bgp ?? { peers: [], rules: [] };
    return {
      now: now(),
      startedAt: this.#startedAt,
      revision: revision(),
      wanted,
      host: bgp.hostView(),
      sessions: bgp.sessions().map(({ peer, state, establishedCount }) => ({
        peer,
        upSince: state.status === 'established' ? state.since : undefined,
        isUntested: establishedCount === 0 && state.lastEnd?.cause?.setting === undefined,
      })),
      others: this.#others(),
      knowsOthers: peers().areKnown,
      isOnlyRoute:
        this.#plan === undefined ||
        routedVipsOf(this.#plan).some(
          ({ placement, others }) => placement === 'here' && others !== 'serve',
        ) ||
        (wanted.rules.some(({ local }) => local) && (election()?.grants().size ?? 0) > 0),
      isReadable,
    };
  }

  /** Includes suspects, so that a first host keeps its turn while it restarts. */
  #others(): readonly RolloutMember[] {
    const { others } = this.#options.peers();
    return others.flatMap(({ name, meta, facts, isConfirmedDown }) =>
      isConfirmedDown ? [] : { name, revision: meta.configMap, facts },
    );
  }
}

function isReadable(passwordFile: string): boolean {
  try {
    readPassword(passwordFile);
    return true;
  } catch {
    return false;
  }
}
