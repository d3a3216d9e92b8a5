/** Runs a DHCP client for each Service. It uses packet sockets, because UDP port 68 belongs to the host's own client. */

import { DROP_OTHER_HOST, type FrameProtocol, FrameSockets } from '../../../iface/io/frame-sockets.ts';
import type { IfIndex } from '../../../iface/types.ts';
import type { RecordedLease } from '../../../lib/allocated-message.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Mac } from '../../../lib/mac.ts';
import type { Random } from '../../../lib/prng.ts';
import { earliest, type Instant, latest, NEVER } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { ETH_P_IP, IPPROTO_UDP } from '../../../sys/constants.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import {
  assemble,
  DROP,
  INDEX_IP_HEADER,
  JUMP_EQUAL,
  JUMP_SET,
  KEEP_ALL,
  LOAD_BYTE,
  LOAD_HALF,
  LOAD_HALF_INDEXED,
  RETURN,
} from '../../../sys/sockets/bpf.ts';
import {
  CLIENT_PORT,
  type DhcpIdentity,
  type DhcpReply,
  type DhcpRequest,
  decodeDhcp,
  encodeDhcp,
} from '../dhcp-codec.ts';
import {
  type GrantedLease,
  initialLease,
  isObsolete,
  type Lease,
  type LeaseEvent,
  type LeaseRequest,
  stepLease,
} from '../lease.ts';
import { Outbox } from '../outbox.ts';

export type WantedLease = {
  readonly serviceKey: string;
  readonly identity: DhcpIdentity;
  /** The NIC on which to send requests. Undefined while there is none. */
  readonly nic: { readonly ifIndex: IfIndex; readonly mac: Mac } | undefined;
  readonly request: LeaseRequest;
  /** Whether the Service can use an offered address other than the requested one. */
  readonly isUsable: (ip: Ip) => boolean;
  /** Returns the DHCP lease that is recorded in the Service's status, which survives restarts and failovers. */
  readonly recordedLease?: () => RecordedLease | undefined;
};

export type DhcpClientOptions = {
  readonly logger: Logger;
  readonly random: Random;
  /** Called when a lease is granted, expires or is refused, or when no server responds. Never called from within `setLeases()`. */
  readonly onChange: () => void;
  /** Replaces the packet sockets in tests. */
  readonly sockets?: Sockets;
};

type Sockets = Pick<FrameSockets<DhcpReply>, 'watch' | 'unwatch' | 'send' | 'close'>;
type Frame = { readonly nic: NonNullable<WantedLease['nic']>; readonly bytes: Uint8Array };

type LeaseEntry = {
  wanted: WantedLease;
  lease: Lease;
  /** The lease's state as a string, as of the last step of its state machine. It is compared to detect changes. */
  fingerprint: string;
};

const FRAGMENT_OFFSET = 0x1fff;
/** Matches IPv4 UDP packets to port 68. Offsets start at the Ethernet header. */
const DHCP_PROTOCOL: FrameProtocol<DhcpReply> = {
  name: 'dhcp',
  etherType: ETH_P_IP,
  filter: assemble([
    ...DROP_OTHER_HOST,
    [LOAD_BYTE, 0, 0, 14 + 9],
    [JUMP_EQUAL, 0, 6, IPPROTO_UDP],
    [LOAD_HALF, 0, 0, 14 + 6],
    [JUMP_SET, 4, 0, FRAGMENT_OFFSET],
    [INDEX_IP_HEADER, 0, 0, 14],
    [LOAD_HALF_INDEXED, 0, 0, 14 + 2],
    [JUMP_EQUAL, 0, 1, CLIENT_PORT],
    [RETURN, 0, 0, KEEP_ALL],
    [RETURN, 0, 0, DROP],
  ]),
  decode: decodeDhcp,
};

export class DhcpClient {
  readonly #options: DhcpClientOptions;
  readonly #sockets: Sockets;
  readonly #outbox = new Outbox<Frame>();
  /** The DHCP leases, keyed by client MAC (`chaddr`). Bounded by what `setLeases()` receives. */
  readonly #leasesByMac = new Map<Mac, LeaseEntry>();
  #watchedNics: ReadonlySet<IfIndex> = new Set();
  readonly #timer = new DeadlineTimer(() => this.#onTimer());

  constructor(options: DhcpClientOptions) {
    this.#options = options;
    this.#sockets =
      options.sockets ??
      new FrameSockets({
        logger: options.logger,
        protocols: [DHCP_PROTOCOL],
        onFrame: (ifIndex, reply) => this.#onReply(ifIndex, reply),
      });
  }

  /** Sets the DHCP leases to maintain, and forgets all others. A forgotten lease is also released if its Service no longer has the VIP. */
  setLeases(all: readonly WantedLease[], isUnused: (name: string, ip: Ip) => boolean): void {
    const wanted = new Map(all.map((each) => [each.identity.mac, each]));
    // Release old leases before requesting new ones, because another Service may now have the same address.
    for (const [mac, entry] of this.#leasesByMac) {
      if (wanted.has(mac)) continue;
      this.#leasesByMac.delete(mac);
      const { granted } = entry.lease;
      if (granted !== undefined && isUnused(entry.wanted.serviceKey, granted.ip))
        this.#release(entry, granted);
    }
    const now = bootTimeMs();
    for (const [mac, each] of wanted) {
      const existing = this.#leasesByMac.get(mac);
      if (existing === undefined || isObsolete(existing.lease, existing.wanted.request, each.request)) {
        const lease = initialLease(now);
        this.#leasesByMac.set(mac, { wanted: each, lease, fingerprint: fingerprintOf(lease, now) });
      } else existing.wanted = each;
    }
    this.#updateSockets();
    this.#setTimer();
  }

