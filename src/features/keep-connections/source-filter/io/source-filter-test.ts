/**
 * Tests whether the packets that other hosts forward to this one arrive. They keep their client's source address, so a switch that
 * filters by source drops them, and their connections would hang. Tests run only when hosts forward packets or are about to (ADR 14).
 *
 * This host listens, and asks the other one to send a packet from a client's address and a control from its own:
 *
 *   the client's packet arrives           passed     the sender may forward packets here
 *   only the control arrives              filtered   this host gossips the sender's NIC in `filteredSenders`, and it forwards none
 *   neither arrives                       silent     nothing changes, because the link may only be down for a moment
 *   the other host sends nothing          untested   nothing changes
 */

import { randomInt } from 'node:crypto';
import * as z from 'zod/mini';
import type { FeatureHost } from '../../../../daemon/controllers/feature.ts';
import { PeerRequests } from '../../../../daemon/controllers/gossip/peer-requests.ts';
import type { Peer } from '../../../../election/peers.ts';
import type { ReportFrame } from '../../../../election/wire/report-frame.ts';
import type { Nic } from '../../../../iface/host/nic.ts';
import { type HostView, longestMatch, selectNic } from '../../../../iface/host/nic-selection.ts';
import { familyOf, type Ip, prefixContains } from '../../../../lib/ip.ts';
import type { Mac } from '../../../../lib/mac.ts';
import { ipSchema } from '../../../../lib/state-schemas.ts';
import { after, type Instant, NEVER } from '../../../../lib/time.ts';
import type { OwnFacts } from '../../../../placement/facts/facts.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { addressesOf } from '../../../common/nic-peers.ts';
import { type Cause, type Sample, senderSubject } from '../types.ts';
import type { TestPackets } from './test-packets.ts';

/** Of more hosts than this, the others are tested when a VIP has moved to them. */
export const MAX_TESTED_HOSTS = 16;
/** The least time between two tests with one host, unless an operator's drain or cordon asks for one. */
export const MIN_GAP_MS = { planned: 10_000, 'in-use': 60_000 } as const satisfies Record<Cause, number>;
/** A made-up client may fail where real ones would pass, so its verdict does not last. */
export const MADE_UP_VERDICT_MS = 600_000;
const ROUNDS = 3;
/** How long a packet may arrive after the response that follows it. */
const ARRIVAL_MS = 100;

const sequence = z.int().check(z.minimum(0), z.maximum(0xffff_ffff));
const mac = z.string().check(z.regex(/^([\da-f]{2}:){5}[\da-f]{2}$/));
const REQUEST = z.union([
  /** Send the two packets to this MAC. */
  z.object({ mac, client: ipSchema, vip: ipSchema, port: z.int(), sequence, controlSequence: sequence }),
  /** Test my packets. */
  z.object({ cause: z.enum(['planned', 'in-use']) }),
]);
type Request = z.infer<typeof REQUEST>;
/** The MAC of the NIC from which the packets were sent, if they were. */
const OUTCOME = z.object({ mac: z.optional(mac) });

type Verdict = { readonly host: string; readonly until: Instant };

export type SourceFilterOptions = Pick<
  FeatureHost,
  'peers' | 'sendReport' | 'host' | 'gossipMeta' | 'logger' | 'now'
> & {
  readonly sample: (cause: Cause) => Promise<readonly Sample[]>;
  /** False if this host keeps no connections. It then neither tests nor sends test packets. */
  readonly isEnabled: () => boolean;
  readonly packets: Pick<TestPackets, 'send' | 'listen'>;
};

export class SourceFilterTest {
  readonly #options: SourceFilterOptions;
  readonly #requests: PeerRequests<Request, z.infer<typeof OUTCOME>>;
  /** By `senderSubject()`. Bounded by the NICs of the other hosts. */
  readonly #filtered = new Map<string, Verdict>();
  /** The earliest time of the next test or request, by its kind and host. Entries go once that time has passed. */
  readonly #pausedUntil = new Map<string, Instant>();
  /** The searches for samples that are running, so that tests with many hosts share one. */
  readonly #sampling = new Map<Cause, Promise<readonly Sample[]>>();
  readonly #expiryTimer = new DeadlineTimer(() => this.#publish());
  #subjects: readonly string[] = [];

