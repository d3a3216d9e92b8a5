/**
 * Finds the ports that the host needs on its own IP. kube-proxy captures a Service's port before any program sees the packets, so a
 * Service on port 22 would lock out SSH.
 *
 * Host processes are found by their listening sockets. A `hostPort` pod has none, so lbd connects to the port: at the host's IP, or at
 * 127.0.0.2 once a Service has that IP and kube-proxy answers there (`host-pool.ts`). The checks miss:
 *
 *   - a pod that is just starting
 *   - once a Service has the IP, a pod that binds only one `hostIP`, and any `hostPort` pod if the Service is IPv6 only
 *   - a busy port that a Service added while lbd was stopped, unless its sharing record shows that the port is new
 */

import type { AddressAvailability } from '../../../ipam/types.ts';
import type { ServicePort } from '../../../kube/types.ts';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import { NODE_PORTS } from '../../../lib/port-ranges.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import { listeningSockets } from '../../../sys/sockets/listening-sockets.ts';
import type { isLocalPortOpen } from '../../../sys/sockets/port-probe.ts';
import type { socketsOf } from '../../../sys/sockets/socket-queries.ts';

/** Ports that are always reserved for the host, even if nothing listens on them. */
const RESERVED_PORTS: ReadonlyMap<string, string> = new Map([
  ['TCP/6443', 'is reserved for the API server'],
  ['TCP/10250', 'is reserved for kubelet'],
]);
const SSH_PORT = 22;
/**
 * How long port 22 must have had no listener, and the host must have been up, before a Service may get it. lbd looks for a listener
 * only while a Service requests the port. So a request during an sshd restart can succeed, until sshd is back.
 */
export const SSH_GRACE_MS = 60_000;
/** How long the result of a port probe is valid. After that, lbd probes again and uses the old result meanwhile. */
export const PROBE_TTL_MS = 10_000;
/** How long lbd remembers a busy port after its probe result has expired. Without a new probe, no Service requests the port any more. */
const FORGET_TAKEN_PORT_MS = 60_000;

/** Why no Service may have the port, whatever runs on the host. */
export function whyReserved({ protocol, port }: ServicePort): string | undefined {
  if (port >= NODE_PORTS.first && port <= NODE_PORTS.last)
    return `is in the NodePort range, ${NODE_PORTS.first} to ${NODE_PORTS.last}`;
  return RESERVED_PORTS.get(`${protocol}/${port}`);
}

/** Whether this is TCP port 22, the only port that the host takes back from a Service when a program starts listening on it. */
export function isSshPort({ protocol, port }: ServicePort): boolean {
  return protocol === 'TCP' && port === SSH_PORT;
}

/** The message for a port that a Service may not have. `reason` completes the sentence, as in "is reserved for SSH". */
export function portRefusal({ protocol, port }: ServicePort, ip: Ip, reason: string): string {
  return `${ip} is the host's own address, and its port ${port} (${protocol}) ${reason}`;
}

type ProbeResult = { readonly isTaken: boolean; readonly until: Instant };

type ProbeQueue = {
  readonly pending: Map<string, () => Promise<boolean>>;
  /** A probe in this queue found that a port became free or busy. lbd reconciles when the queue is empty. */
  hasChanged: boolean;
};

export type HostPortsOptions = {
  readonly sockets: typeof socketsOf;
  readonly isPortOpen: typeof isLocalPortOpen;
  /** The time since the host booted. */
  readonly now: () => Instant;
  readonly onChange: () => void;
};

export class HostPorts {
  readonly #options: HostPortsOptions;
  /** The IPs on which the host listens, by protocol and port. Read lazily. */
  #listenersCache: ReadonlyMap<string, ReadonlySet<Ip>> | undefined;
  /** Recent results of port probes, by IP, protocol and port. Bounded by the ports that Services wait for. */
  readonly #probeResults = new Map<string, ProbeResult>();
  /** The port probes that wait to run, grouped by the namespace of the Service that requests the port. */
  readonly #probeQueues = new Map<string, ProbeQueue>();
  #sshSeenAt = instant(0);
  #isProbing = false;

