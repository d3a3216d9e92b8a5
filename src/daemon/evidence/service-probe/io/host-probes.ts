/**
 * Probes a Service's port through any one host. No host can send a frame to itself, and its own connections bypass its forward chain.
 * So for its own turn, it asks another host to send the probes, and gets their tally back.
 */

import * as z from 'zod/mini';
import type { Peer } from '../../../../election/peers.ts';
import type { ReportFrame } from '../../../../election/wire/report-frame.ts';
import type { ServiceKey } from '../../../../kube/types.ts';
import { fail } from '../../../../lib/result.ts';
import { ipSchema } from '../../../../lib/state-schemas.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import { PeerRequests } from '../../../features/common/io/peer-requests.ts';
import { probersOf } from '../paths.ts';
import type { Targets } from '../targets.ts';
import type { Outcome, Target } from '../types.ts';
import type { Prober } from './prober.ts';

/** The most probes in one series. */
export const MAX_SERIES = 32;

const count = z.int().check(z.minimum(0), z.maximum(MAX_SERIES));
const text = z.string().check(z.maxLength(256));
const TALLY = z.object({
  sent: count,
  answered: count,
  foreign: count,
  foreignMac: z.optional(text),
  refused: count,
});
const REQUEST = z.object({ service: text, ip: ipSchema, port: z.int(), count });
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
      request: REQUEST,
      outcome: OUTCOME,
      // A request can only make this host probe a Service's port through its sender.
      serve: async ({ service, ip, port, count }, from) => {
        const target = options.targets.targetOf({ service: service as ServiceKey, ip, port });
        return target.ok ? await this.through(from, target.value, count) : target;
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
    const request = { service: target.service.key, ip: target.vip.ip, port: target.port, count };
    const outcome = await this.#requests.ask(helper, request);
    return outcome ?? fail(`${helper.name} was asked to send the probes, and did not respond`);
  }
}
