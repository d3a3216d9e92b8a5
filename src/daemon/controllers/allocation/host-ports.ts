import type { AddressAvailability } from '../../../ipam/types.ts';
import type { ServicePort } from '../../../kube/types.ts';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import { NODE_PORTS } from '../../../lib/port-ranges.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import type { isLocalPortOpen } from '../../../sys/sockets/answers-at.ts';
import type { socketsOf } from '../../../sys/sockets/socket-queries.ts';

/**
 * The ports of the host's own address that the host needs itself. kube-proxy takes packets for a Service before any program of the host
 * gets them: with port 22, nobody could log in any more.
 */

/** They stay with the host, whether something listens there now or not. */
const OF_HOST: ReadonlyMap<string, string> = new Map([
  ['TCP/6443', 'is reserved for the API server'],
  ['TCP/10250', 'is reserved for kubelet'],
]);
const SSH_PORT = 22;
/**
 * Port 22 is free once lbd has seen no listener there for this long, and the host has been up as long. lbd looks only while a Service asks
 * for the port. One that first asks during a restart of sshd gets it, and loses it when sshd is back.
 */
export const SSH_GONE_MS = 60_000;
/** How long the answer of a port counts. That something has the port counts until lbd knows better. */
export const ANSWER_COUNTS_MS = 10_000;
/** No Service asks for the port any more. */
const FORGET_MS = 60_000;

/** Why no Service can have the port, whatever runs on the host. */
export function reservedPort({ protocol, port }: ServicePort): string | undefined {
  if (port >= NODE_PORTS.first && port <= NODE_PORTS.last)
    return `is in the NodePort range, ${NODE_PORTS.first} to ${NODE_PORTS.last}`;
  return OF_HOST.get(`${protocol}/${port}`);
}

/** Whether the host takes the port back from a Service when one of its programs listens there. */
export function isSshPort({ protocol, port }: ServicePort): boolean {
  return protocol === 'TCP' && port === SSH_PORT;
}

/** `reason`: what this file says of the port. */
export function portRefusal({ protocol, port }: ServicePort, ip: Ip, reason: string): string {
  return `${ip} is the host's own address, and its port ${port} (${protocol}) ${reason}`;
}

type Answer = { readonly isTaken: boolean; readonly until: Instant };

type Questions = {
  readonly open: Map<string, () => Promise<boolean>>;
  /** An answer differed from the one before. */
  isNew: boolean;
};

export type HostPortsOptions = {
  readonly sockets: typeof socketsOf;
  readonly answersAt: typeof isLocalPortOpen;
  /** Since the host booted. */
  readonly now: () => Instant;
  /** Another verdict than before holds for a port. */
  readonly onChange: () => void;
};

export class HostPorts {
  readonly #options: HostPortsOptions;
  /** The addresses on which the host listens, by protocol and port; undefined until somebody asks. */
  #listening: ReadonlyMap<string, ReadonlySet<Ip>> | undefined;
  /** What answered lately, by address, protocol and port. Bounded by the ports that Services wait for. */
  readonly #answers = new Map<string, Answer>();
  /** The ports to ask, by the namespace that waits for them, and with the keys of `#answers`. */
  readonly #toAsk = new Map<string, Questions>();
  #sshSeenAt = instant(0);
  #isAsking = false;

  constructor(options: HostPortsOptions) {
    this.#options = options;
  }

  /** Call this before each plan: programs of the host may have come and gone. */
  refresh(): void {
    this.#listening = undefined;
    const now = this.#options.now();
    for (const [key, { isTaken, until }] of this.#answers)
      if (now >= (isTaken ? after(until, FORGET_MS) : until)) this.#answers.delete(key);
  }

  /** Why no Service should get the port now, as far as lbd knows without asking there. */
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

  /** Whether a Service can get the port. lbd also asks there, because the pods with a `hostPort` are in no list of the host. */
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
          // A UDP socket with another end is a client's.
          if (remote.port !== 0) continue;
          const key = `${protocol.toUpperCase()}/${local.port}`;
          const known = found.get(key);
          if (known === undefined) found.set(key, new Set([local.ip]));
          else known.add(local.ip);
        }
    this.#listening = found;
    return found;
  }

  /** One port after the other: most answer within a fraction of a millisecond. Namespaces take turns, as one may wait for thousands. */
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
      // To the end of the map, where this loop meets it again.
      this.#toAsk.delete(namespace);
      if (questions.open.size > 0) this.#toAsk.set(namespace, questions);
      else if (questions.isNew) this.#options.onChange();
    }
    this.#isAsking = false;
  }
}
