import type { MemberName } from '../../../election/types.ts';
import { compareIps, type Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import type { PlannedAddress } from '../../decide/address-plan.ts';
import type { WayState } from '../forwarding/trial-owners.ts';
import type { EgressService } from './egress-pods.ts';
import type { EgressRefusal } from './words.ts';

/**
 * Remembers the addresses of Services whose pods leave with them, or did a while ago: their connections go on. Knows for each whether the way by
 * its owner has been tried. Pure.
 */

/** Limit of addresses of which an owner tells that another machine has them. Overflow: pods leave with none of its addresses. */
const TAKEN_MAX = 4;
const MANY_TAKEN = 'many taken';

/** What the owner of these addresses tells the other hosts, because another machine has them. */
export function takenTexts(ips: ReadonlySet<Ip>): readonly string[] {
  return ips.size > TAKEN_MAX ? [MANY_TAKEN] : [...ips].map(takenText);
}

export function isAdvertisedAsTaken(ip: Ip, knows: (text: string) => boolean): boolean {
  return knows(takenText(ip)) || knows(MANY_TAKEN);
}

function takenText(ip: Ip): string {
  return `taken ${ip}`;
}

/** An address has lost its owner: its pods go on as before while another host takes it, and this host tries the way by that one. */
export const TRIAL_MS = 3_000;

export class EgressAddresses {
  readonly #keptMs: number;
  readonly #known = new Map<Ip, { readonly address: PlannedAddress; readonly until: Instant }>();
  /** Until when pods leave with an address: NEVER while the way by its owner works, a moment longer when the owner is new. */
  readonly #untriedUntil = new Map<Ip, Instant>();

  /** `keptMs`: how long connections may go on after the Service does not ask any more. */
  constructor(keptMs: number) {
    this.#keptMs = keptMs;
  }

  get size(): number {
    return this.#known.size;
  }

  get ips(): Iterable<Ip> {
    return this.#known.keys();
  }

  /** Those that a Service has now. */
  get served(): ReadonlySet<Ip> {
    return new Set(this.all.flatMap(({ ip, services }) => (services.length === 0 ? [] : [ip])));
  }

  get all(): readonly PlannedAddress[] {
    return [...this.#known.values()].map(({ address }) => address);
  }

  get(ip: Ip): PlannedAddress | undefined {
    return this.#known.get(ip)?.address;
  }

  /** Returns the addresses with which pods are to leave now, in the same order on all hosts. `planned`: all addresses of Services. */
  remember(
    planned: readonly PlannedAddress[],
    asking: readonly EgressService[],
    now: Instant,
  ): readonly Ip[] {
    const keys = new Set<string>(asking.map(({ key }) => key));
    // Not only the first ones: connections may have an address that was the first before lbd started.
    const used = new Set(planned.filter(({ services }) => services.some((key) => keys.has(key))));
    for (const address of used) this.#known.set(address.ip, { address, until: after(now, this.#keptMs) });
    for (const [ip, { address, until }] of this.#known) {
      if (until <= now) {
        this.#known.delete(ip);
        this.#untriedUntil.delete(ip);
      } else if (!used.has(address)) {
        // Another Service may have it now.
        const other = planned.find((each) => each.ip === ip) ?? { ...address, services: [] };
        this.#known.set(ip, { address: other, until });
      }
    }
    const present = asking.flatMap(({ addresses }) => [...addresses.values()]);
    return [...new Set(present.map(({ ip }) => ip))].sort(compareIps);
  }

  /** After a restart, pods go on with these addresses for so long without a trial. */
  goOn(ips: Iterable<Ip>, until: Instant): void {
    for (const ip of ips) this.#untriedUntil.set(ip, until);
  }

  /**
   * Why pods cannot leave with this address: the network may drop packets with the address of another host. `owner`: the other host that has it;
   * undefined: this one has it. `way`: what the trials in the subnet of the address have shown for that owner.
   */
  wayRefusal(
    { ip, kind }: Pick<PlannedAddress, 'ip' | 'kind'>,
    owner: MemberName | undefined,
    way: WayState,
    now: Instant,
  ): EgressRefusal | undefined {
    // Hosts answer from routed addresses anyway.
    if (kind === 'virtual' || owner === undefined || way === 'works') {
      this.#untriedUntil.set(ip, NEVER);
      return undefined;
    }
    if (way === 'blocked') return { why: 'blocked', hosts: [owner] };
    return this.#goesOn(ip, now) ? undefined : { why: 'untried', hosts: [owner] };
  }

  /** The same for an address that no host has: nobody would pass answers on. */
  unownedRefusal(ip: Ip, now: Instant): EgressRefusal | undefined {
    return this.#goesOn(ip, now) ? undefined : { why: 'no-owner' };
  }

  /** Whether pods still leave with an address whose way worked a moment ago. */
  #goesOn(ip: Ip, now: Instant): boolean {
    if (this.#untriedUntil.get(ip) === NEVER) this.#untriedUntil.set(ip, after(now, TRIAL_MS));
    return (this.#untriedUntil.get(ip) ?? now) > now;
  }

  /** When the next trial should be over. */
  deadline(now: Instant): Instant {
    const trials = [...this.#untriedUntil.values()].filter((until) => until > now);
    return trials.reduce((first, until) => earliest(first, until), NEVER);
  }
}
