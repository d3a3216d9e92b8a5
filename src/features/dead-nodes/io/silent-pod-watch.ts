import { isDeepStrictEqual } from 'node:util';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import type { NodeName } from '../../../kube/types.ts';
import { slicesByService } from '../../../kube/watch/slices-by-service.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import { ListIndex } from '../../../lib/reuse/list-index.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { KernelQueue } from '../../../nft/io/kernel-queue.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import type { ConnectResult } from '../../../sys/sockets/path-probe.ts';
import { ownLoopTurn, runInSlices } from '../../../sys/time-slices.ts';
import type { Observer } from '../../common/observer.ts';
import { type PodPort, type PodView, type PortPods, portPodsOf, vipsToWatch } from '../port-pods.ts';
import { NO_SILENT_PORTS } from '../redirects.ts';
import { type PodTest, SilentPods, type TestResult } from '../silent-pods.ts';
import type { ClusterView, SilentPorts } from '../types.ts';

const RESULTS: Readonly<Record<ConnectResult, TestResult>> = {
  accepted: 'accepted',
  refused: 'refused',
  failed: 'lost',
  blocked: 'unknown',
  inconclusive: 'unknown',
};

/** Opening this many sockets takes a few milliseconds. */
const TESTS_PER_TURN = 32;

type Vip = ClusterView['addresses'][number];

export type SilentPodWatchOptions = Pick<
  FeatureHost,
  'currentConfig' | 'services' | 'endpointSlices' | 'logger' | 'now'
> & {
  readonly observer: Observer;
  readonly connect: (ip: Ip, port: number) => Promise<ConnectResult>;
  /** The VIPs whose pods lbd could avoid. The same array while they do not change. */
  readonly vips: () => readonly Vip[];
  readonly isOnDeadNode: (pod: PodPort) => boolean;
  /** Called when `ports` has changed. */
  readonly onChange: () => void;
};

/** Runs `SilentPods`: tells the observer what to watch, reads it every second, and makes the test connections. */
export class SilentPodWatch {
  ports: SilentPorts = NO_SILENT_PORTS;
  readonly #options: SilentPodWatchOptions;
  readonly #pods = new SilentPods();
  readonly #vips = new ListIndex(({ ip }: Vip) => ip);
  readonly #finished: (readonly [PodTest, TestResult])[] = [];
  readonly #queue: KernelQueue;
  readonly #timer = new DeadlineTimer(() => this.#queue.schedule());
  #watchedVips: ReadonlySet<Ip> = new Set();
  /** What `#watchedVips` was computed from. */
  #inputs: readonly unknown[] = [];
  #stopPolling: () => void = () => {};

  constructor(options: SilentPodWatchOptions) {
    this.#options = options;
    this.#queue = new KernelQueue(
      () => this.#step(),
      (reason) => options.logger.warn({ reason }, 'observer.unread'),
    );
  }

  start(): void {
    this.#queue.open();
    this.#stopPolling = pollEvery(1, () => this.#poll());
  }

  close(): Promise<void> {
    this.#stopPolling();
    this.#timer.close();
    return this.#queue.close();
  }

  async #poll(): Promise<void> {
    const { vips, services, endpointSlices, observer } = this.#options;
    if (this.#watchedVips.size > 0 || !this.#pods.isIdle) this.#queue.scheduleNow();
    const addresses = vips();
    const inputs =
      addresses.length === 0 ? [] : [addresses, valuesOf(services()), valuesOf(endpointSlices())];
    if (isSameList(inputs, this.#inputs)) return;
    this.#inputs = inputs;
    const watched = await runInSlices(vipsToWatch(addresses, this.#view()));
    if (isDeepStrictEqual(watched, this.#watchedVips)) return;
    this.#watchedVips = watched;
    observer.watchPods(watched);
  }

  #view(): PodView {
    const { services, endpointSlices, currentConfig } = this.#options;
    const ownNode = currentConfig().host.node as NodeName;
    return { services: services(), slicesOf: slicesByService(endpointSlices()), ownNode };
  }

  async #step(): Promise<void> {
    const { observer, now, isOnDeadNode, onChange } = this.#options;
    for (const [test, result] of this.#finished.splice(0)) test.finish(result, now());
    const waiting = await observer.waitingPods();
    if (waiting.length === 0 && this.#pods.isIdle) return;
    const accepting = this.#pods.needsAnswers ? await observer.acceptingPods() : [];
    const observation = { waiting, accepting, portsAt: this.#portLookup(), isOnDeadNode };
    const tests = await runInSlices(this.#pods.step(observation, now()));
    this.#timer.set(this.#pods.deadline);
    const { avoided } = this.#pods;
    if (!isDeepStrictEqual(avoided, this.ports)) {
      this.ports = avoided;
      onChange();
    }
    for (const [index, test] of tests.entries()) {
      void this.#run(test);
      if ((index + 1) % TESTS_PER_TURN === 0) await ownLoopTurn();
    }
  }

  #portLookup(): (vip: Ip) => readonly PortPods[] {
    const [view, known] = [this.#view(), new Map<Ip, readonly PortPods[]>()];
    this.#vips.update(this.#options.vips());
    const keysOf = (vip: Ip) => (this.#watchedVips.has(vip) ? this.#vips.get(vip)[0]?.services : undefined);
    return (vip) => known.getOrInsertComputed(vip, () => portPodsOf(keysOf(vip) ?? [], familyOf(vip), view));
  }

  async #run(test: PodTest): Promise<void> {
    const result = await this.#options.connect(test.pod.ip, test.pod.port);
    this.#finished.push([test, RESULTS[result]]);
    this.#queue.schedule();
  }
}
