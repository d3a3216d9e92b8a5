/**
 * Brings the hosts' reports to the allocator. The allocator asks each member once a minute, with an empty frame. The member then sends
 * its report, and sends it again whenever it changes. So a host reports even if it cannot read the Lease, and gossip's metadata and
 * incarnations stay as they are. Members outside the support window are never contacted.
 */

import { fallbackEndpoints } from '../../../election/member-addresses.ts';
import type { Peer, Peers } from '../../../election/peers.ts';
import type { Endpoint, Member, MemberName } from '../../../election/types.ts';
import { isSupported } from '../../../election/wire/capability.ts';
import type { ReportFrame } from '../../../election/wire/report-frame.ts';
import type { Random } from '../../../lib/prng.ts';
import type { Steps } from '../../../lib/steps.ts';
import { after, exponentialBackoffMs, type Instant, instant } from '../../../lib/time.ts';
import { decodeHostReport, encodeHostReport, type HostReport } from '../../status/cluster/host-report.ts';
import { withoutDurations } from '../../status/cluster/public-text.ts';

export const REQUEST_INTERVAL_MS = 60_000;
export const FIRST_RETRY_MS = 5_000;
/** Limits the allocator's connections: a round through 1,000 hosts takes 50 s. */
export const MAX_REQUESTS_PER_TICK = 20;
/** A host whose report is not renewed for this long, plus the time of a round, has an unknown health. */
export const REPORT_VALID_MS = 150_000;
/** How long after a request a host keeps its report up to date. */
export const SUBSCRIPTION_MS = 600_000;
/** A host delays a report by up to this time per member, because one cause often changes the reports of all hosts. */
const JITTER_PER_MEMBER_MS = 10;

export type ReportLink = {
  readonly peers: () => Peers;
  /** Resolves with whether the member confirmed the frame. Never rejects. */
  readonly send: (to: Endpoint, body: Uint8Array) => Promise<boolean>;
  readonly now: () => Instant;
  readonly random: Random;
};

export function isRequest({ body }: ReportFrame): boolean {
  return body.length === 0;
}

function isPartner(peer: Peer | undefined): peer is Peer {
  return peer?.state === 'alive' && !peer.isSelf && isSupported(peer.meta);
}

/** Each failure selects the member's next endpoint. */
function endpointOf(member: Member, failures: number): Endpoint {
  const endpoints = [member.meta.endpoint, ...fallbackEndpoints(member)];
  return endpoints[failures % endpoints.length] ?? member.meta.endpoint;
}

type Source = {
  askedAt: Instant | undefined;
  /** The member's incarnation at the last request. A restart raises it, and the new process has not been asked. */
  incarnation: number;
  unanswered: number;
  sendFailures: number;
  received?: {
    readonly body: Uint8Array;
    at: Instant;
    decoded?: { readonly report: HostReport | undefined };
  };
};

/** The allocator's side. It has at most one entry per member. */
export class ReportCollector {
  readonly #link: ReportLink;
  readonly #onChange: () => void;
  readonly #sources = new Map<MemberName, Source>();

  constructor(link: ReportLink, onChange: () => void) {
    this.#link = link;
    this.#onChange = onChange;
  }

  /** Whether every member that can report has done so. */
  get isComplete(): boolean {
    return this.#sources.values().every(({ received }) => received !== undefined);
  }

  /** Sends the requests that are due, and drops outdated reports. Call it about every second. */
  tick(): void {
    const [peers, now] = [this.#link.peers(), this.#link.now()];
    const validMs = REPORT_VALID_MS + (1_000 * peers.all.length) / MAX_REQUESTS_PER_TICK;
    for (const [name, source] of this.#sources) {
      const isGone = !isPartner(peers.get(name));
      if (isGone) this.#sources.delete(name);
      if (source.received === undefined || !(isGone || now - source.received.at > validMs)) continue;
      delete source.received;
      this.#onChange();
    }
    const due: { readonly member: Member; readonly source: Source }[] = [];
    for (const member of peers.others) {
      if (!isPartner(member)) continue;
      const source = this.#sources.get(member.name) ?? {
        askedAt: undefined,
        incarnation: 0,
        unanswered: 0,
        sendFailures: 0,
      };
      this.#sources.set(member.name, source);
      if (now >= requestDueAt(source, member)) due.push({ member, source });
    }
    due.sort((one, other) => (one.source.askedAt ?? 0) - (other.source.askedAt ?? 0));
    for (const { member, source } of due.slice(0, MAX_REQUESTS_PER_TICK)) void this.#ask(member, source, now);
  }

