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
 * Answers `GET /v1/wire`: asks the segment of a local address who has it, as any client does before it sends a packet there.
 * Such a question moves no address: it claims nothing, and the election does not hear the answers to it.
 */

/** Of all callers together. A switch with ARP inspection shuts a port that sends more than 15 (Cisco's default). */
export const QUESTIONS_PER_SECOND = 5;
/** Questions that wait for their turn; more are refused. So the last one is answered before lbctl gives up. */
export const QUESTIONS_WAITING_MAX = 16;
/** Stations answer within a millisecond, and virtual machines that sleep within some hundred. */
const ANSWER_WITHIN_MS = 400;
/** Forged answers must not fill the memory. */
const ANSWERS_MAX = 16;

/** Where to ask for an address, and from which of the host's own addresses. */
export type QuestionPlace = {
  readonly nic: Nic;
  readonly source: Ip;
  readonly subnet: string;
  /** Whether this host has the address. */
  readonly isHere: boolean;
};

export type WireQuestionsOptions = {
  /** Called when the question is sent. Throws `ControlRefusal` when there is nobody to ask. */
  readonly placeOf: (ip: Ip) => QuestionPlace;
  /** Returns why the frame did not leave; undefined when it did. */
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
  /** Resolves when the previous question has been sent. */
  #turn: Promise<void> = Promise.resolve();
  #nextAt: Instant = instant(0);

  constructor(options: WireQuestionsOptions) {
    this.#options = options;
  }

  /** Rejects with `ControlRefusal` when the address cannot be asked for, and when too many questions wait. */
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
    // The host may have changed meanwhile.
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
   * Takes the answer to a question. Returns whether it must stay hidden from the rest of lbd, which would defend an address of
   * this host against it. Answers to lbd's own probes for IPv6 addresses look the same, but never concern those addresses.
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

  /** Waits until the next question may leave. */
  async #pause(): Promise<void> {
    const { now, wait } = this.#options;
    while (now() < this.#nextAt) await wait(Math.max(1, this.#nextAt - now()));
    this.#nextAt = after(now(), 1_000 / QUESTIONS_PER_SECOND);
  }
}

/** What a station answers to a request from `to`. */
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

/** The questions of a daemon made of these parts. */
export function wireQuestions(
  host: string,
  wire: Pick<Wire, 'send'>,
  failover: Pick<FailoverDriver, 'local' | 'memberWith'>,
  known: {
    readonly services: () => ReadonlyMap<ServiceKey, Service>;
    /** Whether the address is in [[address]]. */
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
      // Don't keep the process alive for a question.
      await sleep(ms, undefined, { ref: false });
      // On a busy host, answers may have come and not been read yet.
      await setImmediate();
    },
  });
}
