import type { AddressAvailability } from '../../../ipam/types.ts';
import type { ServicePort } from '../../../kube/types.ts';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import { NODE_PORTS } from '../../../lib/port-ranges.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import type { isLocalPortOpen } from '../../../sys/sockets/answers-at.ts';
import type { socketsOf } from '../../../sys/sockets/socket-queries.ts';

/**
 * Finds the ports that the host needs on its own IP. kube-proxy captures a Service's port before any program sees the packets, so a
 * Service on port 22 would lock out SSH.
 */

/** Ports that are always reserved for the host, even if nothing listens on them. */
const OF_HOST: ReadonlyMap<string, string> = new Map([
  ['TCP/6443', 'is reserved for the API server'],
  ['TCP/10250', 'is reserved for kubelet'],
]);
const SSH_PORT = 22;
/**
 * Port 22 is free once lbd has seen no listener for this long, and the host has been up as long. lbd checks only while a Service
 * requests the port. A Service that first requests it during an sshd restart gets it, until sshd is back.
 */
export const SSH_GONE_MS = 60_000;
/** How long a probe result is valid. A result of "taken" is used until a new probe replaces it. */
export const ANSWER_COUNTS_MS = 10_000;
/** Drop a "taken" result this long after it expired, because no Service requests the port any more. */
const FORGET_MS = 60_000;

/** Why no Service may have the port, whatever runs on the host. */
export function reservedPort({ protocol, port }: ServicePort): string | undefined {
  if (port >= NODE_PORTS.first && port <= NODE_PORTS.last)
    return `is in the NodePort range, ${NODE_PORTS.first} to ${NODE_PORTS.last}`;
  return OF_HOST.get(`${protocol}/${port}`);
}

/** SSH is the only port that the host takes back from a Service when a program starts listening. */
export function isSshPort({ protocol, port }: ServicePort): boolean {
  return protocol === 'TCP' && port === SSH_PORT;
}

/** The message for a refused port. `reason` is a predicate, such as "is reserved for SSH". */
export function portRefusal({ protocol, port }: ServicePort, ip: Ip, reason: string): string {
  return `${ip} is the host's own address, and its port ${port} (${protocol}) ${reason}`;
}

type Answer = { readonly isTaken: boolean; readonly until: Instant };

type Questions = {
  readonly open: Map<string, () => Promise<boolean>>;
  /** A probe result differed from the previous one. */
  isNew: boolean;
};

export type HostPortsOptions = {
  readonly sockets: typeof socketsOf;
  readonly answersAt: typeof isLocalPortOpen;
  /** The time since the host booted. */
  readonly now: () => Instant;
  /** Called when a port's availability has changed. */
  readonly onChange: () => void;
};

export class HostPorts {
  readonly #options: HostPortsOptions;
  /** The IPs on which the host listens, by protocol and port. Read lazily. */
  #listening: ReadonlyMap<string, ReadonlySet<Ip>> | undefined;
  /** Recent probe results by IP, protocol and port. Bounded by the ports that Services wait for. */
  readonly #answers = new Map<string, Answer>();
  /** Pending probes, grouped by the namespace that waits for them. */
  readonly #toAsk = new Map<string, Questions>();
  #sshSeenAt = instant(0);
  #isAsking = false;

  constructor(options: HostPortsOptions) {
    this.#options = options;
  }

  /** Drops cached state, because programs may have started or stopped. Call once per reconciliation. */
  refresh(): void {
    this.#listening = undefined;
    const now = this.#options.now();
    for (const [key, { isTaken, until }] of this.#answers)
      if (now >= (isTaken ? after(until, FORGET_MS) : until)) this.#answers.delete(key);
  }

  /** Why no Service may get the port now, judging by reservations and listening sockets, without a probe. */
  inUse(asked: ServicePort, ip: Ip): string | undefined {
    const { protocol, port } = asked;
    const reason = reservedPort(asked);
    if (reason !== undefined) return reason;
    const own = this.#listeners().get(`${protocol}/${port}`);
    const any = familyOf(ip) === 'v4' ? ['0.0.0.0' as Ip, '::' as Ip] : ['::' as Ip];
    const isListening = [ip, ...any].some((each) => own?.has(each));
    if (!isSshPort(asked) || !isListening)
      return isListening ? 'is in use by a program on the host' : undefined;
    this.#sshSeenAt = this.#options.now();
    return 'is reserved for SSH';
  }

  /** Whether a Service can get the port. Also probes it, because a pod's `hostPort` has no listening socket on the host. */
  judge(asked: ServicePort, ip: Ip, namespace: string): AddressAvailability {
    const reason = this.inUse(asked, ip);
    if (reason !== undefined) return { kind: 'blocked', reason };
    if (isSshPort(asked) && this.#options.now() < after(this.#sshSeenAt, SSH_GONE_MS))
      return { kind: 'blocked', reason: 'is reserved for SSH until nothing has listened on it for a minute' };
    const { protocol, port } = asked;
    if (protocol !== 'TCP' && protocol !== 'UDP') return { kind: 'usable' };
    const key = `${ip} ${protocol}/${port}`;
    const answer = this.#answers.get(key);
    if (answer === undefined || this.#options.now() >= answer.until) {
      const questions = this.#toAsk.get(namespace) ?? { open: new Map(), isNew: false };
      questions.open.set(key, () => this.#options.answersAt(ip, protocol, port));
      this.#toAsk.set(namespace, questions);
      void this.#ask();
    }
    if (answer === undefined) return { kind: 'unknown' };
    return answer.isTaken
      ? { kind: 'blocked', reason: 'already accepts connections, for example as the hostPort of a pod' }
      : { kind: 'usable' };
  }

  #listeners(): ReadonlyMap<string, ReadonlySet<Ip>> {
    if (this.#listening !== undefined) return this.#listening;
    const found = new Map<string, Set<Ip>>();
    for (const protocol of ['tcp', 'udp'] as const)
      for (const family of ['v4', 'v6'] as const)
        for (const { local, remote } of this.#options.sockets({ protocol, family, port: 'any' })) {
          // A connected UDP socket is a client, not a listener.
          if (remote.port !== 0) continue;
          const key = `${protocol.toUpperCase()}/${local.port}`;
          const known = found.get(key);
          if (known === undefined) found.set(key, new Set([local.ip]));
          else known.add(local.ip);
        }
    this.#listening = found;
    return found;
  }

  /** Probes one port at a time; most reply within a millisecond. Namespaces go round-robin, as one may wait for thousands. */
  async #ask(): Promise<void> {
    if (this.#isAsking) return;
    this.#isAsking = true;
    for (const [namespace, questions] of this.#toAsk) {
      for (const [key, ask] of questions.open.entries().take(1)) {
        const isTaken = await ask();
        questions.isNew ||= this.#answers.get(key)?.isTaken !== isTaken;
        this.#answers.set(key, { isTaken, until: after(this.#options.now(), ANSWER_COUNTS_MS) });
        questions.open.delete(key);
      }
      // Move the namespace to the end of the map, where this loop visits it again.
      this.#toAsk.delete(namespace);
      if (questions.open.size > 0) this.#toAsk.set(namespace, questions);
      else if (questions.isNew) this.#options.onChange();
    }
    this.#isAsking = false;
  }
}