  constructor(options: HostPortsOptions) {
    this.#options = options;
  }

  /** Forgets the listening sockets and expired probe results, as programs may have started or stopped. Call once per reconciliation. */
  refresh(): void {
    this.#listenersCache = undefined;
    const now = this.#options.now();
    for (const [key, { isTaken, until }] of this.#probeResults)
      if (now >= (isTaken ? after(until, FORGET_TAKEN_PORT_MS) : until)) this.#probeResults.delete(key);
  }

  /** Why no Service may get the port now: it is reserved for the host, or a program listens on it. Sends no probe. */
  whyInUse(servicePort: ServicePort, ip: Ip): string | undefined {
    const { protocol, port } = servicePort;
    const reason = whyReserved(servicePort);
    if (reason !== undefined) return reason;
    const boundIps = this.#readListeners().get(`${protocol}/${port}`);
    const wildcards = familyOf(ip) === 'v4' ? ['0.0.0.0' as Ip, '::' as Ip] : ['::' as Ip];
    const isListening = [ip, ...wildcards].some((each) => boundIps?.has(each));
    if (!isSshPort(servicePort) || !isListening)
      return isListening ? 'is in use by a program on the host' : undefined;
    this.#sshSeenAt = this.#options.now();
    return 'is reserved for SSH';
  }

  /** Whether a Service can get the port. Also tries to connect to it, because a pod's `hostPort` has no listening socket on the host. */
  availabilityOf(servicePort: ServicePort, ip: Ip, namespace: string): AddressAvailability {
    const reason = this.whyInUse(servicePort, ip);
    if (reason !== undefined) return { kind: 'blocked', reason };
    if (isSshPort(servicePort) && this.#options.now() < after(this.#sshSeenAt, SSH_GRACE_MS))
      return { kind: 'blocked', reason: 'is reserved for SSH until nothing has listened on it for a minute' };
    const { protocol, port } = servicePort;
    if (protocol !== 'TCP' && protocol !== 'UDP') return { kind: 'usable' };
    const key = `${ip} ${protocol}/${port}`;
    const result = this.#probeResults.get(key);
    if (result === undefined || this.#options.now() >= result.until) {
      const queue = this.#probeQueues.get(namespace) ?? { pending: new Map(), hasChanged: false };
      queue.pending.set(key, () => this.#options.isPortOpen(ip, protocol, port));
      this.#probeQueues.set(namespace, queue);
      void this.#runProbes();
    }
    if (result === undefined) return { kind: 'unknown' };
    return result.isTaken
      ? { kind: 'blocked', reason: 'already accepts connections, for example as the hostPort of a pod' }
      : { kind: 'usable' };
  }

  #readListeners(): ReadonlyMap<string, ReadonlySet<Ip>> {
    if (this.#listenersCache !== undefined) return this.#listenersCache;
    const listeners = new Map<string, Set<Ip>>();
    for (const { protocol, port, ip } of listeningSockets(this.#options.sockets)) {
      const key = `${protocol}/${port}`;
      listeners.set(key, (listeners.get(key) ?? new Set<Ip>()).add(ip));
    }
    this.#listenersCache = listeners;
    return listeners;
  }

  /** Runs the queued port probes one at a time, about 1 ms each. Serves namespaces round-robin, as one may have thousands of probes. */
  async #runProbes(): Promise<void> {
    if (this.#isProbing) return;
    this.#isProbing = true;
    for (const [namespace, queue] of this.#probeQueues) {
      for (const [key, probe] of queue.pending.entries().take(1)) {
        const isTaken = await probe();
        queue.hasChanged ||= this.#probeResults.get(key)?.isTaken !== isTaken;
        this.#probeResults.set(key, { isTaken, until: after(this.#options.now(), PROBE_TTL_MS) });
        queue.pending.delete(key);
      }
      // Move the namespace to the end of the map, where this loop visits it again.
      this.#probeQueues.delete(namespace);
      if (queue.pending.size > 0) this.#probeQueues.set(namespace, queue);
      else if (queue.hasChanged) this.#options.onChange();
    }
    this.#isProbing = false;
  }
}
