import { type PortSighting, type VipPort, vipPortKey } from '../../../../src/features/common/observer.ts';
import { after, type Instant } from '../../../../src/lib/time.ts';
import { bootTimeMs } from '../../../../src/sys/clock.ts';

/** The sets of `lbd-observer` for ports, with their timeouts. */
export class ModelObserver {
  dropsBeforeProxy = false;
  #watched: ReadonlyMap<string, VipPort> = new Map();
  readonly #unanswered = new Map<string, PortSighting>();
  readonly #answered = new Map<string, PortSighting>();
  readonly #forwarded = new Map<string, PortSighting>();

  get watchedCount(): number {
    return this.#watched.size;
  }

  attempt(port: VipPort): void {
    const key = vipPortKey(port);
    const { at, attempts } = alive(this.#unanswered, 10_000).get(key) ?? { at: bootTimeMs(), attempts: 0 };
    if (this.#watched.has(key)) this.#unanswered.set(key, { ...port, at, attempts: attempts + 1 });
  }

  answer(port: VipPort): void {
    const key = vipPortKey(port);
    this.#unanswered.delete(key);
    if (this.#watched.has(key)) this.#answered.set(key, { ...port, at: bootTimeMs(), attempts: 0 });
  }

  forward(port: VipPort): void {
    this.#forwarded.set(vipPortKey(port), { ...port, at: bootTimeMs(), attempts: 0 });
  }

  async forwardedPorts(): Promise<readonly VipPort[]> {
    return [...alive(this.#forwarded, 3_000).values()];
  }

  watchPorts(ports: ReadonlyMap<string, VipPort>): void {
    this.#watched = ports;
  }

  async unansweredPorts(): Promise<readonly PortSighting[]> {
    return [...alive(this.#unanswered, 10_000).values()];
  }

  async answeredPorts(): Promise<readonly PortSighting[]> {
    return [...alive(this.#answered, 70_000).values()];
  }

  async answeredAt(port: VipPort): Promise<Instant | undefined> {
    return alive(this.#answered, 70_000).get(vipPortKey(port))?.at;
  }

  async wasProbed(): Promise<boolean> {
    return !this.dropsBeforeProxy;
  }
}

function alive(set: Map<string, PortSighting>, timeoutMs: number): Map<string, PortSighting> {
  const now = bootTimeMs();
  for (const [key, { at }] of set) if (now >= after(at, timeoutMs)) set.delete(key);
  return set;
}
