/**
 * Reads the observer, and begins the checks that failing clients or an outage of cilium-agent call for. Nothing else does, so an idle,
 * healthy host sends no probe.
 */

import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import { familyOf } from '../../../lib/ip.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { eachInSteps } from '../../../lib/steps.ts';
import { after, instant } from '../../../lib/time.ts';
import { KernelQueue } from '../../../nft/io/kernel-queue.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import { type Observer, type VipPort, vipPortKey } from '../../common/observer.ts';
import { PROBES_PER_COMPARISON } from '../checks.ts';
import type { FailingPortSighting, PortRecords } from '../port-records.ts';
import type { Targets } from '../targets.ts';
import type { ProbedVip, ServicePortAt } from '../types.ts';
import { clientNics, type WatchedPort, watchedPorts } from '../watched-ports.ts';
import type { Checker } from './checker.ts';
import type { HostProbes } from './host-probes.ts';

/** The answered ports are read this often, and less often if there are so many that reading them would cost much. */
const READ_ANSWERS_MS = 1_500;
const READ_MS_PER_PORT = 2;
/** The most ports that get their one probe after each read. */
const MAX_FIRST_PROBES = 32;

export type ClientWatchOptions = Pick<
  FeatureHost,
  'services' | 'host' | 'peers' | 'currentConfig' | 'logger' | 'now'
> & {
  readonly observer: Pick<Observer, 'watchPorts' | 'unansweredPorts' | 'answeredPorts' | 'forwardedPorts'>;
  readonly ciliumAgent: Pick<FeatureHost['ciliumAgent'], 'isAgentDown'>;
  readonly records: PortRecords;
  readonly targets: Targets;
  readonly probes: Pick<HostProbes, 'throughOwn'>;
  readonly checker: Pick<Checker, 'hurry' | 'check' | 'sample' | 'canJudge'>;
  /** Whether a move of the VIP would keep all connections and flows of its Services. */
  readonly movesAtNoCost: (vip: ProbedVip, users: readonly Service[]) => boolean;
};

export class ClientWatch {
  readonly #options: ClientWatchOptions;
  readonly #queue: KernelQueue;
  readonly #timer = new DeadlineTimer(() => this.#queue.schedule());
  #stopPolling: () => void = () => {};
  #watched: ReadonlyMap<string, WatchedPort> = new Map();
  /** What `#watched` was computed from. */
  #inputs: readonly unknown[] = [];
  #readAnswersAt = instant(0);
  #wasAgentDown = false;

  constructor(options: ClientWatchOptions) {
    this.#options = options;
    this.#queue = new KernelQueue(
      () => this.#read(),
      (reason) => options.logger.warn({ reason }, 'observer.unread'),
    );
  }

  start(): void {
    this.#queue.open();
    this.#stopPolling = pollEvery(1, () => this.#poll());
  }

  async #poll(): Promise<void> {
    const { targets, services, host, peers, currentConfig, observer, records } = this.#options;
    if (this.#watched.size > 0) this.#queue.scheduleNow();
    const vips = (peers().others.length > 0 && targets.takesPart && targets.plan?.addresses) || [];
    const inputs = vips.length === 0 ? [] : [vips, valuesOf(services()), host().signature, currentConfig()];
    if (isSameList(inputs, this.#inputs)) return;
    this.#inputs = inputs;
    this.#watched = await runInSlices(watchedPorts(vips, services()));
    records.retain(this.#watched);
    observer.watchPorts(this.#watched, clientNics(host(), currentConfig()));
  }

  close(): Promise<void> {
    this.#stopPolling();
    this.#timer.close();
    return this.#queue.close();
  }

  async #read(): Promise<void> {
    const { observer, records, now } = this.#options;
    const unanswered = await observer.unansweredPorts();
    if (now() >= this.#readAnswersAt) await this.#readAnswers();
    const failing = records.readUnanswered(unanswered, now());
    this.#timer.set(records.deadline);
    if (failing.some(({ protocol }) => protocol !== IPPROTO_TCP))
      records.readForwarded(await observer.forwardedPorts(), now());
    if (failing.length > 0) await runInSlices(eachInSteps(failing, (port) => this.#onFailingClients(port)));
    await this.#checkAfterAgentLoss();
  }

  /** Unlike kube-proxy, the agent does not say what it last wrote. So each port is checked once in an outage. */
  async #checkAfterAgentLoss(): Promise<void> {
    const { ciliumAgent, checker } = this.#options;
    const isNews = ciliumAgent.isAgentDown && !this.#wasAgentDown;
    this.#wasAgentDown = ciliumAgent.isAgentDown;
    if (!isNews) return;
    const ports = this.#servedHere([...this.#watched.values()]).filter(
      ({ protocol }) => protocol === IPPROTO_TCP,
    );
    await runInSlices(eachInSteps(ports, (port) => checker.canJudge(port) && checker.check(port)));
  }

  async #readAnswers(): Promise<void> {
    const { observer, records, checker, now } = this.#options;
    const answered = await observer.answeredPorts();
    this.#readAnswersAt = after(now(), Math.max(READ_ANSWERS_MS, READ_MS_PER_PORT * answered.length));
    const { untested, silent } = records.readAnswered(answered, now());
    for (const port of this.#servedHere(silent)) if (checker.canJudge(port)) checker.check(port);
    const due = fairOrder(this.#servedHere(untested), ({ service }) => namespaceOf(service));
    for (const port of due.slice(0, MAX_FIRST_PROBES)) void this.#probeOnce(port);
  }

  #servedHere(ports: readonly VipPort[]): readonly WatchedPort[] {
    const watched = ports.flatMap((port) => this.#watched.get(vipPortKey(port)) ?? []);
    return watched.filter(({ ip }) => this.#options.targets.vipAt(ip)?.isServedHere);
  }

  #onFailingClients(failing: FailingPortSighting): void {
    const { targets, services, records, checker, movesAtNoCost, now } = this.#options;
    const [[port], vip] = [this.#servedHere([failing]), targets.vipAt(failing.ip)];
    if (port === undefined || vip === undefined) return;
    const isTcp = port.protocol === IPPROTO_TCP;
    if (isTcp && records.probesAt(port) !== 'refused' && targets.targetOf(port).ok) {
      const users = vip.services.flatMap((key) => services().get(key as ServiceKey) ?? []);
      checker.hurry(portAt(port), { since: failing.since, mayLeaveEarly: movesAtNoCost(vip, users) });
    }
    if ((isTcp && checker.canJudge(port)) || !targets.hasPods(port) || !records.takeDetour(failing, now()))
      return;
    const family = familyOf(port.ip);
    const recent = records.recentPorts(family).flatMap((each) => this.#watched.get(vipPortKey(each)) ?? []);
    checker.sample(family, recent.map(portAt), records.hasStoppedAnswering(failing));
  }

  /** A probe is evidence only where probes work. So each port gets one while it is known to answer clients. */
  async #probeOnce(port: WatchedPort): Promise<void> {
    const { targets, probes, records, now } = this.#options;
    records.noteFirstProbe(port, now());
    const target = targets.targetOf(port);
    if (!target.ok) return;
    let result = await probes.throughOwn(target.value, 1);
    if (result === 'lost' || result === 'passed-on')
      result = await probes.throughOwn(target.value, PROBES_PER_COMPARISON);
    if (result === 'answered') records.setProbes(port, 'work', now());
    if (result === 'lost') records.noteLostProbe(port, now());
  }
}

function portAt({ service, ip, port }: WatchedPort): ServicePortAt {
  return { service, ip, port };
}