  /** Stores a report, unless this host has not asked for it. It is decoded only when it is needed. */
  receive({ from, body }: ReportFrame): void {
    const source = this.#sources.get(from);
    if (source === undefined) return;
    const at = this.#link.now();
    source.unanswered = 0;
    if (source.received !== undefined && Buffer.compare(source.received.body, body) === 0)
      source.received.at = at;
    else {
      source.received = { body, at };
      this.#onChange();
    }
  }

  *reports(): Steps<Map<string, HostReport>> {
    const reports = new Map<string, HostReport>();
    for (const [name, { received }] of [...this.#sources]) {
      if (received === undefined) continue;
      if (received.decoded === undefined) yield;
      received.decoded ??= { report: decodeHostReport(received.body) };
      if (received.decoded.report !== undefined) reports.set(name, received.decoded.report);
    }
    return reports;
  }

  clear(): void {
    this.#sources.clear();
  }

  async #ask(member: Member, source: Source, now: Instant): Promise<void> {
    source.askedAt = now;
    source.incarnation = member.incarnation;
    source.unanswered += 1;
    if (!(await this.#link.send(endpointOf(member, source.sendFailures), new Uint8Array())))
      source.sendFailures += 1;
  }
}

function requestDueAt({ askedAt, incarnation, unanswered }: Source, member: Member): Instant {
  if (askedAt === undefined) return instant(0);
  if (member.incarnation !== incarnation) return after(askedAt, FIRST_RETRY_MS);
  if (unanswered === 0) return after(askedAt, REQUEST_INTERVAL_MS);
  return after(askedAt, exponentialBackoffMs(unanswered, FIRST_RETRY_MS, REQUEST_INTERVAL_MS));
}

/** The other hosts' side. */
export class ReportSender {
  readonly #link: ReportLink;
  #subscriber: { readonly name: MemberName; readonly until: Instant } | undefined;
  #latest: { readonly report: HostReport; readonly fingerprint: string } | undefined;
  /** When to send the report; undefined if the allocator has it. */
  #sendAt: Instant | undefined;
  #isSending = false;
  #failures = 0;

  constructor(link: ReportLink) {
    this.#link = link;
  }

  /** Whether an allocator wants this host's report. */
  get isWanted(): boolean {
    return this.#subscriber !== undefined && this.#link.now() < this.#subscriber.until;
  }

  request(from: MemberName): void {
    if (!isPartner(this.#link.peers().get(from))) return;
    // A report that no allocator wanted was not kept up to date.
    if (!this.isWanted) this.#latest = undefined;
    const now = this.#link.now();
    this.#subscriber = { name: from, until: after(now, SUBSCRIPTION_MS) };
    this.#sendAt = now;
  }

  /** Sets the report to send. Returns whether it differs from the previous one. */
  offer(report: HostReport): boolean {
    const { peers, now, random } = this.#link;
    const fingerprint = withoutDurations(JSON.stringify(report));
    const hasChanged = fingerprint !== this.#latest?.fingerprint;
    this.#latest = { report, fingerprint };
    if (hasChanged) this.#sendAt ??= after(now(), random() * JITTER_PER_MEMBER_MS * peers().all.length);
    return hasChanged;
  }

  clear(): void {
    this.#subscriber = undefined;
  }

  /** Sends the report if that is due. Call it about every second. */
  async tick(): Promise<void> {
    const { peers, now, send } = this.#link;
    if (this.#isSending || this.#latest === undefined || this.#sendAt === undefined || now() < this.#sendAt)
      return;
    const allocator = this.#subscriber && peers().get(this.#subscriber.name);
    if (!this.isWanted || !isPartner(allocator)) return;
    this.#sendAt = undefined;
    this.#isSending = true;
    const isConfirmed = await send(
      endpointOf(allocator, this.#failures),
      encodeHostReport(this.#latest.report),
    );
    this.#isSending = false;
    if (isConfirmed) return;
    this.#failures += 1;
    this.#sendAt ??= after(now(), FIRST_RETRY_MS);
  }
}
