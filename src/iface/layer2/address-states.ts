import type { LocalState } from '../../election/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { isSameTarget } from '../programming/kernel-addresses.ts';
import type { Target, VipState } from './layer2-types.ts';

/** Stores the state of each layer 2 VIP that this host should hold, and tracks changes for `takeChanges()`. */
export class AddressStates {
  readonly #entries = new Map<Ip, VipState>();
  #heldCount = 0;
  #heldV6Count = 0;
  readonly #dirty = new Set<Ip>();
  /** VIPs in a hand-over that are added but not yet announced. Reported as `taking`, as `held` makes the previous owner release them. */
  readonly #unannounced = new Set<Ip>();
  /** The state of each VIP as last reported to the election. VIPs that are `absent` are omitted. */
  readonly #reportedStates = new Map<Ip, LocalState>();

  get all(): ReadonlyMap<Ip, VipState> {
    return this.#entries;
  }

  get heldCount(): number {
    return this.#heldCount;
  }

  get heldV6Count(): number {
    return this.#heldV6Count;
  }

  get(ip: Ip): VipState | undefined {
    return this.#entries.get(ip);
  }

  /** The state of `ip`, or undefined unless the VIP is assigned to this NIC and prefix length. */
  getAt(ip: Ip, target: Target): VipState | undefined {
    const entry = this.#entries.get(ip);
    return entry !== undefined && 'target' in entry && isSameTarget(entry.target, target) ? entry : undefined;
  }

  set(ip: Ip, entry: VipState): void {
    if (this.#entries.get(ip)?.status === 'held') this.#countHeld(ip, -1);
    if (entry.status === 'held') this.#countHeld(ip, 1);
    else this.#unannounced.delete(ip);
    this.#entries.set(ip, entry);
    this.#dirty.add(ip);
  }

  delete(ip: Ip): void {
    if (this.#entries.get(ip)?.status === 'held') this.#countHeld(ip, -1);
    this.#unannounced.delete(ip);
    if (this.#entries.delete(ip)) this.#dirty.add(ip);
  }

  #countHeld(ip: Ip, delta: 1 | -1): void {
    this.#heldCount += delta;
    if (familyOf(ip) === 'v6') this.#heldV6Count += delta;
  }

  /** Reports a newly held VIP to the election as `taking` until it is announced, so clients switch before the old owner releases it. */
  deferUntilAnnounced(ip: Ip): void {
    this.#unannounced.add(ip);
  }

  onAnnounced(ip: Ip): void {
    if (this.#unannounced.delete(ip)) this.#dirty.add(ip);
  }

  /** Returns the VIPs whose state changed since the last call. */
  takeChanges(): readonly (readonly [Ip, LocalState])[] {
    if (this.#dirty.size === 0) return [];
    const changes: (readonly [Ip, LocalState])[] = [];
    for (const ip of this.#dirty) {
      const state = this.#unannounced.has(ip) ? 'taking' : electionStateOf(this.#entries.get(ip));
      if (state === (this.#reportedStates.get(ip) ?? 'absent')) continue;
      if (state === 'absent') this.#reportedStates.delete(ip);
      else this.#reportedStates.set(ip, state);
      changes.push([ip, state]);
    }
    this.#dirty.clear();
    return changes;
  }
}

/** Maps a VIP's state to the coarser state that the election uses. An IP that the host uses for something else counts as `failed`. */
export function electionStateOf(entry: VipState | undefined): LocalState {
  if (entry === undefined) return 'absent';
  switch (entry.status) {
    case 'waiting':
      return entry.why === 'foreign' ? 'failed' : 'absent';
    case 'probing':
    case 'adding':
      return 'taking';
    case 'held':
    case 'conflict':
    case 'failed':
      return entry.status;
    default:
      return entry satisfies never;
  }
}
