/** Asks a host that has lost all probes of `lbctl doctor` what its clients get. A NetworkPolicy may refuse only the probes. */

import { setTimeout as sleep } from 'node:timers/promises';
import * as z from 'zod/mini';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { PeerRequests } from '../../../daemon/controllers/gossip/peer-requests.ts';
import type { HostProbeResult } from '../../../daemon/types.ts';
import type { Peer } from '../../../election/peers.ts';
import type { ReportFrame } from '../../../election/wire/report-frame.ts';
import { ipSchema } from '../../../lib/state-schemas.ts';
import { type Observer, type VipPort, vipPortKey } from '../../common/observer.ts';
import { type PortRecords, tcpPortOf } from '../port-records.ts';

/** An earlier answer may have been to a probe, before a fault. So the host waits this long for a new one. */
export const WITNESS_MS = 2_000;

const REQUEST = z.object({ clientsOf: z.object({ ip: ipSchema, port: z.int() }) });
const OUTCOME = z.enum(['answered', 'failing', 'unknown']);

type Port = Pick<VipPort, 'ip' | 'port'>;

export type WitnessOptions = Pick<FeatureHost, 'peers' | 'sendReport' | 'now'> & {
  readonly observer: Pick<Observer, 'answeredAt' | 'unansweredPorts'>;
  readonly records: Pick<PortRecords, 'probesAt' | 'setProbes' | 'refusesOnlyProbes'>;
};

export class Witness {
  readonly #options: WitnessOptions;
  readonly #requests: PeerRequests<z.infer<typeof REQUEST>, z.infer<typeof OUTCOME>>;

  constructor(options: WitnessOptions) {
    this.#options = options;
    this.#requests = new PeerRequests({
      ...options,
      topic: 'probe',
      usesDatagrams: true,
      request: REQUEST,
      outcome: OUTCOME,
      serve: ({ clientsOf }) => this.#observe(clientsOf),
    });
  }

  /** Never rejects. */
  async ask(peer: Peer, { ip, port }: Port): Promise<HostProbeResult['clients']> {
    const clientsOf = { ip, port };
    const outcome = await (peer.isSelf ? this.#observe(clientsOf) : this.#requests.ask(peer, { clientsOf }));
    return outcome === 'unknown' ? undefined : outcome;
  }

  receive(frame: ReportFrame): Promise<void> {
    return this.#requests.receive(frame);
  }

  async #observe(at: Port): Promise<z.infer<typeof OUTCOME>> {
    const { observer, records, now } = this.#options;
    const [port, since] = [tcpPortOf(at), now()];
    await sleep(WITNESS_MS);
    const answeredAt = await observer.answeredAt(port);
    if (answeredAt !== undefined && answeredAt > since) {
      // A policy may have come after the port's one probe.
      if (records.probesAt(port) === 'work') records.setProbes(port, 'unknown', now());
      return 'answered';
    }
    if ((await observer.unansweredPorts()).some((each) => vipPortKey(each) === vipPortKey(port)))
      return 'failing';
    // Without a client now, what the last ones got decides. A recent answer may have come after such a policy, or before a fault.
    if (records.refusesOnlyProbes(port)) return 'answered';
    return records.probesAt(port) === 'work' && answeredAt === undefined ? 'failing' : 'unknown';
  }
}
