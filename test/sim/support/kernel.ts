import type { VipOutcome, VipRequest } from '../../../src/iface/layer2/layer2-types.ts';
import { IFA_F_SECONDARY } from '../../../src/iface/netlink/netlink-constants.ts';
import { type IfIndex, type KernelAddress, LBD_PROTOCOL } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Random } from '../../../src/lib/prng.ts';
import { after, type Instant, NEVER } from '../../../src/lib/time.ts';
import type { EventQueue } from './event-queue.ts';

/**
 * The longest delay with which Linux removes an expired address. It checks all lifetimes together (addrconf_verify and
 * check_lifetime round up to a second).
 */
export const EXPIRY_LATE_MS = 1_000;
/** One request in a batch, as measured with rtnetlink: 0.02 ms, and 0.2 ms beside 10,000 addresses. */
const REQUEST_MS = 0.02;
const BESIDE_EACH_MS = 0.000_018;
const BATCH_MS = 0.2;

export type KernelOptions = {
  readonly queue: EventQueue;
  readonly random: Random;
  /** The host's clock, and the conversion of its instants to the time of the simulation. */
  readonly clock: () => Instant;
  readonly simTime: (at: Instant) => number;
  /** The kernel of a paused machine removes no address. */
  readonly isUp: () => boolean;
  readonly onChange: (ip: Ip) => void;
  /** Called when the kernel carries a request out; `isKnown` says whether it has the address. */
  readonly onProgram: (request: VipRequest, isKnown: boolean) => void;
  /** Called with each change, like rtnetlink's notifications. */
  readonly notify: (present: readonly KernelAddress[], gone: readonly KernelAddress[]) => void;
};

/** By the host's clock. */
type Entry = { readonly ifIndex: IfIndex; readonly validUntil: Instant };

/** The addresses that a host's kernel has on its NIC. The kernel removes each one when its lifetime ends. */
export class SimKernel {
  refusesAdds = false;
  readonly #options: KernelOptions;
  readonly #entries = new Map<Ip, Entry>();
  /** When the kernel checks the lifetimes next. */
  #lookAt: Instant = NEVER;
  /** Tasks that continue when the paused machine resumes and no other program holds the lock. */
  #frozen: (() => void)[] = [];
  #isLocked = false;
  #lives = 0;

  constructor(options: KernelOptions) {
    this.#options = options;
  }

  has(ip: Ip): boolean {
    return this.#entries.has(ip);
  }

  addresses(): Iterable<Ip> {
    return this.#entries.keys();
  }

