import type { VipStateOnHost } from '../../election/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { isSameTarget } from '../programming/kernel-addresses.ts';
import type { Layer2VipState, NicAndPrefix } from './layer2-types.ts';

/** Stores the state of each layer 2 VIP that this host should hold, and tracks changes for `takeChanges()`. */
export class AddressStates {
  readonly #states = new Map<Ip, Layer2VipState>();
  #heldCount = 0;
  #heldV6Count = 0;
  readonly #changedIps = new Set<Ip>();
  /** VIPs that this host has added in a hand-over, but not yet announced. Their previous owner must keep them until the announcement. */
  readonly #unannouncedVips = new Set<Ip>();
  /** The state of each VIP as last reported to the election. VIPs that are `absent` are omitted. */
  readonly #reportedStates = new Map<Ip, VipStateOnHost>();

  get all(): ReadonlyMap<Ip, Layer2VipState> {
    return this.#states;
  }

  get heldCount(): number {
    return this.#heldCount;
  }

  get heldV6Count(): number {
    return this.#heldV6Count;
  }

  get(ip: Ip): Layer2VipState | undefined {
    return this.#states.get(ip);
  }

  /** The state of the VIP `ip`, if it is assigned to this NIC and prefix length. */
  getAt(ip: Ip, target: NicAndPrefix): Layer2VipState | undefined {
    const vipState = this.#states.get(ip);
    return vipState !== undefined && 'target' in vipState && isSameTarget(vipState.target, target)
      ? vipState
      : undefined;
  }

  set(ip: Ip, vipState: Layer2VipState): void {
    if (this.#states.get(ip)?.status === 'held') this.#adjustHeldCounts(ip, -1);
    if (vipState.status === 'held') this.#adjustHeldCounts(ip, 1);
    else this.#unannouncedVips.delete(ip);
    this.#states.set(ip, vipState);
    this.#changedIps.add(ip);
  }

  delete(ip: Ip): void {
    if (this.#states.get(ip)?.status === 'held') this.#adjustHeldCounts(ip, -1);
    this.#unannouncedVips.delete(ip);
    if (this.#states.delete(ip)) this.#changedIps.add(ip);
  }

  #adjustHeldCounts(ip: Ip, delta: 1 | -1): void {
    this.#heldCount += delta;
    if (familyOf(ip) === 'v6') this.#heldV6Count += delta;
  }

  /** Delays reporting a handed-over VIP as held until it is announced. Clients then switch before the previous owner releases it. */
  deferUntilAnnounced(ip: Ip): void {
    this.#unannouncedVips.add(ip);
  }

  onAnnounced(ip: Ip): void {
    if (this.#unannouncedVips.delete(ip)) this.#changedIps.add(ip);
  }

  /** Returns the VIPs whose state changed since the last call. */
  takeChanges(): readonly (readonly [Ip, VipStateOnHost])[] {
    if (this.#changedIps.size === 0) return [];
    const changes: (readonly [Ip, VipStateOnHost])[] = [];
    for (const ip of this.#changedIps) {
      const state = this.#unannouncedVips.has(ip) ? 'taking' : electionStateOf(this.#states.get(ip));
      if (state === (this.#reportedStates.get(ip) ?? 'absent')) continue;
      if (state === 'absent') this.#reportedStates.delete(ip);
      else this.#reportedStates.set(ip, state);
      changes.push([ip, state]);
    }
    this.#changedIps.clear();
    return changes;
  }
}

/** Maps a VIP's state to the coarser state that the election uses. An IP that the host uses for something else counts as `failed`. */
export function electionStateOf(vipState: Layer2VipState | undefined): VipStateOnHost {
  if (vipState === undefined) return 'absent';
  switch (vipState.status) {
    case 'waiting':
      return vipState.why === 'foreign' ? 'failed' : 'absent';
    case 'probing':
    case 'adding':
      return 'taking';
    case 'held':
    case 'conflict':
    case 'failed':
      return vipState.status;
    default:
      return vipState satisfies never;
  }
}
