import type { MemberName } from '../../../../election/types.ts';
import type { HostView } from '../../../../iface/host/nic-selection.ts';
import type { WireClaim } from '../../../../iface/wire/wire-claims.ts';
import { isIgnoredByKubeProxy } from '../../../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../../../kube/types.ts';
import type { Ip, Prefix } from '../../../../lib/ip.ts';
import type { Instant } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { askHost, type SendFrame } from '../../forwarding/ask-host.ts';
import { NodeAnswers } from '../node-answers.ts';
import { addressIn, type NodeWithoutLbd } from '../nodes-without-lbd.ts';
import type { PlainNode } from '../spread-plan.ts';

/** Where kube-proxy says that it is well. It opens the port shortly before it has written rules. */
const KUBE_PROXY_HEALTH_PORT = 10_256;
/** All nodes have the normal weight. */
const WEIGHT = 100;

export type PlainNodesOptions = {
  readonly host: () => HostView;
  /** Empty while no address is served by several hosts. */
  readonly known: () => readonly NodeWithoutLbd[];
  readonly send: SendFrame;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  /** A node that refuses the connection is there, too. Undefined without an answer. */
  readonly connect: (ip: Ip, port: number) => Promise<'accepted' | 'refused' | undefined>;
  /** A node has fallen silent, or answers again. */
  readonly onChange: () => void;
  readonly now: () => Instant;
};

/** The nodes without lbd in the subnets of this host, and whether they are there: runs `NodeAnswers`. */
export class PlainNodes {
  readonly #options: PlainNodesOptions;
  readonly #answers = new NodeAnswers();
  readonly #timer = new DeadlineTimer(() => this.#ask());
  #known: readonly NodeWithoutLbd[] = [];
  /** The addresses of those that this host asks. */
  #near: ReadonlySet<Ip> = new Set();
  /** These, and some nodes with lbd. */
  #asked: ReadonlySet<Ip> = new Set();
  #healthPort = KUBE_PROXY_HEALTH_PORT;

  constructor(options: PlainNodesOptions) {
    this.#options = options;
  }

  /**
   * Reads which nodes there are. `isOwner`: this host may have to pass connections on to them, so it asks them. `witnesses`: nodes with lbd in its
   * subnets. It asks them, too: an answer shows that this host is not cut off.
   */
  update(isOwner: boolean, witnesses: readonly Ip[]): void {
    const { known, host, now } = this.#options;
    this.#known = known();
    const subnets = isOwner ? host().nics.flatMap((nic) => nic.subnets) : [];
    const near = this.#usable.flatMap((node) => subnets.flatMap((subnet) => addressIn(node, subnet) ?? []));
    if (near.length > 0) this.#healthPort = this.#findHealthPort();
    this.#near = new Set(near);
    this.#asked = new Set(near.length === 0 ? [] : [...near, ...witnesses]);
    this.#answers.update(this.#asked, now());
    this.#timer.set(this.#answers.deadline());
  }

  /** kube-proxy opens the port of such a Service on every node, when it has written its first rules. */
  #findHealthPort(): number {
    for (const { healthCheckNodePort, labels } of this.#options.services().values())
      if (healthCheckNodePort !== undefined && !isIgnoredByKubeProxy(labels)) return healthCheckNodePort;
    return KUBE_PROXY_HEALTH_PORT;
  }

  /** With or without an answer. */
  get known(): readonly NodeWithoutLbd[] {
    return this.#known;
  }

  get #usable(): readonly NodeWithoutLbd[] {
    return this.#known.filter(({ isExcluded }) => !isExcluded);
  }

  /** False while this host does not know yet which of them are there. */
  get isSettled(): boolean {
    return this.#answers.isSettled;
  }

  /** Those that do not answer this host. */
  get silent(): readonly Ip[] {
    return [...this.#near].filter((ip) => !this.#answers.isThere(ip)).sort();
  }

  /** The nodes in a subnet. They are there by what this host sees itself, or else by the word of the owner: `isSilent`. */
  in(subnet: Prefix, isSilent?: (ip: Ip) => boolean): readonly PlainNode[] {
    return this.#usable.flatMap((node) => {
      const ip = addressIn(node, subnet);
      const mac = ip && this.#answers.macOf(ip);
      if (ip === undefined) return [];
      const isThere = isSilent === undefined ? this.#answers.isThere(ip) : !isSilent(ip);
      return [{ name: node.name as MemberName, weight: WEIGHT, ip, mac, isThere, isLast: node.isLast }];
    });
  }

  /** A station on the wire says that it has an address. */
  heard({ ip, mac, kind }: WireClaim): void {
    if (kind !== 'has' || !this.#asked.has(ip)) return;
    if (this.#answers.heard(ip, mac, this.#options.now())) this.#options.onChange();
    this.#timer.set(this.#answers.deadline());
  }

  /** Asks nobody until the next `update()`. */
  close(): void {
    this.#known = [];
    this.#near = new Set();
    this.#asked = new Set();
    this.#answers.update(this.#asked, this.#options.now());
    this.#timer.set(this.#answers.deadline());
  }

  #ask(): void {
    const { host, send, onChange, now } = this.#options;
    const { ask, isNews } = this.#answers.advance(now());
    for (const { ip, mac, byArp, byPort } of ask) {
      if (byArp) askHost(ip, mac, host(), send);
      if (byPort) void this.#connect(ip);
    }
    this.#timer.set(this.#answers.deadline());
    if (isNews) onChange();
  }

  async #connect(ip: Ip): Promise<void> {
    const { connect, now, onChange } = this.#options;
    const answer = await connect(ip, this.#healthPort);
    if (answer !== undefined && this.#answers.reached(ip, answer === 'accepted', now())) onChange();
  }
}
