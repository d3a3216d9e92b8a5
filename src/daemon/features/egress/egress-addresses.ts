import type { MemberName } from '../../../election/types.ts';
import { namespaceOf } from '../../../lib/fair-share.ts';
import { compareIps, type Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import type { PlannedAddress } from '../../plan/vip-plan.ts';
import type { WayState } from '../common/connectivity-test-owners.ts';
import type { EgressService } from './egress-pods.ts';
import type { EgressRefusal } from './messages.ts';
import { abridged } from './namespaces.ts';

/**
 * Remembers the addresses of Services whose pods leave with them, or did a while ago: their connections go on. Knows for each whether the way by
 * its owner has been tried. Pure.
 */

/**
 * Limit of addresses of which an owner tells that another machine has them. Overflow: it names the namespaces with most of them, whose pods
 * leave with none of its addresses. With more namespaces than that, and on hosts with an older lbd, no pods do.
 */
const TAKEN_MAX = 4;
const MANY_TAKEN = 'many taken';
const BY_NAMESPACE = 'taken by namespace';

type Used = Pick<PlannedAddress, 'ip' | 'services'>;

/** What the owner of these addresses tells the other hosts, because another machine has them. */
export function takenTexts(addresses: readonly Used[]): readonly string[] {
  const short = abridged(addresses, ({ services }) => services[0], TAKEN_MAX);
  if (short === undefined) return [MANY_TAKEN];
  const texts = [...short.items.map(({ ip }) => ip), ...short.namespaces].map(takenText);
  return short.namespaces.length === 0 ? texts : [MANY_TAKEN, BY_NAMESPACE, ...texts];
}

export function isAdvertisedAsTaken({ ip, services }: Used, knows: (text: string) => boolean): boolean {
  if (knows(takenText(ip))) return true;
  return knows(MANY_TAKEN) && (!knows(BY_NAMESPACE) || knows(takenText(namespaceOf(services[0] ?? ''))));
}

function takenText(ipOrNamespace: string): string {
  return `taken ${ipOrNamespace}`;
}

/** The addresses with which the pods of each namespace leave, in the same order on all hosts: that of its oldest Service. */
export function addressGroups(asking: readonly EgressService[]): readonly (readonly Ip[])[] {
  const groups = Map.groupBy(asking, ({ key }) => namespaceOf(key));
  return [...groups.values()].map(addressesOf).filter(({ length }) => length > 0);
}

function addressesOf(services: readonly EgressService[]): readonly Ip[] {
  const all = services.flatMap(({ addresses }) => [...addresses.values()]);
  return [...new Set(all.map(({ ip }) => ip))].sort(compareIps);
}

/**
 * Those of the addresses that no Service has any more, or only Services of other namespaces, which could take the answers to earlier
 * connections by adding their ports. `served`: the Services that had each; none where lbd does not know them.
 */
export function lostAddresses(served: EgressAddresses['served'], planned: readonly Used[]): ReadonlySet<Ip> {
  const lost = new Set(served.keys());
  for (const { ip, services } of planned) {
    const before = served.get(ip)?.map(namespaceOf);
    if (before?.length === 0 || services.some((key) => before?.includes(namespaceOf(key)))) lost.delete(ip);
  }
  return lost;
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

  /** Those that Services have now, with these Services. */
  get served(): ReadonlyMap<Ip, PlannedAddress['services']> {
    return new Map(this.all.flatMap(({ ip, services }) => (services.length === 0 ? [] : [[ip, services]])));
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
    return addressesOf(asking);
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
