/**
 * Handles `GET /v1/wire`: sends an ordinary ARP or NDP request for a layer 2 VIP and collects the replies. This never moves a VIP,
 * because the request does not assert the VIP and the election does not see the replies.
 */

import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { attachmentsOf, networkKey } from '../../../election/attachments.ts';
import type { Election } from '../../../election/election.ts';
import type { Nic } from '../../../iface/host/nic.ts';
import { selectNic } from '../../../iface/host/nic-selection.ts';
import { requestSourceFor } from '../../../iface/host/request-source.ts';
import { vipNetworkOf } from '../../../iface/host/vip-networks.ts';
import type { Wire } from '../../../iface/io/wire.ts';
import type { ArpMessage } from '../../../iface/wire/arp-codec.ts';
import { requestFrame } from '../../../iface/wire/frames.ts';
import type { NdMessage } from '../../../iface/wire/nd-codec.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import type { CoordinatorDriver } from '../../../layer2-coordinator/io/coordinator-driver.ts';
import { formatPrefix, type Ip, parseIp } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import { ownerStatus } from '../../status/election-status.ts';
import { STATUS_VERSION, type WireDocument } from '../../types.ts';

/** The limit on probes from all `GET /v1/wire` callers together. Cisco's ARP inspection shuts down a port above 15 per second. */
export const PROBES_PER_SECOND = 5;
/** The most queued probes; further requests are rejected. With more, the last one would not complete before lbctl times out. */
export const MAX_QUEUED_PROBES = 16;
/** How long to collect replies to a probe. Machines reply within a millisecond, and sleeping VMs within a few hundred. */
const REPLY_WAIT_MS = 400;
/** The most MAC addresses recorded per probe, so that forged replies cannot fill the memory. */
const MAX_REPLIES = 16;

/** The NIC and source IP from which to probe a VIP. */
export type ProbeOrigin = {
  readonly nic: Nic;
  readonly source: Ip;
  readonly subnet: string;
  readonly isHere: boolean;
};

export type ProbeRequestsOptions = {
  /** Selects the NIC for a probe. Throws `ControlRefusal` if the IP cannot be probed. */
  readonly originOf: (ip: Ip) => ProbeOrigin;
  /** Returns an error message if the frame could not be sent. */
  readonly send: (nic: Nic, frame: Uint8Array) => string | undefined;
  readonly describe: (ip: Ip, origin: ProbeOrigin, macs: readonly Mac[]) => WireDocument;
  readonly now: () => Instant;
  readonly wait: (ms: number) => Promise<void>;
};

type PendingProbe = { readonly ip: Ip; readonly origin: ProbeOrigin; readonly macs: Set<Mac> };

export class ProbeRequests {
  readonly #options: ProbeRequestsOptions;
  readonly #pendingProbes = new Set<PendingProbe>();
  #queuedCount = 0;
  /** Resolves when the previous probe has been sent. */
  #queueTail: Promise<void> = Promise.resolve();
  #nextProbeAt: Instant = instant(0);

  constructor(options: ProbeRequestsOptions) {
    this.#options = options;
  }

