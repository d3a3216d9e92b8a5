import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import type { Election } from '../../../election/election.ts';
import type { FailoverDriver } from '../../../failover/io/failover-driver.ts';
import { type Nic, selectNic } from '../../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../../iface/host/own-address.ts';
import type { Wire } from '../../../iface/io/wire.ts';
import type { ArpMessage } from '../../../iface/wire/arp-codec.ts';
import { requestFrame } from '../../../iface/wire/frames.ts';
import type { NdMessage } from '../../../iface/wire/nd-codec.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { formatPrefix, type Ip, parseIp } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import { ownerStatus } from '../../status/election-status.ts';
import { STATUS_VERSION, type WireDocument } from '../../types.ts';

/**
 * Handles `GET /v1/wire`: sends an ordinary ARP or NDP request for a layer 2 VIP and collects the replies. This never moves a VIP,
 * because the request claims nothing and the election does not see the replies.
 */

/** The rate limit for all callers together. With ARP inspection, a Cisco switch shuts down a port that exceeds 15 per second. */
export const QUESTIONS_PER_SECOND = 5;
/** Further probes are rejected, so that the last queued one completes before lbctl times out. */
export const QUESTIONS_WAITING_MAX = 16;
/** Machines reply within a millisecond, and sleeping VMs within a few hundred. */
const ANSWER_WITHIN_MS = 400;
/** A limit, so that forged replies cannot fill the memory. */
const ANSWERS_MAX = 16;

/** The NIC and source IP from which to probe a VIP. */
export type QuestionPlace = {
  readonly nic: Nic;
  readonly source: Ip;
  readonly subnet: string;
  /** Whether this host holds the VIP. */
  readonly isHere: boolean;
};

export type WireQuestionsOptions = {
  /** Selects the NIC for a probe. Throws `ControlRefusal` if the IP cannot be probed. */
  readonly placeOf: (ip: Ip) => QuestionPlace;
  /** Returns an error message if the frame could not be sent. */
  readonly send: (nic: Nic, frame: Uint8Array) => string | undefined;
  readonly describe: (ip: Ip, place: QuestionPlace, macs: readonly Mac[]) => WireDocument;
  readonly now: () => Instant;
  readonly wait: (ms: number) => Promise<void>;
};

type Question = { readonly ip: Ip; readonly place: QuestionPlace; readonly macs: Set<Mac> };

export class WireQuestions {
  readonly #options: WireQuestionsOptions;
  readonly #open = new Set<Question>();
  #waiting = 0;
  /** Resolves when the previous probe has been sent. */
  #turn: Promise<void> = Promise.resolve();
  #nextAt: Instant = instant(0);

  constructor(options: WireQuestionsOptions) {
    this.#options = options;
  }

  /** Probes the IP. Rejects with `ControlRefusal` if that is impossible or too many probes are queued. */
  async ask(ip: Ip): Promise<WireDocument> {
    const { placeOf, send, describe, wait } = this.#options;
    placeOf(ip);
    if (this.#waiting >= QUESTIONS_WAITING_MAX)
      throw new ControlRefusal(409, 'too many probes are queued: try again in a few seconds');
    this.#waiting += 1;
    const turn = this.#turn.then(() => this.#pause());
    this.#turn = turn;
    await turn;
    this.#waiting -= 1;
    // Select the NIC again, because the host may have changed while the probe was queued.
    const place = placeOf(ip);
    const question: Question = { ip, place, macs: new Set() };
    this.#open.add(question);
    try {
      const failure = send(place.nic, requestFrame(place.nic.mac, place.source, ip));
      if (failure !== undefined)
        throw new ControlRefusal(409, `cannot send the probe on ${place.nic.name}: ${failure}`);
      await wait(ANSWER_WITHIN_MS);
    } finally {
      this.#open.delete(question);
    }
    return describe(ip, place, [...question.macs]);
  }

  /**
   * Records a reply to a pending probe. Returns true if it must be hidden from the rest of lbd, which would defend a held VIP against
   * it. NDP replies to lbd's regular probes look the same, but never concern a held VIP.
   */
  heard(message: ArpMessage | NdMessage): boolean {
    if (this.#open.size === 0) return false;
    const answer = answerIn(message);
    if (answer === undefined) return false;
    let isOnlyOurs = false;
    for (const { ip, place, macs } of this.#open) {
      if (answer.ip !== ip || answer.to !== place.source) continue;
      if (macs.size < ANSWERS_MAX) macs.add(answer.mac);
      isOnlyOurs ||= message.kind === 'arp' || place.isHere;
    }
    return isOnlyOurs;
  }

  /** Waits until the rate limit allows the next probe. */
  async #pause(): Promise<void> {
    const { now, wait } = this.#options;
    while (now() < this.#nextAt) await wait(Math.max(1, this.#nextAt - now()));
    this.#nextAt = after(now(), 1_000 / QUESTIONS_PER_SECOND);
  }
}

/** Extracts an ARP reply or a solicited neighbour advertisement. `to` is the requester's IP. */
function answerIn(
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

/** Wires `ProbeRequests` to the daemon. */
export function wireQuestions(
  host: string,
  wire: Pick<Wire, 'send'>,
  failover: Pick<FailoverDriver, 'local' | 'memberWith'>,
  known: {
    readonly services: () => ReadonlyMap<ServiceKey, Service>;
    /** Whether the IP is in `[[address]]`. */
    readonly isStatic: (ip: Ip) => boolean;
    readonly election: () => Election | undefined;
  },
): WireQuestions {
  return new WireQuestions({
    placeOf: (ip) => {
      const isOfService = known
        .services()
        .values()
        .some(({ ingress }) => ingress.some((entry) => entry.ip !== undefined && parseIp(entry.ip) === ip));
      if (!isOfService && !known.isStatic(ip))
        throw new ControlRefusal(404, `no Service has ${ip}: lbd probes only VIPs`);
      const view = failover.local.host();
      const selection = selectNic(ip, view);
      if (selection.kind !== 'nic') throw new ControlRefusal(409, `cannot send a probe: ${selection.reason}`);
      const { nic, subnet } = selection;
      const source = sourceAddressFor(view, nic, ip);
      if (source === undefined)
        throw new ControlRefusal(409, `this host has no address of its own in ${formatPrefix(subnet)}`);
      const isHere = failover.local.state(ip) === 'held';
      return { nic, source, subnet: formatPrefix(subnet), isHere };
    },
    send: ({ ifIndex }, frame) => wire.send(ifIndex, [frame]).error,
    describe: (ip, { nic, subnet, isHere }, macs) => {
      const election = known.election();
      const others = [...(election?.swim.alive() ?? [])].filter(
        ({ name, meta }) =>
          name !== host && meta.segments.some((segment) => formatPrefix(segment.subnet) === subnet),
      );
      const [other] = others;
      return {
        version: STATUS_VERSION,
        host,
        ip,
        interface: nic.name,
        isHere,
        owner: election && ownerStatus(election, ip, bootTimeMs())?.owner,
        answers: macs.map((mac) => {
          const member = failover.local.host().macs.has(mac) ? host : failover.memberWith(mac);
          return member === undefined ? { mac } : { mac, host: member };
        }),
        ...(other === undefined ? {} : { askFrom: other.name }),
      };
    },
    now: bootTimeMs,
    wait: async (ms) => {
      // Do not keep the process alive for a probe.
      await sleep(ms, undefined, { ref: false });
      // Poll once more: on a busy host, replies may have arrived but not been read yet.
      await setImmediate();
    },
  });
}
