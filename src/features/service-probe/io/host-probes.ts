/**
 * Probes a Service's port through any one host. No host can send a frame to itself, and its own connections bypass its forward chain.
 * So for its own turn, it asks another host to send the probes, and gets their tally back.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import * as z from 'zod/mini';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { PeerRequests } from '../../../daemon/controllers/gossip/peer-requests.ts';
import type { Peer } from '../../../election/peers.ts';
import type { ReportFrame } from '../../../election/wire/report-frame.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { fail } from '../../../lib/result.ts';
import { ipSchema } from '../../../lib/state-schemas.ts';
import { probersOf } from '../paths.ts';
import type { Targets } from '../targets.ts';
import type { Comparison, Outcome, Target } from '../types.ts';
import type { Prober } from './prober.ts';

/** The most probes in one series. */
export const MAX_SERIES = 32;
/** The time that a short series needs to show an answer through this host. */
const HEAD_START_MS = 100;

/** What became of the probes through this host. `passed-on`: only another member has answered. */
export type OwnResult = 'answered' | 'passed-on' | 'lost' | 'unsent';
export type Compared = { readonly own: OwnResult; readonly controlAnswers: number };

const count = z.int().check(z.minimum(0), z.maximum(MAX_SERIES));
const text = z.string().check(z.maxLength(256));
const TALLY = z.object({
  sent: count,
  answered: count,
  foreign: count,
  foreignMac: z.optional(text),
  refused: count,
});
const REQUEST = z.object({ service: text, ip: ipSchema, port: z.int(), count, through: z.optional(text) });
const OUTCOME = z.union([
  z.object({ ok: z.literal(true), value: TALLY }),
  z.object({ ok: z.literal(false), error: text }),
]);

export type HostProbesOptions = Pick<FeatureHost, 'peers' | 'sendReport'> & {
  readonly targets: Pick<Targets, 'targetOf' | 'pathThrough' | 'whyNotThrough'>;
  readonly prober: Pick<Prober, 'series'>;
};

export class HostProbes {
  readonly #options: HostProbesOptions;
  readonly #requests: PeerRequests<z.infer<typeof REQUEST>, Outcome>;
  #turn = 0;

  constructor(options: HostProbesOptions) {
    this.#options = options;
    this.#requests = new PeerRequests({
      ...options,
      topic: 'probe',
      usesDatagrams: true,
      request: REQUEST,
      outcome: OUTCOME,
      // A request can only make this host probe a Service's port through a member, by default its sender.
      serve: async ({ service, ip, port, count, through }, from) => {
        const peer = through === undefined ? from : options.peers().get(through);
        if (peer === undefined || peer.isSelf) return fail('the host to probe is not known here');
        const target = options.targets.targetOf({ service: service as ServiceKey, ip, port });
        return target.ok ? await this.through(peer, target.value, count) : target;
      },
    });
  }

  /** Sends `count` probes through `peer`, which may be this host. Never rejects. */
  async through(peer: Peer, target: Target, count: number): Promise<Outcome> {
    const { targets, prober } = this.#options;
    if (peer.isSelf) return await this.#throughSelf(peer, target, count);
    const path = targets.pathThrough(peer, target);
    return path.ok ? await prober.series(path.value, { ip: target.vip.ip, port: target.port }, count) : path;
  }

  /** Sends `count` probes through this host alone. Never rejects. */
  async throughOwn(target: Target, count: number): Promise<OwnResult> {
    const self = this.#options.peers().running.find(({ isSelf }) => isSelf);
    return self === undefined ? 'unsent' : this.#resultOf(await this.through(self, target, count));
  }

  /** Sends `count` probes through this host, and as many through the control if `hasControl`. Never rejects. */
  async compare(comparison: Comparison, count: number, hasControl: boolean): Promise<Compared> {
    const { target, self, control, sender, controlSender } = comparison;
    const [own, ofControl] = await Promise.all([
      this.#ask(sender, self, target, count),
      hasControl ? this.#ask(controlSender, control, target, count) : undefined,
    ]);
    return this.#compared(target, own, ofControl?.ok ? ofControl.value.answered : 0);
  }

  /**
   * Like `compare()`, but adds a long series as soon as the control answers and this host seems not to. It does not wait for timeouts,
   * and costs little if the Service is dead or overloaded everywhere. `hasAnswered` asks this host's own kernel.
   */
  async compareQuickly(
    comparison: Comparison,
    count: number,
    hasAnswered: () => Promise<boolean>,
  ): Promise<Compared> {
    const { target, self, control, sender, controlSender } = comparison;
    const own = this.#ask(sender, self, target, count);
    const singles = Array.from({ length: count }, async () => {
      const outcome = await this.#ask(controlSender, control, target, 1);
      return outcome.ok && outcome.value.answered > 0;
    });
    const doesControlAnswer = Promise.any(
      singles.map(async (isAnswered) => (await isAnswered) || Promise.reject()),
    );
    const [isWorthIt] = await Promise.all([doesControlAnswer.catch(() => false), sleep(HEAD_START_MS)]);
    const long =
      isWorthIt && !(await hasAnswered()) ? await this.compare(comparison, MAX_SERIES, true) : undefined;
    const first = this.#compared(target, await own, (await Promise.all(singles)).filter(Boolean).length);
    if (long === undefined || first.own === 'answered') return first;
    return { own: long.own, controlAnswers: first.controlAnswers + long.controlAnswers };
  }

  #compared(target: Target, own: Outcome, controlAnswers: number): Compared {
    if (!own.ok) return { own: 'unsent', controlAnswers: 0 };
    const { sent, foreign } = own.value;
    // The owner of an active-active VIP passes most connections on. Only those that it loses count against it.
    const lost = target.vip.kind === 'active-active' ? sent - foreign : sent;
    return { own: this.#resultOf(own), controlAnswers: Math.min(lost, controlAnswers) };
  }

  #resultOf(own: Outcome): OwnResult {
    if (!own.ok) return 'unsent';
    const { answered, foreign, foreignMac } = own.value;
    // Any other MAC may be this host's own, on a second NIC.
    const isOfOther = (peer: Peer) => !peer.isSelf && peer.addresses.some(({ mac }) => mac === foreignMac);
    const isPassedOn = foreign > 0 && this.#options.peers().all.some(isOfOther);
    if (answered > 0 || (foreign > 0 && !isPassedOn)) return 'answered';
    return isPassedOn ? 'passed-on' : 'lost';
  }

  receive(frame: ReportFrame): Promise<void> {
    return this.#requests.receive(frame);
  }

  async #throughSelf(self: Peer, target: Target, count: number): Promise<Outcome> {
    const { targets, peers } = this.#options;
    const exclusion = targets.whyNotThrough(self, target);
    if (exclusion !== undefined) return fail(exclusion);
    const helpers = probersOf(self, target.vip, peers().running);
    const helper = helpers[++this.#turn % helpers.length];
    if (helper === undefined) return fail('no other host in its subnet can send it probes');
    return await this.#ask(helper, self, target, count);
  }

  async #ask(sender: Peer, through: Peer, target: Target, count: number): Promise<Outcome> {
    if (sender.isSelf) return await this.through(through, target, count);
    const request = { service: target.service.key, ip: target.vip.ip, port: target.port, count };
    const outcome = await this.#requests.ask(
      sender,
      through.isSelf ? request : { ...request, through: through.name },
    );
    return outcome ?? fail(`${sender.name} was asked to send the probes, and did not respond`);
  }
}
