import type { NodeName } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { SimHost } from './host.ts';
import type { Link } from './lan-plan.ts';
import { Reactions, type SimNodes } from './reactions.ts';
import type { World } from './world.ts';

/**
 * A client of a Service with one pod on each host, and models of kube-proxy, conntrack and the node controller. The client has one TCP
 * connection and one UDP flow to each pod through each VIP, so two runs can be compared connection by connection.
 */

const TICK_MS = 20;
/** Kubernetes marks a node not ready after this long. Its real 40 to 50 s would only make the runs longer. */
export const NOT_READY_AFTER_MS = 12_000;

/** From best to worst. */
export const FATES = ['works', 'reset', 'hangs'] as const;
export type Fate = (typeof FATES)[number];

export type Losses = {
  /** By VIP and pod. */
  readonly tcp: ReadonlyMap<string, Fate>;
  /** The UDP flows that got another pod or source address. */
  readonly movedUdp: ReadonlySet<string>;
  /** The time during which new connections got no answer, weighted by their share, for the worst VIP. */
  readonly unansweredMs: number;
};

/** `entry`: the host whose conntrack has it. `boots`: of those two hosts when it began. */
type Flow = { readonly vip: Ip; readonly entry: SimHost; readonly pod: SimHost; readonly boots: string };

export class Traffic {
  readonly #world: World;
  readonly #podLink: Link;
  readonly #hasReactions: boolean;
  readonly #reactions = new Map<SimHost, Reactions>();
  readonly #flows = new Map<string, Flow>();
  readonly #tcp = new Map<string, Fate>();
  readonly #movedUdp = new Set<string>();
  readonly #unansweredMs = new Map<Ip, number>();
  /** When each kubelet last reached the API server, which is on the pod network. */
  readonly #reportedAt = new Map<SimHost, number>();
  readonly #boots = new Map<SimHost, number>();
  readonly deleted = new Set<SimHost>();

  constructor(world: World, vips: readonly Ip[], podLink: Link, hasReactions: boolean) {
    this.#world = world;
    this.#podLink = podLink;
    this.#hasReactions = hasReactions;
    for (const vip of vips) {
      const entry = this.#ownerOf(vip);
      if (entry === undefined) throw new Error(`${vip} has no owner`);
      this.#unansweredMs.set(vip, 0);
      for (const pod of world.hosts)
        this.#flows.set(`${vip} ${pod.name}`, { vip, entry, pod, boots: this.#bootsOf(entry, pod) });
    }
    this.#tick();
  }

  /** The host has lost its pod and its conntrack entries. */
  booted(host: SimHost): void {
    this.#boots.set(host, (this.#boots.get(host) ?? 0) + 1);
  }

  get losses(): Losses {
    return {
      tcp: this.#tcp,
      movedUdp: this.#movedUdp,
      unansweredMs: Math.max(...this.#unansweredMs.values()),
    };
  }

  #tick(): void {
    const world = this.#world;
    for (const host of world.hosts)
      if (host.isUp && world.lanOf(this.#podLink).isIntact(host.portOn(this.#podLink)))
        this.#reportedAt.set(host, world.now);
    if (this.#hasReactions) for (const host of world.hosts) this.#react(host);
    for (const [name, flow] of this.#flows) {
      const sweep = this.#reactions.get(flow.entry)?.sweepOf(flow.pod);
      if (this.#tcp.get(name) !== 'reset') this.#tcp.set(name, sweep === 'all' ? 'reset' : this.#send(flow));
      const isElsewhere = (this.#ownerOf(flow.vip) ?? flow.entry) !== flow.entry;
      if (isElsewhere || !this.#isReady(flow.pod) || sweep === 'udp' || sweep === 'all')
        this.#movedUdp.add(name);
    }
    for (const [vip, ms] of this.#unansweredMs)
      this.#unansweredMs.set(vip, ms + TICK_MS * this.#lostShare(vip));
    world.queue.in(TICK_MS, () => this.#tick());
  }

  #react(host: SimHost): void {
    const { process } = host;
    if (process === undefined) return void this.#reactions.delete(host);
    const known = this.#reactions.get(host);
    const reactions = known?.process === process ? known : new Reactions(host, process);
    this.#reactions.set(host, reactions);
    if (host.isRunning) reactions.update(this.#nodes());
  }

  #nodes(): SimNodes {
    const nodeOf = (host: SimHost) => ({
      ready: this.#isReady(host),
      isOutOfService: false,
      bootId: String(this.#boots.get(host)),
      internalIps: [host.endpointOn(this.#podLink).ip],
    });
    const present = this.#world.hosts.filter((host) => !this.deleted.has(host));
    return new Map(present.map((host) => [host.name as NodeName, nodeOf(host)]));
  }

  /** What becomes of a packet of an established connection. */
  #send({ vip, entry, pod, boots }: Flow): Fate {
    let at = this.#ownerOf(vip);
    for (let hops = 0; at !== undefined && at !== entry; hops++) {
      const next: SimHost | undefined = this.#reactions
        .get(at)
        ?.nextHost(hops === 0 ? 'last-host' : 'host-before', vip);
      if (next === undefined || hops > this.#world.hosts.length) return 'reset';
      at = this.#reaches(at, next, 'data') ? next : undefined;
    }
    if (at === undefined || !this.#reaches(at, pod, this.#podLink)) return 'hangs';
    return boots === this.#bootsOf(entry, pod) ? 'works' : 'reset';
  }

  /** The share of new connections that get no answer now. */
  #lostShare(vip: Ip): number {
    const owner = this.#ownerOf(vip);
    if (owner === undefined) return 1;
    const ready = this.#world.hosts.filter((host) => this.#isReady(host));
    const pods = ready.filter((pod) => this.#reactions.get(owner)?.sweepOf(pod) === undefined);
    if (pods.length === 0) return 1;
    return pods.filter((pod) => !this.#reaches(owner, pod, this.#podLink)).length / pods.length;
  }

  /** The host that gets the client's packets, if it answers for the VIP. */
  #ownerOf(vip: Ip): SimHost | undefined {
    const index = this.#world.client.servingHost(vip);
    return index === undefined ? undefined : this.#world.host(index);
  }

  #reaches(from: SimHost, to: SimHost, link: Link): boolean {
    const [lan, one, other] = [this.#world.lanOf(link), from.portOn(link), to.portOn(link)];
    return from === to || (to.isUp && lan.passes(one, other) && lan.passes(other, one));
  }

  #isReady(host: SimHost): boolean {
    return (
      !this.deleted.has(host) && this.#world.now - (this.#reportedAt.get(host) ?? 0) < NOT_READY_AFTER_MS
    );
  }

  #bootsOf(...hosts: readonly SimHost[]): string {
    return hosts.map((host) => this.#boots.get(host)).join();
  }
}
