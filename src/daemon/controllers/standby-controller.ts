import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Election } from '../../election/election.ts';
import type { Target } from '../../iface/probing/reachability.ts';
import type { HostProbes } from '../../layer2-coordinator/io/coordinator-driver.ts';
import { prefixContains } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { TIER } from '../../placement/conditions.ts';
import type { OwnFacts } from '../../placement/facts/facts.ts';
import { type ExitWaits, familyScope, waitFacts } from '../../placement/facts/routes.ts';
import { hasPreferences } from '../../placement/node-choice.ts';
import type { HostState } from '../../placement/types.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { type PlannedVip, routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';
import { AbsentHosts } from '../state/absent-hosts.ts';
import type { BgpController } from './bgp-controller.ts';
import type { Controller } from './controller.ts';

/** Routers keep a failed host's routes for a while. A standby advertises after this fraction of that time, so that there is no gap. */
const STANDBY_WAIT_FRACTION = 0.8;
const NO_WAITS: ExitWaits = { restart: 0, crash: 0, silence: 0 };
const ALL_ROUTES = [familyScope('v4'), familyScope('v6')];
/** After startup, lbd gossips that it is still starting until its BGP sessions are up, but for at most this long. */
const MAX_STARTING_MS = 12_000;
const PROBE_EVERY_MS = 250;
/** When lbd stops, it waits at most this long for a standby to take over. */
const MAX_HAND_OVER_MS = 3_000;
const HAND_OVER_POLL_MS = 20;
/** At shutdown, the time allowed for gossip to reach the standby hosts, and for their routes to reach the routers. */
const PROPAGATION_MS = 300;

export type StandbyOptions = {
  readonly election: () => Election | undefined;
  readonly bgp: Pick<BgpController, 'retention' | 'routers' | 'lastReceivedAt'>;
  /** Whether this host has `[bgp]`, or routed VIPs from an earlier run. */
  readonly mayHaveRoutedVips: () => boolean;
  readonly reachability: Pick<HostProbes, 'watch' | 'of'>;
  readonly now: () => Instant;
  /** Called when this host's routing state (`facts`, `isBooting`) has changed and must be gossiped. */
  readonly onFacts: () => void;
  readonly onChange: () => void;
};

/** Fails routed VIPs over to standby hosts. Gossips this host's routes, waits for unreachable hosts, and hands VIPs over at shutdown. */
export class StandbyController implements Controller {
  readonly #options: StandbyOptions;
  readonly #absentHosts = new AbsentHosts();
  readonly #reconcileTimer: DeadlineTimer;
  #startingUntil: Instant | undefined;
  #plan: VipPlan | undefined;
  #hasRoutedVips = false;
  #facts: OwnFacts | undefined;
  #isBooting = false;
  #isStopping = false;

  constructor(options: StandbyOptions) {
    this.#options = options;
    this.#reconcileTimer = new DeadlineTimer(options.onChange);
    this.#startingUntil = after(options.now(), MAX_STARTING_MS);
  }

