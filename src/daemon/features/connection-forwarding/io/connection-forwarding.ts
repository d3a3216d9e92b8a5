import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Config } from '../../../../config/types.ts';
import type { Move } from '../../../../election/effects.ts';
import type { Election } from '../../../../election/election.ts';
import type { EbpfProxy, MemberName } from '../../../../election/types.ts';
import type { HostView } from '../../../../iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../iface/types.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { Instant } from '../../../../lib/time.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Part } from '../../../controllers/part.ts';
import { problem } from '../../../messages/problem.ts';
import { type StaticAddresses, staticAddresses } from '../../../plan/static-addresses.ts';
import type { FlowCounts, Problem } from '../../../types.ts';
import { EBPF_MOVES } from '../../common/ebpf-proxies.ts';
import { KernelWork } from '../../common/io/kernel-work.ts';
import type { PeerHosts } from '../../common/peer-hosts.ts';
import type { Element } from '../former-host-table.ts';
import { FormerHosts } from '../former-hosts.ts';
import type { countConnections } from './count-connections.ts';
import type { FormerHostDriver } from './former-host-driver.ts';
import { ForwardingPaths, type ForwardingPathsOptions } from './forwarding-paths.ts';

/** Interval for reading the packet counters, and for retrying rules that the kernel rejected. */
const COUNT_EVERY_S = 60;
const LOSS = 'connections are reset when a layer 2 VIP moves';

