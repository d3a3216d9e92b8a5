/**
 * Probes a Service's port through any one host. No host can send a frame to itself, and its own connections bypass its forward chain.
 * So for its own turn, it asks another host to send the probes, and gets their tally back.
 */

import * as z from 'zod/mini';
import type { Peer } from '../../../../election/peers.ts';
import type { ReportFrame } from '../../../../election/wire/report-frame.ts';
import type { ServiceKey } from '../../../../kube/types.ts';
import { parseIp } from '../../../../lib/ip.ts';
import { fail } from '../../../../lib/result.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import { probersOf } from '../paths.ts';
import type { Targets } from '../targets.ts';
import type { Outcome, Target } from '../types.ts';
import type { Prober } from './prober.ts';

/** The most probes in one series. */
export const MAX_SERIES = 32;
/** A series takes two seconds at most, and lbctl waits five. */
const RESPONSE_TIMEOUT_MS = 3_500;

const count = z.int().check(z.minimum(0), z.maximum(MAX_SERIES));
const text = z.string().check(z.maxLength(256));
const TALLY = z.object({
  sent: count,
  answered: count,
  foreign: count,
  foreignMac: z.optional(text),
  refused: count,
});
const MESSAGE = z.union([
  z.object({ id: z.int(), service: text, ip: text, port: z.int(), count }),
  z.object({
    id: z.int(),
    outcome: z.union([
      z.object({ ok: z.literal(true), value: TALLY }),
      z.object({ ok: z.literal(false), error: text }),
    ]),
  }),
]);
type Message = z.infer<typeof MESSAGE>;

export type HostProbesOptions = Pick<FeatureHost, 'peers' | 'sendReport'> & {
  readonly targets: Pick<Targets, 'targetOf' | 'pathThrough' | 'whyNotThrough'>;
  readonly prober: Pick<Prober, 'series'>;
};

export class HostProbes {
  readonly #options: HostProbesOptions;
  /** The requests without a response, by their id. Their timeout and the limits of the callers bound them. */
  readonly #requests = new Map<
    number,
    { readonly helper: string; readonly end: (outcome: Outcome) => void }
  >();
  #lastId = 0;

  constructor(options: HostProbesOptions) {
    this.#options = options;
  }

  /** Sends `count` probes through `peer`, which may be this host. Never rejects. */
  async through(peer: Peer, target: Target, count: number): Promise<Outcome> {
    const { targets, prober } = this.#options;
    if (peer.isSelf) return await this.#throughSelf(peer, target, count);
    const path = targets.pathThrough(peer, target);
    return path.ok ? await prober.series(path.value, { ip: target.vip.ip, port: target.port }, count) : path;
  }

  /** Handles another host's request or response. A request can only make this host probe a Service's port through its sender. */
  async receive({ from, body }: ReportFrame): Promise<void> {
    const message = decode(body);
    const peer = this.#options.peers().get(from);
    if (message === undefined || peer === undefined || peer.isSelf) return;
    if ('outcome' in message) {
      const request = this.#requests.get(message.id);
      return request?.helper === from ? request.end(message.outcome) : undefined;
    }
    const { id, port, count } = message;
    const ip = parseIp(message.ip);
    if (ip === undefined) return;
    const target = this.#options.targets.targetOf({ service: message.service as ServiceKey, ip, port });
    await this.#send(peer, {
      id,
      outcome: target.ok ? await this.through(peer, target.value, count) : target,
    });
  }

  async #throughSelf(self: Peer, target: Target, count: number): Promise<Outcome> {
    const { targets, peers } = this.#options;
    const exclusion = targets.whyNotThrough(self, target);
    if (exclusion !== undefined) return fail(exclusion);
    const helpers = probersOf(self, target.vip, peers().running);
    const id = ++this.#lastId;
    const helper = helpers[id % helpers.length];
    if (helper === undefined) return fail('no other host in its subnet can send it probes');
    const { promise, resolve } = Promise.withResolvers<Outcome>();
    const giveUp = () => resolve(fail(`${helper.name} was asked to send the probes, and did not respond`));
    const timer = setTimeout(giveUp, RESPONSE_TIMEOUT_MS).unref();
    this.#requests.set(id, { helper: helper.name, end: resolve });
    const request = { id, service: target.service.key, ip: target.vip.ip, port: target.port, count };
    void this.#send(helper, request).then((isConfirmed) => isConfirmed || giveUp());
    const outcome = await promise;
    clearTimeout(timer);
    this.#requests.delete(id);
    return outcome;
  }

  #send({ meta }: Peer, message: Message): Promise<boolean> {
    return this.#options.sendReport(meta.endpoint, Buffer.from(JSON.stringify(message)), 'probe');
  }
}

function decode(body: Uint8Array): Message | undefined {
  try {
    return MESSAGE.safeParse(JSON.parse(Buffer.from(body).toString())).data;
  } catch {
    return undefined;
  }
}