  constructor(options: SourceFilterOptions) {
    this.#options = options;
    this.#requests = new PeerRequests({
      ...options,
      topic: 'source-filter',
      request: REQUEST,
      outcome: OUTCOME,
      serve: async (request, from) => {
        if (!('cause' in request)) return this.#sendPackets(request, from);
        this.testSoon([from], request.cause);
        return {};
      },
    });
  }

  get facts(): OwnFacts {
    return { filteredSenders: this.#subjects };
  }

  /** Tests the packets of the running hosts. Resolves with false if some did not arrive. Never rejects. */
  testNow(): Promise<boolean> {
    const others = this.#runningOthers(this.#options.peers().running);
    for (const { name } of others) this.#pause(`test planned ${name}`, 'planned');
    return this.#test(others, 'planned');
  }

  /** Tests the packets of those hosts that were not tested just now. */
  testSoon(senders: readonly Peer[], cause: Cause): void {
    void this.#test(this.#due('test', senders, cause), cause);
  }

  /** Asks hosts to test the packets that this one forwards to them. */
  requestTests(receivers: readonly Peer[], cause: Cause): void {
    for (const peer of this.#due('request', receivers, cause)) void this.#requests.ask(peer, { cause });
  }

  receive(frame: ReportFrame): Promise<void> {
    return this.#requests.receive(frame);
  }

  /** Forgets the verdicts about hosts that are no longer members. */
  membersChanged(): void {
    if (this.#filtered.size > 0) this.#publish();
  }

  close(): void {
    this.#expiryTimer.close();
  }

  #runningOthers(peers: readonly Peer[]): readonly Peer[] {
    return peers.filter(({ isSelf, liveness }) => !isSelf && liveness === 'runs').slice(0, MAX_TESTED_HOSTS);
  }

  #due(kind: 'test' | 'request', peers: readonly Peer[], cause: Cause): readonly Peer[] {
    const now = this.#options.now();
    for (const [key, until] of this.#pausedUntil) if (until <= now) this.#pausedUntil.delete(key);
    const keyOf = ({ name }: Peer) => `${kind} ${cause} ${name}`;
    const due = this.#runningOthers(peers.filter((peer) => !this.#pausedUntil.has(keyOf(peer))));
    for (const peer of due) this.#pause(keyOf(peer), cause);
    return due;
  }

  #pause(key: string, cause: Cause): void {
    this.#pausedUntil.set(key, after(this.#options.now(), MIN_GAP_MS[cause]));
  }

  async #test(senders: readonly Peer[], cause: Cause): Promise<boolean> {
    if (senders.length === 0 || !this.#options.isEnabled()) return true;
    const samples = await this.#sampling.getOrInsertComputed(cause, () =>
      this.#options.sample(cause).finally(() => this.#sampling.delete(cause)),
    );
    const results = senders.flatMap((sender) => samples.map((sample) => this.#testPath(sender, sample)));
    return (await Promise.all(results)).every((result) => result === 'passed' || result === 'untested');
  }

  async #testPath(sender: Peer, sample: Sample): Promise<'passed' | 'filtered' | 'silent' | 'untested'> {
    const { nic, client, vip, port } = sample;
    const sequence = randomInt(0xffff_ffff);
    const request = { mac: nic.mac, client, vip, port, sequence, controlSequence: sequence + 1 };
    const listener = this.#options.packets.listen(nic, vip, [sequence, request.controlSequence]);
    try {
      for (let round = 1; ; round++) {
        const senderMac = (await this.#requests.ask(sender, request))?.mac as Mac | undefined;
        if (senderMac === undefined) return 'untested';
        const arrived = await listener.until(sequence, ARRIVAL_MS);
        if (!arrived.has(sequence) && round < ROUNDS) continue;
        if (arrived.size === 0) return 'silent';
        const result = arrived.has(sequence) ? 'passed' : 'filtered';
        this.#record(sender, senderSubject(senderMac, familyOf(vip)), sample, result);
        return result;
      }
    } finally {
      listener.close();
    }
  }

  #record({ name: host }: Peer, subject: string, sample: Sample, result: 'passed' | 'filtered'): void {
    const { logger, now } = this.#options;
    if (result === 'filtered' && !this.#filtered.has(subject))
      logger.warn({ member: host, nic: sample.nic.name, client: sample.client }, 'connections.filtered');
    const until = sample.isMadeUp ? after(now(), MADE_UP_VERDICT_MS) : NEVER;
    if (result === 'passed') this.#filtered.delete(subject);
    else this.#filtered.set(subject, { host, until });
    this.#publish();
  }

  #publish(): void {
    const { peers, now, gossipMeta } = this.#options;
    for (const [subject, { host, until }] of this.#filtered)
      if (until <= now() || peers().get(host) === undefined) this.#filtered.delete(subject);
    this.#expiryTimer.set(Math.min(NEVER, ...this.#filtered.values().map(({ until }) => until)) as Instant);
    const subjects = [...this.#filtered.keys()];
    if (subjects.join() === this.#subjects.join()) return;
    this.#subjects = subjects;
    gossipMeta();
  }

  /** A request can only make this host send packets to a NIC of the host that asks. */
  #sendPackets(request: Exclude<Request, { cause: Cause }>, receiver: Peer): z.infer<typeof OUTCOME> {
    const { client, vip, port, sequence, controlSequence } = request;
    const mac = request.mac as Mac;
    const host = this.#options.host();
    const nic = this.#options.isEnabled() ? nicTowards(receiver, mac, vip, host) : undefined;
    if (nic === undefined || familyOf(client) !== familyOf(vip)) return {};
    const to = { ip: vip, port };
    const packets = [
      { source: client, to, sequence },
      // On a NIC without an address, the VIP is the only source that this host may use.
      { source: ownAddressOn(nic, vip, host) ?? vip, to, sequence: controlSequence },
    ];
    return this.#options.packets.send(nic, mac, packets) ? { mac: nic.mac } : {};
  }
}

/** This host's NIC on the link of the peer's NIC with this MAC. */
function nicTowards(peer: Peer, mac: Mac, vip: Ip, host: HostView): Nic | undefined {
  const selection = selectNic(vip, host);
  const addresses = addressesOf(peer).filter((address) => address.mac === mac);
  const isOnNetwork = peer.meta.networks?.some((link) => link.mac === mac) === true;
  if (selection.kind === 'nic') return isOnNetwork || addresses.length > 0 ? selection.nic : undefined;
  return addresses.flatMap(({ ip }) => longestMatch(ip, host.nics)?.nic ?? [])[0];
}

function ownAddressOn({ name, subnets }: Nic, vip: Ip, { ownAddresses }: HostView): Ip | undefined {
  const isOnNic = ([ip, link]: readonly [Ip, string]) =>
    link === name && familyOf(ip) === familyOf(vip) && subnets.some((subnet) => prefixContains(subnet, ip));
  return ownAddresses.entries().find(isOnNic)?.[0];
}