  get facts(): OwnFacts {
    if (this.#facts !== undefined || !this.#options.mayHaveRoutedVips()) return this.#facts ?? {};
    return { isStarting: true, routesDown: ALL_ROUTES };
  }

  /** Whether `facts` are still those of a booting host. They do not say which VIPs it will refuse to add after the boot. */
  get isBooting(): boolean {
    return this.#isBooting;
  }

  /** Returns the other hosts' states. An unreachable host counts as serving while routers keep its routes. Call once per `VipPlan`. */
  others(members: readonly HostState[]): readonly HostState[] {
    const { election, reachability, bgp, now } = this.#options;
    const activeElection = election();
    if (activeElection === undefined) return members;
    const { peers, isWellConnected } = activeElection;
    const evidence = {
      failureOf: (name: string) => peers.failureOf(name),
      probeResultOf: (name: string) => {
        const target = this.#probeTargetOf(name);
        return target === undefined ? 'unknown' : reachability.of(target.ip).answer;
      },
      // Whether this host's own network has worked since `at`. Assume so without BGP sessions, or a standby would wait forever.
      hasReceivedSince: (at: Instant) =>
        isWellConnected || bgp.routers().length === 0 || bgp.lastReceivedAt() >= at,
      ownExitWaits: this.#standbyWaits(),
    };
    return this.#absentHosts.update(members, evidence, now());
  }

  membersChanged(): void {
    if (this.#hasRoutedVips) this.#options.onChange();
  }

  reachabilityChanged(): void {
    if (this.#absentHosts.awaitedHosts().length > 0) this.membersChanged();
  }

  apply(plan: VipPlan): void {
    const { reachability, now } = this.#options;
    this.#plan = plan;
    this.#hasRoutedVips = plan.routeFacts !== undefined;
    if (!plan.routeFacts?.routesDown?.length || now() >= (this.#startingUntil ?? NEVER))
      this.#startingUntil = undefined;
    const awaited = this.#absentHosts.awaitedHosts();
    const probed = awaited.length > 0 && isStandby(plan) ? awaited : [];
    reachability.watch(
      'routed VIPs',
      probed.flatMap((name) => this.#probeTargetOf(name) ?? []),
    );
    const deadline = this.#hasRoutedVips ? this.#absentHosts.deadline() : NEVER;
    this.#reconcileTimer.set(earliest(deadline, this.#startingUntil ?? NEVER));
    this.#updateFacts();
  }

  /**
   * Call this before a shutdown that closes the BGP sessions. Gossips that this host's routes are going away, so that standbys
   * advertise at once. If only this host serves some VIP, it also calls `drain` and waits for the standbys to advertise.
   */
  async beforeStop(drain: (() => void) | undefined): Promise<void> {
    const { now } = this.#options;
    this.#isStopping = true;
    this.#updateFacts();
    const routed = () => (this.#plan === undefined ? [] : routedVipsOf(this.#plan));
    const hasOtherHosts = this.#plan?.hosts.snapshot.others?.some(({ isUsable }) => isUsable) === true;
    if (
      !hasOtherHosts ||
      !routed().some(({ placement, others }) => placement === 'here' && others !== 'serve')
    )
      return;
    if (drain !== undefined) {
      drain();
      const isDone = () => this.#plan?.isDrained === true && !routed().some(({ isLeaving }) => isLeaving);
      const until = after(now(), MAX_HAND_OVER_MS);
      while (!isDone() && now() < until) await sleep(HAND_OVER_POLL_MS);
    }
    await sleep(PROPAGATION_MS);
  }

  close(): void {
    this.#reconcileTimer.close();
  }

  #updateFacts(): void {
    const { bgp, onFacts } = this.#options;
    const { routeFacts, areServicesListed } = this.#plan ?? {};
    // Until the Services are listed, gossip that all routes are down. Routed VIPs may exist that this host does not know yet.
    const withoutRoutes = areServicesListed ? {} : { routesDown: ALL_ROUTES };
    const [before, wasBooting] = [this.facts, this.#isBooting];
    this.#isBooting = this.#plan?.hosts.snapshot.self.isBooting === true;
    this.#facts =
      routeFacts === undefined
        ? withoutRoutes
        : {
            ...routeFacts,
            ...(this.#isStopping && { routesDown: ALL_ROUTES }),
            ...waitFacts(this.#standbyWaits()),
            hasBgpPeers: bgp.routers().length > 0,
            isStarting: this.#startingUntil !== undefined && !this.#isStopping,
          };
    if (!isDeepStrictEqual(before, this.#facts) || wasBooting !== this.#isBooting) onFacts();
  }

  #standbyWaits(): ExitWaits {
    if (this.#isStopping) return NO_WAITS;
    const { restart, crash, silence } = this.#options.bgp.retention();
    return {
      restart: restart * STANDBY_WAIT_FRACTION,
      crash: crash * STANDBY_WAIT_FRACTION,
      silence: silence * STANDBY_WAIT_FRACTION,
    };
  }

  /** The ARP or NDP probe target for a member. Includes the BGP routers, which test our own link even in a two-host cluster. */
  #probeTargetOf(name: string): Target | undefined {
    const { election, bgp } = this.#options;
    const meta = election()?.peers.get(name)?.meta;
    if (meta === undefined) return undefined;
    const { ip } = meta.endpoint;
    const { mac, subnet } = meta.segments.find((segment) => segment.ip === ip) ?? {};
    const witnesses = bgp.routers().filter((router) => subnet && prefixContains(subnet, router));
    return {
      ip,
      mac,
      everyMs: PROBE_EVERY_MS,
      isUrgent: true,
      witnesses: witnesses.map((router) => ({ ip: router })),
    };
  }
}

/** Whether this host is a standby for some routed VIP. Only standbys probe an unreachable host: there may be a thousand hosts. */
function isStandby(plan: VipPlan): boolean {
  const routed = routedVipsOf(plan);
  const prefersNodes = ({ ip }: PlannedVip) => hasPreferences(plan.wanted.addresses.get(ip)?.choice);
  return (
    routed.length > 0 &&
    (plan.hosts.tierHere !== TIER.normal || plan.hosts.hasDoubtsHere || routed.some(prefersNodes))
  );
}
