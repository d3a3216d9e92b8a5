/** Requests to other hosts and their responses, as JSON in gossip's report frames. Each carries the `id` that its sender chose. */

import * as z from 'zod/mini';
import type { Peer } from '../../../election/peers.ts';
import type { ReportFrame, ReportTopic } from '../../../election/wire/report-frame.ts';
import type { Lookups } from '../context.ts';

/** The default. The work for a probe takes two seconds at most, and lbctl waits five. */
const RESPONSE_TIMEOUT_MS = 3_500;
const ENVELOPE = z.object({ id: z.int(), outcome: z.optional(z.unknown()) });

export type PeerRequestsOptions<Request, Outcome> = Pick<Lookups, 'peers' | 'sendReport'> & {
  readonly topic: ReportTopic;
  /** A TCP connection costs about ten packets. The caller must then cope with lost requests. */
  readonly usesDatagrams?: true;
  readonly timeoutMs?: number;
  readonly request: z.ZodMiniType<Request>;
  readonly outcome: z.ZodMiniType<Outcome>;
  readonly serve: (request: Request, from: Peer) => Promise<Outcome>;
};

export class PeerRequests<Request extends object, Outcome> {
  readonly #options: PeerRequestsOptions<Request, Outcome>;
  /** The requests without a response, by their id. Their timeout and the limits of the callers bound them. */
  readonly #pending = new Map<number, { readonly to: string; readonly end: (outcome: Outcome) => void }>();
  #lastId = 0;

  constructor(options: PeerRequestsOptions<Request, Outcome>) {
    this.#options = options;
  }

  /** Resolves with undefined if the host does not accept the request, or does not respond in time. Never rejects. */
  async ask(peer: Peer, request: Request): Promise<Outcome | undefined> {
    const id = ++this.#lastId;
    const { promise, resolve } = Promise.withResolvers<Outcome | undefined>();
    const { timeoutMs = RESPONSE_TIMEOUT_MS } = this.#options;
    const timer = setTimeout(() => resolve(undefined), timeoutMs).unref();
    this.#pending.set(id, { to: peer.name, end: resolve });
    void this.#send(peer, { id, ...request }).then((isConfirmed) => isConfirmed || resolve(undefined));
    const outcome = await promise;
    clearTimeout(timer);
    this.#pending.delete(id);
    return outcome;
  }

  /** Handles another host's request or response. Ignores frames of other topics, and malformed ones. */
  async receive({ from, body, topic }: ReportFrame): Promise<void> {
    const options = this.#options;
    const peer = options.peers().get(from);
    if (topic !== options.topic || peer === undefined || peer.isSelf) return;
    const message = parseJson(body);
    const { id, outcome } = ENVELOPE.safeParse(message).data ?? {};
    if (id === undefined) return;
    if (outcome !== undefined) {
      const [pending, parsed] = [this.#pending.get(id), options.outcome.safeParse(outcome)];
      if (pending?.to === from && parsed.success) pending.end(parsed.data);
      return;
    }
    const request = options.request.safeParse(message);
    if (request.success) await this.#send(peer, { id, outcome: await options.serve(request.data, peer) });
  }

  #send({ meta }: Peer, message: object): Promise<boolean> {
    const { sendReport, topic, usesDatagrams = false } = this.#options;
    return sendReport(meta.endpoint, Buffer.from(JSON.stringify(message)), topic, usesDatagrams);
  }
}

function parseJson(body: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(body).toString());
  } catch {
    return undefined;
  }
}
