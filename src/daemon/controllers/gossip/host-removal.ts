import type { HostConfig } from '../../../config/types.ts';
import { MAX_MEMBERS } from '../../../election/membership/member-table.ts';
import type { Peer, Peers } from '../../../election/peers.ts';
import type { MemberName } from '../../../election/types.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { SETS } from '../../../placement/facts/facts.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import { isActiveHost, type KnownHosts, namesToForget } from '../../plan/forgotten-hosts.ts';
import type { HostAddressWatch } from '../../state/hosts/host-address-watch.ts';
import { type ForgetStatus, STATUS_VERSION } from '../../types.ts';

/** How long a host gossips an `lbctl forget` request, so that hosts that are rebooting receive it too. */
export const REQUEST_TTL_MS = 3_600_000;
/** How long metrics list a removed member. The Prometheus alert for dead hosts looks back this far, and must skip removed ones. */
const REMOVED_MEMBER_TTL_MS = 24 * 3_600_000;

export type HostRemovalOptions = {
  readonly host: Pick<HostConfig, 'name' | 'node'>;
  readonly peers: () => Peers;
  readonly removeMember: (name: MemberName) => void;
  readonly addresses: Pick<HostAddressWatch, 'knownAddresses' | 'forget' | 'whyInUse'>;
  /** Why lbd keeps the IP from Services, such as "a seed in [gossip]". Undefined if the IP is not protected. */
  readonly whyProtected: (ip: Ip) => string | undefined;
  /** Whether the API server has confirmed that this Node was deleted. */
  readonly isDeleted: (node: string) => boolean;
  readonly now: () => Instant;
  readonly logger: Logger;
  /** Called when the `lbctl forget` requests to gossip have changed, or a removed host's IPs became free for Services. */
  readonly onChange: () => void;
};

/**
 * Removes hosts that will not return from the gossip member list. A stopped host is removed when its Node is deleted, or by `lbctl
 * forget` on any host. Only `lbctl forget` also frees the host's IPs, because a machine without a Node may still use them.
 */
export class HostRemoval {
  readonly #options: HostRemovalOptions;
  /** The names and IPs passed to `lbctl forget` on this host, oldest first, each with its expiry. */
  readonly #forgetRequests = new Map<string, Instant>();
  /** The removed members, oldest first, each with the time until which metrics list it. */
  readonly #removedMembers = new Map<string, Instant>();

  constructor(options: HostRemovalOptions) {
    this.#options = options;
  }