  /** The addresses as an rtnetlink dump lists them. */
  dump(): KernelAddress[] {
    return [...this.#entries].map(([ip, entry]) => this.#shown(ip, entry));
  }

  /** Carries out a batch, one request after the other. `done` gets all answers after the last request. */
  program(
    requests: readonly VipRequest[],
    deadline: Instant | undefined,
    done: (outcomes: readonly VipOutcome[]) => void,
  ): void {
    const { clock } = this.#options;
    const present: KernelAddress[] = [];
    const gone: KernelAddress[] = [];
    const outcomes: VipOutcome[] = [];
    let isLate = false;
    const next = (): void => {
      const request = requests[outcomes.length];
      if (request === undefined) {
        done(outcomes);
        return present.length + gone.length > 0 ? this.#options.notify(present, gone) : undefined;
      }
      outcomes.push(
        isLate
          ? { ok: false, request, errno: 'ETIME', message: 'too late' }
          : this.#apply(request, present, gone),
      );
      this.#later(isLate ? 0 : REQUEST_MS + BESIDE_EACH_MS * this.#entries.size, next);
    };
    this.#later(BATCH_MS, () => {
      isLate = deadline !== undefined && clock() > deadline;
      next();
    });
  }

  /** Runs `task` after `ms`. A pause of the machine and the lock delay it, and a power cut cancels it. */
  #later(ms: number, task: () => void): void {
    const life = this.#lives;
    this.#options.queue.in(ms, () => {
      if (life !== this.#lives) return;
      if (this.#isRunning) task();
      else this.#frozen.push(task);
    });
  }

  /** Another program takes the lock that all requests need (RTNL), or gives it back. */
  setLocked(isLocked: boolean): void {
    this.#isLocked = isLocked;
    this.resumed();
  }

  get #isRunning(): boolean {
    return this.#options.isUp() && !this.#isLocked;
  }

  /** Another program takes all addresses off the NIC. */
  flush(): void {
    const gone = this.dump();
    this.#entries.clear();
    for (const { ip } of gone) this.#options.onChange(ip);
    this.#options.notify([], gone);
  }

  /** The host lost power. */
  clear(): void {
    const ips = [...this.#entries.keys()];
    this.#lives += 1;
    this.#frozen = [];
    this.#isLocked = false;
    this.#entries.clear();
    for (const ip of ips) this.#options.onChange(ip);
  }

  #apply(request: VipRequest, present: KernelAddress[], gone: KernelAddress[]): VipOutcome {
    const { op, ip, ifIndex, lifetimeMs } = request;
    const known = this.#entries.get(ip);
    this.#options.onProgram(request, known !== undefined);
    if (op === 'remove') {
      if (known === undefined) return { ok: false, request, errno: 'EADDRNOTAVAIL', message: 'not there' };
      this.#entries.delete(ip);
      gone.push(this.#shown(ip, known));
      this.#options.onChange(ip);
      return { ok: true, request };
    }
    if (op === 'add' && this.refusesAdds) return { ok: false, request, errno: 'EACCES', message: 'refused' };
    if (op === 'add' && known !== undefined) {
      return { ok: false, request, errno: 'EEXIST', message: 'there already' };
    }
    const { clock } = this.#options;
    const validUntil = lifetimeMs === 0 ? NEVER : after(clock(), lifetimeMs);
    const entry = { ifIndex, validUntil };
    this.#entries.set(ip, entry);
    // `KernelStateCache` reports no renewals by lbd itself.
    if (known === undefined) {
      present.push(this.#shown(ip, entry));
      this.#options.onChange(ip);
    }
    this.#lookAfter(validUntil);
    return { ok: true, request };
  }

  /** The machine resumes after a pause, or the lock is free: catches up with what had to wait. */
  resumed(): void {
    if (!this.#isRunning) return;
    this.#expire();
    for (const task of this.#frozen.splice(0)) task();
  }

  #lookAfter(validUntil: Instant): void {
    if (validUntil === NEVER) return;
    const { queue, random, simTime } = this.#options;
    const time = after(validUntil, random() * EXPIRY_LATE_MS);
    if (time >= this.#lookAt) return;
    this.#lookAt = time;
    queue.at(Math.max(queue.now, simTime(time)), () => {
      if (this.#lookAt === time && this.#isRunning) this.#expire();
    });
  }

  #expire(): void {
    this.#lookAt = NEVER;
    const now = this.#options.clock();
    const gone: KernelAddress[] = [];
    let next: Instant = NEVER;
    for (const [ip, entry] of this.#entries) {
      // Allow for a microsecond, as the conversion between the two clocks rounds.
      if (entry.validUntil > now + 1e-3) next = entry.validUntil < next ? entry.validUntil : next;
      else {
        this.#entries.delete(ip);
        gone.push(this.#shown(ip, entry));
        this.#options.onChange(ip);
      }
    }
    this.#lookAfter(next);
    if (gone.length > 0) this.#options.notify([], gone);
  }

  #shown(ip: Ip, entry: Entry): KernelAddress {
    const seconds = Math.max(0, (entry.validUntil - this.#options.clock()) / 1_000);
    return {
      ifIndex: entry.ifIndex,
      ip,
      prefixLength: ip.includes(':') ? 128 : 32,
      scope: 0,
      flags: IFA_F_SECONDARY,
      protocol: LBD_PROTOCOL,
      preferredSeconds: seconds,
      validSeconds: seconds,
    };
  }
}