export type KeptConnectionsOptions = {
  readonly config: Config;
  /** Undefined until gossip has started. */
  readonly election: () => Election | undefined;
  readonly host: () => HostView;
  /** Whether this host has the layer 2 VIP. */
  readonly isHeld: (ip: Ip) => boolean;
  readonly hosts: Pick<PeerHosts, 'watch' | 'answers'>;
  readonly driver: Pick<FormerHostDriver, 'elements' | 'change' | 'remove' | 'close'>;
  readonly countConnections: typeof countConnections;
  readonly tryForwarding: ForwardingPathsOptions['tryForwarding'];
  /** The eBPF replacement for kube-proxy on this host, if any. With one, lbd's rules have no effect and conntrack has no entries. */
  readonly proxy: () => EbpfProxy | undefined;
  /** Active-active VIPs of other hosts whose connections this host also serves. */
  readonly served: () => ReadonlySet<Ip>;
  /** Whether an earlier lbd process could forward traffic on this host since it booted. */
  readonly ranBefore: () => boolean;
  /** Called when the result of `mayForward()` may have changed. */
  readonly onPaths: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Keeps connections alive when a layer 2 VIP moves, by programming the kernel with what `FormerHosts` decides. */
export class KeptConnections implements Part {
  readonly problemCode = 'connections-not-kept';
  readonly #options: KeptConnectionsOptions;
  readonly #driver: KeptConnectionsOptions['driver'];
  readonly #formers: FormerHosts;
  readonly #paths: ForwardingPaths;
  #view: HostView | undefined;
  #isWanted: boolean;
  #statics: StaticAddresses;
  readonly #work = new KernelWork(
    () => this.#follow(),
    (reason) => this.#failed(reason),
  );
  #problem: string | undefined;
  #counting: Promise<FlowCounts | undefined> | undefined;
  /** Packets forwarded to other hosts since this process started. */
  #packets = 0;
  /** `spread` forwards packets too, so the paths are tested even with `keep_connections = false`. */
  isSpreading = false;
  #stopCounting: () => void = () => {};

  constructor(options: KeptConnectionsOptions) {
    const { config, driver } = options;
    this.#options = options;
    this.#isWanted = isWanted(config);
    this.#statics = staticAddresses(config.addresses);
    this.#driver = driver;
    this.#formers = new FormerHosts(config.host.name as MemberName, (ip) => this.#nicOf(ip));
    this.#paths = new ForwardingPaths({
      ...options,
      onChange: () => {
        this.#formers.invalidateAll();
        this.#work.scheduleNow();
        options.onPaths();
      },
    });
  }

  /** Adopts the rules of the previous lbd process. Call it once lbd knows which VIPs the kernel has. */
  async start(): Promise<void> {
    const { isHeld, now } = this.#options;
    const elements = await this.#driver.elements().catch((): readonly Element[] => []);
    this.#formers.restore(elements, isHeld, now());
    if (elements.length === 0 && this.#options.ranBefore()) this.#formers.doubtHistory();
    this.#work.open();
    this.#stopCounting = pollEvery(COUNT_EVERY_S, () => void this.#work.do(() => this.#count()));
  }

  reconfigure(config: Config): void {
    this.#isWanted = isWanted(config);
    this.#statics = staticAddresses(config.addresses);
    this.#view = undefined;
    void this.#work.do(() => this.#carryOut());
  }

  plan(): void {
    this.schedule();
  }

  moved(moves: readonly Move[]): void {
    this.#formers.moved(moves);
    const self = this.#options.config.host.name;
    // The firewall may have changed since the last test.
    if (moves.some(({ from, to }) => from === self || to === self)) this.#paths.retry();
    this.schedule();
  }

  /** Call it when members, claims or this host's NICs may have changed. */
  schedule(): void {
    this.#work.schedule();
  }

  /**
   * Call it when a host stops or resumes answering probes. It skips the rate limit: until a rule is restored, each packet resets a
   * connection.
   */
  answersChanged(): void {
    if (this.#formers.watched.size > 0) this.#work.scheduleNow();
  }

  /** For `spread`: false if this host's firewall drops the VIP's packets that `dup` forwards, which would make connections hang. */
  mayForward(vip: Ip): boolean {
    // The VIP's subnet may not have been tested yet.
    this.schedule();
    return this.#paths.nicOf(vip) !== undefined;
  }

  problems(): readonly string[] {
    return this.#problem === undefined ? [] : [this.#problem];
  }

  codedProblems(): readonly Problem[] {
    const { blockage } = this.#paths;
    return blockage === undefined ? [] : [problem('connections-blocked', blockage)];
  }

  /** Why connections are reset when a layer 2 VIP moves. Undefined if they survive, or if no VIP can move to another host. */
  get loss(): string | undefined {
    const election = this.#options.election();
    if (election === undefined || election.swim.members().size < 2) return undefined;
    if (election.ownership.claims().size === 0) return undefined;
    if (this.#problem !== undefined) return this.#problem;
    const proxy = this.#options.proxy();
    if (proxy !== undefined) return `${LOSS}: ${EBPF_MOVES[proxy]}`;
    return this.#isWanted ? this.#paths.blockage : `${LOSS}: [local] keep_connections is false`;
  }

  /** The host that serves the connections to `ip` that began before the VIP moved here: its name, or its IP if it is no longer a member. */
  formerHostOf(ip: Ip): string | undefined {
    return this.#formers.formerHostOf(ip);
  }

  /**
   * Counts the connections and UDP flows that this host serves for VIPs of other hosts. Undefined if unknown. Concurrent calls share
   * one dump.
   */
  connections(): Promise<FlowCounts | undefined> {
    this.#counting ??= this.#countConnections().finally(() => {
      this.#counting = undefined;
    });
    return this.#counting;
  }

  async #countConnections(): Promise<FlowCounts | undefined> {
    const served = this.#options.served();
    if (this.#problem !== undefined || this.#options.proxy() !== undefined) return undefined;
    // Other hosts probably have the same firewall, and have already reset connections that the local conntrack still lists.
    if ((!this.#isWanted || this.#paths.blockage !== undefined) && served.size === 0) return undefined;
    // A VIP may have just moved away, as at the end of a drain.
    await this.#work.do(() => this.#follow());
    const addresses = this.#formers.left(this.#options.now()).union(served);
    return addresses.size === 0
      ? { connections: 0, udpFlows: 0 }
      : this.#options.countConnections(addresses).catch(() => undefined);
  }

  get packets(): number {
    return this.#packets;
  }

  /** The kernel removes the rules now, unless systemd keeps the socket that owns them. */
  async close(): Promise<void> {
    this.#stopCounting();
    await this.#work.close();
    this.#paths.close();
    await this.#driver.close();
  }

  /** After a failure, the whole table would have to be sent again. Only `#readCounters()` and a reload retry that. */
  async #follow(): Promise<void> {
    if (this.#problem === undefined) await this.#carryOut();
  }

  async #carryOut(): Promise<void> {
    const { election: electionOf, host, hosts } = this.#options;
    const election = electionOf();
    if (!this.#isWanted) {
      this.#formers.lost();
      this.#problem = undefined;
      await this.#driver.remove();
    }
    // Keep the rules of the previous lbd process until gossip has started.
    if (election === undefined) return;
    if (host() !== this.#view) {
      this.#view = host();
      this.#paths.hostChanged();
      this.#formers.invalidateAll();
    }
    const { swim, ownership } = election;
    const claims = ownership.claims().list();
    this.#formers.update({ members: swim.members(), claims });
    if (this.#isWanted) await this.#change();
    hosts.watch('kept connections', this.#isWanted ? this.#formers.watched : new Set(), 'all');
    const isForwarding =
      (this.#isWanted || this.isSpreading) && claims.length > 0 && this.#options.proxy() === undefined;
    const others = [...swim.members().values()].filter(({ name }) => name !== this.#options.config.host.name);
    this.#paths.update(isForwarding ? others : []);
  }

  async #change(): Promise<void> {
    const removed: Element[] = [];
    const added = new Map<string, Element>();
    const keyOf = ({ map, ip, ifIndex, host }: Element) => `${map} ${ip} ${ifIndex} ${host}`;
    for (;;) {
      const changes = this.#formers.takeChanges(this.#options.now());
      // A host that has just come into use may already be known to be unreachable.
      if (changes === undefined && !this.#formers.probed((ip) => this.#options.hosts.answers(ip))) break;
      if (changes === undefined) continue;
      // A VIP may change again between batches. The kernel rejects the removal of an element that was never added.
      for (const element of changes.removed) if (!added.delete(keyOf(element))) removed.push(element);
      for (const element of changes.added) added.set(keyOf(element), element);
      await nextTurn();
    }
    const failure = await this.#driver.change(removed, [...added.values()]);
    if (failure === undefined) this.#problem = undefined;
    else this.#failed(failure);
  }

  /** The next `#readCounters()` retries. */
  #failed(reason: string): void {
    this.#formers.lost();
    if (this.#problem === undefined) this.#options.logger.warn({ reason }, 'connections.not-kept');
    this.#problem = `${LOSS}: the kernel rejected the rules that keep them (${reason})`;
  }

  async #count(): Promise<void> {
    if (this.#problem !== undefined) return this.#carryOut();
    if (!this.#isWanted || !this.#formers.isInUse) return;
    this.#packets += this.#formers.counted(await this.#driver.elements(), this.#options.now());
    this.#formers.invalidateAll();
    await this.#carryOut();
  }

  /**
   * Undefined if the path is blocked, and for an `[[address]]`: its connections are reset on a move, because the server behind it may
   * have stopped.
   */
  #nicOf(ip: Ip): IfIndex | undefined {
    if (this.#statics.has(ip)) return undefined;
    return this.#paths.nicOf(ip);
  }
}

/** Without gossip, there are no other hosts to forward to. */
function isWanted({ local, gossip }: Config): boolean {
  return local.keepConnections && gossip !== undefined;
}