  /** This host's `lbctl forget` requests, newest first. */
  get requests(): readonly string[] {
    return [...this.#forgetRequests.keys()].reverse();
  }

  /** The members that were removed within the last day. */
  get removed(): readonly string[] {
    return [...this.#removedMembers.keys()];
  }

  /** Whether `update()` may have work to do even if no member changes. */
  get isPending(): boolean {
    if (this.#forgetRequests.size + this.#removedMembers.size > 0) return true;
    return this.#options
      .peers()
      .others.some(({ isConfirmedDown, facts }) => isConfirmedDown || facts.forgetRequests);
  }

  /** Handles `lbctl forget` for a host name or an IP. Throws `ControlRefusal` if the host or IP is in use, or the name is unknown. */
  forget(subject: string): ForgetStatus {
    const { host, peers, addresses, now, onChange } = this.#options;
    const ip = parseIp(subject);
    const inUseReason = ip && addresses.whyInUse(ip);
    if (inUseReason !== undefined) throw new ControlRefusal(409, inUseReason);
    const knownHosts = this.#knownHosts();
    const names = namesToForget(subject, knownHosts);
    if (!names.ok) throw new ControlRefusal(409, names.error);
    const subjects = [...names.value, ...(ip === undefined ? [] : [ip])];
    for (const each of subjects) {
      this.#forgetRequests.delete(each);
      this.#forgetRequests.set(each, after(now(), REQUEST_TTL_MS));
    }
    for (const oldest of [...this.#forgetRequests.keys()].slice(0, -SETS.forgetRequests.max))
      this.#forgetRequests.delete(oldest);
    this.update();
    onChange();
    const hostIps = knownHosts.addresses
      .filter(({ name }) => names.value.includes(name))
      .map((each) => each.ip);
    const ips = [...new Set([...(ip === undefined ? [] : [ip]), ...hostIps])];
    const released = ips.filter((each) => this.#whyReserved(each) === undefined);
    const gossiped = peers().get(host.name)?.facts.forgetRequests;
    return {
      version: STATUS_VERSION,
      ip: ip ?? released[0],
      host: names.value[0],
      released,
      reserved: ips.flatMap((each) => this.#whyReserved(each) ?? []),
      repeatOn: subjects.every((each) => gossiped?.has(each)) ? [] : 'all',
    };
  }

  /** Removes the members that any host was asked to forget, or whose Node was deleted. Call this about once a second while `isPending`. */
  update(): void {
    const { host, addresses, isDeleted, onChange } = this.#options;
    this.#dropExpired();
    const { all, others } = this.#options.peers();
    const running = all.filter(({ isConfirmedDown }) => !isConfirmedDown);
    const senders = running.filter(({ isSelf, facts }) => !isSelf && facts.forgetRequests);
    const isRequested = (subject: string): boolean =>
      this.#forgetRequests.has(subject) || senders.some(({ facts }) => facts.forgetRequests?.has(subject));
    for (const member of others) {
      if (!member.isConfirmedDown) continue;
      if (isRequested(member.name)) this.#remove(member, 'an operator ran lbctl forget');
      // Remove a member whose Node was deleted. Skip this if our own Node is deleted too: the cluster is probably being rebuilt.
      else if (isDeleted(member.node) && !isDeleted(host.node)) this.#remove(member, 'its Node was deleted');
    }
    if (this.#forgetRequests.size + senders.length === 0) return;
    // Keep the IPs of a host that is still running. The host where `lbctl forget` ran may just have been unable to reach it.
    const isGone = (name: string) => isRequested(name) && !running.some((member) => member.name === name);
    if (addresses.forget(({ ip, name }) => isRequested(ip) || isGone(name))) onChange();
  }

  #whyReserved(ip: Ip): string | undefined {
    const protection = this.#options.whyProtected(ip);
    return this.#options.addresses.whyInUse(ip) ?? (protection && `${ip} is ${protection}`);
  }

  #remove({ name }: Peer, reason: string): void {
    this.#options.removeMember(name);
    if (this.#options.peers().get(name) !== undefined) return;
    this.#removedMembers.delete(name);
    this.#removedMembers.set(name, after(this.#options.now(), REMOVED_MEMBER_TTL_MS));
    this.#options.logger.info({ member: name, reason }, 'gossip.removed');
  }

  #dropExpired(): void {
    const now = this.#options.now();
    for (const [name, until] of this.#removedMembers) {
      if (now < until && this.#removedMembers.size <= MAX_MEMBERS) break;
      this.#removedMembers.delete(name);
    }
    if (this.#forgetRequests.size === 0) return;
    const knownHosts = this.#knownHosts();
    const expired = [...this.#forgetRequests].filter(
      ([subject, until]) => now >= until || isActiveHost(subject, knownHosts),
    );
    for (const [subject] of expired) this.#forgetRequests.delete(subject);
    if (expired.length > 0) this.#options.onChange();
  }

  #knownHosts(): KnownHosts {
    const { host, peers, addresses } = this.#options;
    const others = peers().all.map(({ name, node, isConfirmedDown }) => ({
      name,
      node,
      isRunning: !isConfirmedDown,
    }));
    return {
      members: [{ name: host.name, node: host.node, isRunning: true }, ...others],
      addresses: addresses.knownAddresses(),
    };
  }
}
