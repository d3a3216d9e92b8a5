/**
 * Decides which TCP ports of ready pods accept no connection from this host, whatever the cause. Clients raise the suspicion, and a test
 * connection decides. A verdict is about one port of one pod, and holds only in the namespace of its Service (safety rule 14).
 *
 *   a client's SYN has waited for MIN_WAIT_MS     suspect: this host tests the port, about once per second
 *   a test fails                                  silent; the Service's other pods on that node become suspects
 *   another pod of the port accepts a test        its silent pods are avoided. That pod is the control
 *   the pod accepts a test or a client            forgotten
 *   all pods of the port are silent               none is avoided, and they are forgotten once no client waits
 *
 * A pod at its limit drops many SYNs, but accepts some, so it does not become silent. One that stalls again and again must fail more
 * tests each time. Holding it back instead would overload the others.
 */

import type { ReadyPod } from '../../kube/types.ts';
import { fairOrder } from '../../lib/fair-share.ts';
import { FlapDamper } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { PodSighting } from '../common/observer.ts';
import { type PodPort, type PortPods, podPortKey } from './port-pods.ts';
import type { SilentPorts, TestFailure } from './types.ts';

/** With a test's timeout of 0.9 s, a verdict comes before the client's second retransmission. */
export const MIN_WAIT_MS = 900;
const MIN_TEST_GAP_MS = 950;
/** How long a client's SYN keeps tests going that lead to no avoidance, and how long an answer is remembered. */
export const MEMORY_MS = 5_000;
/** A pod that has left the endpoints stays avoided for this long, because kube-proxy may still choose it. */
export const PROXY_LAG_MS = 10_000;
/** An avoidance that ends sooner is a flap. The delay is the number of failed tests that the next verdict needs. */
const FLAP_MS = 5_000;
const DAMPING = { firstDelay: 1, factor: 2, maxDelay: 8, expiryMs: 60_000 };
/** The tests that begin within a second. One namespace leaves room for others. */
export const MAX_TESTS = 512;
export const MAX_TESTS_PER_NAMESPACE = 128;

/** Pods on the host network share their IP, so the name belongs to the key. */
export function silentPodKey(namespace: string, { ip, name }: Pick<ReadyPod, 'ip' | 'name'>): string {
  return `${namespace} ${ip}${name === undefined ? '' : ` ${name}`}`;
}

/** `unknown`: this host's firewall has stopped the test, or lbd was short of CPU time. */
export type TestResult = 'accepted' | TestFailure | 'unknown';
export type PodTest = { readonly pod: PodPort; readonly finish: (result: TestResult, now: Instant) => void };

export type Observation = {
  readonly waiting: readonly PodSighting[];
  /** Needed only while `needsAnswers` is true. */
  readonly accepting: readonly PodSighting[];
  /** The ports of a VIP's Services. */
  readonly portsAt: (vip: Ip) => readonly PortPods[];
  /** Whether dead node avoidance already deals with the pod. */
  readonly isOnDeadNode: (pod: PodPort) => boolean;
};

type Suspect = {
  readonly pod: PodPort;
  /** The pod has accepted nobody since then. */
  readonly since: Instant;
  /** Tested only to learn whether tests work on this port. */
  isControl?: true;
  testedAt: Instant | undefined;
  isTesting: boolean;
  failures: number;
  lastFailure: TestFailure;
  silentAt: Instant | undefined;
  removedAt: Instant | undefined;
};

/** A port of a Service that has suspects. */
type Port = {
  readonly vip: Ip;
  readonly namespace: string;
  readonly suspects: Map<string, Suspect>;
  waitedAt: Instant;
  /** Some pod has accepted a test since another one fell silent. */
  hasAlternative: boolean;
};

export class SilentPods {
  /** By `PortPods.id`. The limit on the watched VIPs bounds these four. */
  readonly #ports = new Map<string, Port>();
  readonly #answeredAt = new Map<string, Instant>();
  readonly #passedTestAt = new Map<string, Instant>();
  readonly #dampers = new Map<string, FlapDamper>();
  #hasNewFailure = false;
  #deadline = NEVER;

  get isIdle(): boolean {
    return this.#ports.size === 0;
  }

  /** Whether the next `step()` judges a failed test, and so must know which pods have accepted clients. */
  get needsAnswers(): boolean {
    return this.#hasNewFailure;
  }

  /** When a SYN that was too young in the last `step()` will have waited long enough. */
  get deadline(): Instant {
    return this.#deadline;
  }