  /** Probes the IP. Rejects with `ControlRefusal` if that is impossible or too many probes are queued. */
  async probe(ip: Ip): Promise<WireDocument> {
    const { originOf, send, describe, wait } = this.#options;
    originOf(ip);
    if (this.#queuedCount >= MAX_QUEUED_PROBES)
      throw new ControlRefusal(409, 'too many probes are queued: try again in a few seconds');
    this.#queuedCount += 1;
    const rateLimitWait = this.#queueTail.then(() => this.#awaitRateLimit());
    this.#queueTail = rateLimitWait;
    await rateLimitWait;
    this.#queuedCount -= 1;
    // Select the NIC again, because the host may have changed while the probe was queued.
    const origin = originOf(ip);
    const pending: PendingProbe = { ip, origin, macs: new Set() };
    this.#pendingProbes.add(pending);
    try {
      const failure = send(origin.nic, requestFrame(origin.nic.mac, origin.source, ip));
      if (failure !== undefined)
        throw new ControlRefusal(409, `cannot send the probe on ${origin.nic.name}: ${failure}`);
      await wait(REPLY_WAIT_MS);
    } finally {
      this.#pendingProbes.delete(pending);
    }
    return describe(ip, origin, [...pending.macs]);
  }

  /**
   * Records a reply to a pending probe. Returns true to hide the reply from the rest of lbd, which would take it for a conflict. An
   * NDP reply for a VIP that this host does not hold stays visible, because it may answer one of lbd's regular probes.
   */
  handleReply(message: ArpMessage | NdMessage): boolean {
    if (this.#pendingProbes.size === 0) return false;
    const reply = replyIn(message);
    if (reply === undefined) return false;
    let mustHide = false;
    for (const { ip, origin, macs } of this.#pendingProbes) {
      if (reply.ip !== ip || reply.to !== origin.source) continue;
      if (macs.size < MAX_REPLIES) macs.add(reply.mac);
      mustHide ||= message.kind === 'arp' || origin.isHere;
    }
    return mustHide;
  }

  async #awaitRateLimit(): Promise<void> {
    const { now, wait } = this.#options;
    while (now() < this.#nextProbeAt) await wait(Math.max(1, this.#nextProbeAt - now()));
    this.#nextProbeAt = after(now(), 1_000 / PROBES_PER_SECOND);
  }
}

/** Extracts an ARP reply or a solicited neighbour advertisement. `to` is the requester's IP. */
function replyIn(
  message: ArpMessage | NdMessage,
): { readonly ip: Ip; readonly to: Ip; readonly mac: Mac } | undefined {
  if (message.kind === 'arp') {
    if (message.operation !== 'reply') return undefined;
    return { ip: message.senderIp, to: message.targetIp, mac: message.senderMac };
  }
  if (message.type !== 'advertisement' || !message.solicited) return undefined;
  const mac = message.linkLayer ?? message.ethernetSource;
  return { ip: message.target, to: message.destinationIp, mac };
}

export function buildProbeRequests(
  host: string,
  wire: Pick<Wire, 'send'>,
  coordinator: Pick<CoordinatorDriver, 'layer2Driver' | 'memberWith'>,
  lookups: {
    readonly services: () => ReadonlyMap<ServiceKey, Service>;
    /** Whether the IP is in `[[address]]`. */
    readonly isStatic: (ip: Ip) => boolean;
    readonly election: () => Election | undefined;
  },
): ProbeRequests {
  return new ProbeRequests({
    originOf: (ip) => {
      const isServiceVip = lookups
        .services()
        .values()
        .some(({ ingress }) => ingress.some((entry) => entry.ip !== undefined && parseIp(entry.ip) === ip));
      if (!isServiceVip && !lookups.isStatic(ip))
        throw new ControlRefusal(404, `no Service has ${ip}: lbd probes only VIPs`);
      const view = coordinator.layer2Driver.host();
      const selection = selectNic(ip, view);
      if (selection.kind !== 'nic') throw new ControlRefusal(409, `cannot send a probe: ${selection.reason}`);
      const { nic, subnet } = selection;
      const source = requestSourceFor(view, nic, ip);
      if (source === undefined)
        throw new ControlRefusal(409, `this host has no address of its own in ${formatPrefix(subnet)}`);
      const isHere = coordinator.layer2Driver.state(ip) === 'held';
      return { nic, source, subnet: formatPrefix(subnet), isHere };
    },
    send: ({ ifIndex }, frame) => wire.send(ifIndex, [frame]).error,
    describe: (ip, { nic, subnet, isHere }, macs) => {
      const election = lookups.election();
      const network = election?.ownership.placementOf(ip)?.network;
      const key = network === undefined ? subnet : networkKey(network.id);
      const other = election?.peers.others.find(
        ({ state, meta }) =>
          state === 'alive' && attachmentsOf(meta).some((attachment) => attachment.key === key),
      );
      const networkName = vipNetworkOf(ip, coordinator.layer2Driver.host())?.name;
      const link = network && election?.linkOn(network.id);
      return {
        version: STATUS_VERSION,
        host,
        ip,
        interface: nic.name,
        isHere,
        owner: election && ownerStatus(election, ip, bootTimeMs())?.owner,
        answers: macs.map((mac) => {
          const member = coordinator.layer2Driver.host().macs.has(mac) ? host : coordinator.memberWith(mac);
          return member === undefined ? { mac } : { mac, host: member };
        }),
        ...(other === undefined ? {} : { askFrom: other.name }),
        ...(link && networkName !== undefined && { network: { name: networkName, state: link.state } }),
      };
    },
    now: bootTimeMs,
    wait: async (ms) => {
      // Do not keep the process alive for a probe.
      await sleep(ms, undefined, { ref: false });
      // Let the event loop poll the sockets once more: on a busy host, replies may have arrived but not been read yet.
      await setImmediate();
    },
  });
}