  leaseOf(mac: Mac): Lease | undefined {
    return this.#leasesByMac.get(mac)?.lease;
  }

  /** Renews a DHCP lease as soon as the rate limit allows, even if it is not due. Call it when the lease's VIP moves to this host. */
  renewNow(mac: Mac): void {
    const entry = this.#leasesByMac.get(mac);
    if (entry !== undefined) this.#dispatchEvent([entry], { kind: 'moved-here' });
  }

  /** Declines the leased address because another machine uses it, and requests a new one. */
  decline(mac: Mac): void {
    const entry = this.#leasesByMac.get(mac);
    if (entry !== undefined) this.#stepLease(entry, { kind: 'found-taken' });
    this.#setTimer();
  }

  close(): void {
    this.#timer.close();
    this.#leasesByMac.clear();
    this.#sockets.close();
  }

  /** Opens sockets on the NICs of all leases, and on NICs that still have queued releases. */
  #updateSockets(): void {
    const all = [...this.#outbox.queued, ...this.#leasesByMac.values().map(({ wanted }) => wanted)];
    const nics = new Map(all.flatMap(({ nic }) => (nic === undefined ? [] : [[nic.ifIndex, nic.mac]])));
    for (const ifIndex of this.#watchedNics) if (!nics.has(ifIndex)) this.#sockets.unwatch(ifIndex);
    for (const [ifIndex, mac] of nics) this.#sockets.watch(ifIndex, mac);
    this.#watchedNics = new Set(nics.keys());
  }

  #onReply(ifIndex: IfIndex, reply: DhcpReply): void {
    const entry = this.#leasesByMac.get(reply.clientMac);
    if (entry?.lease.xid !== reply.xid || entry.wanted.nic?.ifIndex !== ifIndex) return;
    this.#dispatchEvent([entry], { kind: 'answered', reply });
  }

  #onTimer(): void {
    const isWaiting = this.#outbox.queued.length > 0;
    this.#sendQueued();
    if (isWaiting) this.#updateSockets();
    const dueFirst = [...this.#leasesByMac.values()].sort(
      (left, right) => left.lease.dueAt - right.lease.dueAt,
    );
    this.#dispatchEvent(dueFirst, { kind: 'time-passed' });
  }

  #dispatchEvent(entries: readonly LeaseEntry[], event: LeaseEvent): void {
    const changed = entries.filter((entry) => this.#stepLease(entry, event));
    this.#setTimer();
    if (changed.length > 0) this.#options.onChange();
  }

  /** Feeds an event to one lease's state machine. Returns true if that changed anything that status or allocation depends on. */
  #stepLease(entry: LeaseEntry, event: LeaseEvent): boolean {
    const { request, isUsable, recordedLease } = entry.wanted;
    const now = bootTimeMs();
    const context = { now, random: this.#options.random, request, isUsable, recordedLease };
    // While rate-limited, postpone the timer event. If its frame were queued, the reply timeout would start before the frame is sent.
    const isRateLimited = event.kind === 'time-passed' && !this.#outbox.hasRoom(now);
    const { lease, send } = isRateLimited ? { lease: entry.lease } : stepLease(entry.lease, event, context);
    if (send !== undefined) this.#send(entry, send);
    this.#logLeaseChange(entry.wanted, entry.lease, lease);
    entry.lease = lease;
    const fingerprint = fingerprintOf(lease, now);
    const hasChanged = fingerprint !== entry.fingerprint;
    entry.fingerprint = fingerprint;
    return hasChanged;
  }

  #send({ wanted: { nic, identity } }: LeaseEntry, message: DhcpRequest): void {
    if (nic !== undefined) this.#outbox.add({ nic, bytes: encodeDhcp(nic.mac, identity, message) });
    this.#sendQueued();
  }

  /** Sends as many queued frames as the rate limit allows. A frame that fails to send is dropped, because DHCP retransmits. */
  #sendQueued(): void {
    for (const { nic, bytes } of this.#outbox.takeDue(bootTimeMs())) this.#sockets.send(nic.ifIndex, [bytes]);
  }

  #release(entry: LeaseEntry, { ip, server }: GrantedLease): void {
    this.#send(entry, { type: 'release', xid: entry.lease.xid, ip, server });
    this.#options.logger.info({ service: entry.wanted.serviceKey, address: ip, server }, 'dhcp.released');
  }

  #logLeaseChange(
    { serviceKey: service }: WantedLease,
    previous: Lease,
    { granted, refusalCount, timeoutCount }: Lease,
  ): void {
    const { logger } = this.#options;
    const address = granted?.ip;
    const isNew = address !== previous.granted?.ip || previous.refusalCount + previous.timeoutCount > 0;
    if (granted !== undefined && isNew && refusalCount + timeoutCount === 0)
      logger.info({ service, address: granted.ip, server: granted.server }, 'dhcp.leased');
    if (refusalCount > previous.refusalCount || timeoutCount > previous.timeoutCount)
      logger.problemsChanged();
  }

  #setTimer(): void {
    const now = bootTimeMs();
    const { readyAt, queued } = this.#outbox;
    let deadline = queued.length > 0 ? readyAt : NEVER;
    for (const { lease } of this.#leasesByMac.values()) {
      const until = lease.granted?.expiresAt ?? NEVER;
      deadline = earliest(deadline, latest(lease.dueAt, readyAt), until > now ? until : NEVER);
    }
    this.#timer.set(deadline);
  }
}

function fingerprintOf({ granted, refusalCount, timeoutCount, offeredIp }: Lease, now: Instant): string {
  const isExpired = granted !== undefined && granted.expiresAt <= now;
  return [granted?.ip, granted?.server, isExpired, refusalCount > 0, timeoutCount > 0, offeredIp].join();
}
