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

/** How often lbd reads which rules are used, and tries again after the kernel refused them. */
const COUNT_EVERY_S = 60;
const LOSS = 'connections are reset when a layer 2 VIP moves';

export type KeptConnectionsOptions = {
  readonly config: Config;
  /** Undefined until the host gossips. */
  readonly election: () => Election | undefined;
  readonly host: () => HostView;
  /** Whether this host has the local address. */
  readonly isHeld: (ip: Ip) => boolean;
  readonly hosts: Pick<PeerHosts, 'watch' | 'answers'>;
  readonly driver: Pick<FormerHostDriver, 'elements' | 'change' | 'remove' | 'close'>;
  readonly countConnections: typeof countConnections;
  readonly tryForwarding: ForwardingPathsOptions['tryForwarding'];
  /** What serves Services on this host by eBPF. Then lbd's rules have no effect, and conntrack knows no connections. */
  readonly proxy: () => EbpfProxy | undefined;
  /** Addresses of other hosts whose connections this one serves as well. */
  readonly served: () => ReadonlySet<Ip>;
  /** Whether an earlier lbd ran on this host since its boot, and could forward traffic. */
  readonly ranBefore: () => boolean;
  /** `mayForward()` has changed. */
  readonly onPaths: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Keeps the connections to local addresses when these move: carries out in the kernel what `FormerHosts` decides. */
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
  /** Packets that were passed on to other hosts since this lbd started. */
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

  /** Goes on with the rules of the previous lbd. Call it when lbd knows which addresses the kernel has. */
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

  /** Addresses went from one host to another. */
  moved(moves: readonly Move[]): void {
    this.#formers.moved(moves);
    const self = this.#options.config.host.name;
    // The firewall may have changed since the last trial.
    if (moves.some(({ from, to }) => from === self || to === self)) this.#paths.retry();
    this.schedule();
  }

  /** Members, claims or the host itself may have changed. */
  schedule(): void {
    this.#work.schedule();
  }

  /** A host has stopped answering, or answers again. Until the rules are back, each packet for it resets a connection. */
  answersChanged(): void {
    if (this.#formers.watched.size > 0) this.#work.scheduleNow();
  }

  /** For `spread`: false if this host's firewall drops the packets for this VIP that `dup` forwards. Their connections would hang. */
  mayForward(vip: Ip): boolean {
    // The subnet may be new to the trials.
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

  /** Why the connections to a local address end when it moves; undefined when they go on, and when no other host could take one. */
  get loss(): string | undefined {
    const election = this.#options.election();
    if (election === undefined || election.swim.members().size < 2) return undefined;
    if (election.ownership.claims().size === 0) return undefined;
    if (this.#problem !== undefined) return this.#problem;
    const proxy = this.#options.proxy();
    if (proxy !== undefined) return `${LOSS}: ${EBPF_MOVES[proxy]}`;
    return this.#isWanted ? this.#paths.blockage : `${LOSS}: [local] keep_connections is false`;
  }

  /** The host that serves the connections to `ip` that began before this host got it: its name, or its address if lbd ended there. */
  formerHostOf(ip: Ip): string | undefined {
    return this.#formers.formerHostOf(ip);
  }

  /**
   * The connections and UDP flows through this host whose address is on another host now; undefined when lbd cannot tell. Several callers at a time
   * get the same count.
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
    // Other hosts probably have the same firewall, and have reset connections that conntrack here still lists.
    if ((!this.#isWanted || this.#paths.blockage !== undefined) && served.size === 0) return undefined;
    // An address may have left a moment ago, as at the end of a drain.
    await this.#work.do(() => this.#follow());
    const addresses = this.#formers.left(this.#options.now()).union(served);
    return addresses.size === 0
      ? { connections: 0, udpFlows: 0 }
      : this.#options.countConnections(addresses).catch(() => undefined);
  }

  /** How many packets this host passed on to others since lbd started here. */
  get packets(): number {
    return this.#packets;
  }

  /** Without a service manager that keeps the socket, the rules end here. */
  async close(): Promise<void> {
    this.#stopCounting();
    await this.#work.close();
    this.#paths.close();
    await this.#driver.close();
  }

  /** After a refusal, the kernel would get the whole table again: only `#count()` and a reload do that. */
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
    // The previous lbd's rules stay until this one has begun to gossip.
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
      // A host that has just come into use may be known to be silent already.
      if (changes === undefined && !this.#formers.probed((ip) => this.#options.hosts.answers(ip))) break;
      if (changes === undefined) continue;
      // An address may change again between two turns. The kernel refuses to remove an element that it never got.
      for (const element of changes.removed) if (!added.delete(keyOf(element))) removed.push(element);
      for (const element of changes.added) added.set(keyOf(element), element);
      await nextTurn();
    }
    const failure = await this.#driver.change(removed, [...added.values()]);
    if (failure === undefined) this.#problem = undefined;
    else this.#failed(failure);
  }

  /** The next `#count()` tries again. */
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

  /** Undefined for an address of [[address]], whose connections end when it moves: what it is for may have ended. Also where the path is blocked. */
  #nicOf(ip: Ip): IfIndex | undefined {
    if (this.#statics.has(ip)) return undefined;
    return this.#paths.nicOf(ip);
  }
}

/** Without gossip, a host knows no other one. */
function isWanted({ local, gossip }: Config): boolean {
  return local.keepConnections && gossip !== undefined;
}