  get avoided(): SilentPorts {
    const avoided = new Map<string, Map<number, TestFailure>>();
    for (const { namespace, suspects, hasAlternative } of this.#ports.values())
      for (const { pod, silentAt, lastFailure } of hasAlternative ? suspects.values() : [])
        if (silentAt !== undefined)
          avoided.getOrInsert(silentPodKey(namespace, pod), new Map()).set(pod.port, lastFailure);
    return avoided;
  }

  /** Returns the tests to begin. Call it every second, at `deadline`, and after tests have finished. None may finish during the call. */
  *step(observation: Observation, now: Instant): Steps<readonly PodTest[]> {
    this.#hasNewFailure = false;
    this.#forgetOld(now);
    yield* eachInSteps(observation.accepting, (each) => this.#noteAnswer(podPortKey(each), each.at));
    this.#deadline = NEVER;
    yield* eachInSteps(observation.waiting, (sighting) => this.#suspect(sighting, observation, now));
    for (const [id, port] of this.#ports) {
      yield;
      const listed = observation.portsAt(port.vip).find((each) => each.id === id)?.pods ?? [];
      const pods = new Map([...listed].filter(([, pod]) => !observation.isOnDeadNode(pod)));
      this.#judge(port, pods, now);
      if (port.suspects.size === 0) this.#ports.delete(id);
    }
    return this.#dueTests(now);
  }

  #forgetOld(now: Instant): void {
    for (const times of [this.#answeredAt, this.#passedTestAt])
      for (const [key, at] of times) if (now > after(at, MEMORY_MS)) times.delete(key);
    for (const [key, damper] of this.#dampers) if (damper.hasExpired(now)) this.#dampers.delete(key);
  }

  #noteAnswer(key: string, at: Instant): void {
    if (!this.#hasAnswered(key, at)) this.#answeredAt.set(key, at);
  }

  #hasAnswered(key: string, since: Instant): boolean {
    const at = this.#answeredAt.get(key);
    return at !== undefined && at >= since;
  }

  #hasPassedTest(key: string, since: Instant): boolean {
    const at = this.#passedTestAt.get(key);
    return at !== undefined && at >= since;
  }

  #suspect(sighting: PodSighting, { portsAt, isOnDeadNode }: Observation, now: Instant): void {
    const [key, dueAt] = [podPortKey(sighting), after(sighting.at, MIN_WAIT_MS)];
    if (this.#hasAnswered(key, sighting.at)) return;
    const found = portsAt(sighting.vip).find(({ pods }) => pods.size > 1 && pods.has(key));
    const pod = found?.pods.get(key);
    if (found === undefined || pod === undefined || isOnDeadNode(pod)) return;
    if (now < dueAt) {
      this.#deadline = earliest(this.#deadline, dueAt);
      return;
    }
    const { id, namespace } = found;
    const fresh = { vip: sighting.vip, namespace, suspects: new Map(), waitedAt: now, hasAlternative: false };
    const port = this.#ports.getOrInsert(id, fresh);
    port.waitedAt = now;
    port.suspects.getOrInsert(key, suspectOf(pod, sighting.at));
  }

  #judge(port: Port, pods: ReadonlyMap<string, PodPort>, now: Instant): void {
    const { suspects } = port;
    const isWanted = now <= after(port.waitedAt, MEMORY_MS);
    const newlySilent: Suspect[] = [];
    for (const [key, suspect] of suspects) {
      const isAvoided = port.hasAlternative && suspect.silentAt !== undefined;
      suspect.removedAt = pods.has(key) ? undefined : (suspect.removedAt ?? now);
      const isGone =
        suspect.removedAt !== undefined && (!isAvoided || now >= after(suspect.removedAt, PROXY_LAG_MS));
      const hasAnswered = this.#hasAnswered(key, suspect.since);
      const awaitsTest =
        suspect.isControl &&
        !suspect.silentAt &&
        !port.hasAlternative &&
        !this.#hasPassedTest(key, suspect.since);
      const hasFailed = !hasAnswered && suspect.failures >= (this.#dampers.get(key)?.delay ?? 1);
      if (hasAnswered && !awaitsTest) this.#acquit(port, key, now);
      else if (isGone || !(isAvoided || isWanted)) suspects.delete(key);
      else if (suspect.silentAt === undefined && hasFailed) {
        suspect.silentAt = now;
        newlySilent.push(suspect);
      }
    }
    for (const [node, [first]] of Map.groupBy(newlySilent, ({ pod }) => pod.node))
      for (const [key, pod] of node === undefined ? [] : pods)
        if (first !== undefined && pod.node === node && !this.#hasAnswered(key, first.since))
          suspects.getOrInsert(key, suspectOf(pod, first.since));
    this.#findAlternative(port, pods);
  }

  #acquit({ suspects }: Port, key: string, now: Instant): void {
    const silentAt = suspects.get(key)?.silentAt;
    suspects.delete(key);
    if (silentAt === undefined || now >= after(silentAt, FLAP_MS)) return;
    const damper = this.#dampers.getOrInsert(key, new FlapDamper(DAMPING));
    damper.recordFlap();
    damper.stableSince = now;
  }

  /** A port on which no pod listens, or a policy that refuses this host, must not make lbd choose pods. */
  #findAlternative(port: Port, pods: ReadonlyMap<string, PodPort>): void {
    const { suspects } = port;
    const silent = [...suspects.values()].filter(({ silentAt }) => silentAt !== undefined);
    const isLeft = (key: string) => suspects.get(key)?.silentAt === undefined;
    if (silent.length === 0 || !pods.keys().some(isLeft)) port.hasAlternative = false;
    if (silent.length === 0 || port.hasAlternative) return;
    const since = silent.reduce((first, each) => earliest(first, each.since), NEVER);
    const others = [...pods].filter(([key]) => !suspects.has(key));
    port.hasAlternative = others.some(([key]) => this.#hasPassedTest(key, since));
    if (port.hasAlternative) return;
    // As many controls as there are silent pods, so the search doubles while it fails. Pods on a suspect's node do not count.
    const nodes = new Set(silent.map(({ pod }) => pod.node));
    const controls = suspects.values().filter(({ pod, silentAt }) => !silentAt && !nodes.has(pod.node));
    const missing = Math.max(0, nodes.size - [...controls].length);
    const rank = ([key]: readonly [string, PodPort]) => Number(!this.#hasAnswered(key, since));
    for (const [key, pod] of others.sort((left, right) => rank(left) - rank(right)).slice(0, missing))
      suspects.set(key, { ...suspectOf(pod, since), isControl: true });
  }

  /** New suspects come first, then those whose last test is the oldest. */
  #dueTests(now: Instant): readonly PodTest[] {
    const all = [...this.#ports.values()].flatMap(({ namespace, suspects }) =>
      Array.from(suspects.values(), (suspect) => ({ namespace, suspect })),
    );
    const isRecent = ({ isTesting, testedAt }: Suspect) =>
      isTesting || (testedAt !== undefined && now < after(testedAt, MIN_TEST_GAP_MS));
    let room = MAX_TESTS;
    const due = [...Map.groupBy(all, ({ namespace }) => namespace).values()].flatMap((own) => {
      const rest = own.filter(({ suspect }) => !isRecent(suspect));
      const recent = own.length - rest.length;
      room -= recent;
      return rest
        .filter(({ suspect }) => suspect.removedAt === undefined)
        .sort((left, right) => (left.suspect.testedAt ?? 0) - (right.suspect.testedAt ?? 0))
        .slice(0, Math.max(0, MAX_TESTS_PER_NAMESPACE - recent));
    });
    const chosen = fairOrder(due, ({ namespace }) => namespace).slice(0, Math.max(0, room));
    return chosen.map(({ suspect }) => this.#beginTest(suspect, now));
  }

  #beginTest(suspect: Suspect, now: Instant): PodTest {
    [suspect.isTesting, suspect.testedAt] = [true, now];
    return {
      pod: suspect.pod,
      finish: (result, finishedAt) => {
        suspect.isTesting = false;
        if (result === 'accepted') {
          this.#noteAnswer(podPortKey(suspect.pod), finishedAt);
          this.#passedTestAt.set(podPortKey(suspect.pod), finishedAt);
        }
        if (result === 'accepted' || result === 'unknown') return;
        suspect.lastFailure = result;
        suspect.failures += 1;
        this.#hasNewFailure = true;
      },
    };
  }
}

function suspectOf(pod: PodPort, since: Instant): Suspect {
  return {
    pod,
    since,
    testedAt: undefined,
    isTesting: false,
    failures: 0,
    lastFailure: 'lost',
    silentAt: undefined,
    removedAt: undefined,
  };
}
