import { probeHealthPort } from '../../kube/io/health-prober.ts';
import type { Node, NodeName } from '../../kube/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { PodMoves, type Probe, type ProbeResult } from '../state/pod-moves.ts';
import type { Controller } from './controller.ts';

const LOOPBACK = '127.0.0.1' as Ip;

export type PodMoveOptions = {
  readonly node: string;
  readonly nodes: () => ReadonlyMap<NodeName, Node>;
  /** Called when the nodes that may serve a VIP have changed, to trigger a reconciliation. */
  readonly onChange: () => void;
};

/** Probes kube-proxy on nodes that have just gained an endpoint, so that a VIP follows its pods only once kube-proxy is ready. */
export class PodMoveController implements Controller {
  readonly moves: PodMoves;
  readonly #options: PodMoveOptions;
  readonly #probeTimer = new DeadlineTimer(() => this.#sendDueProbes());
  #isClosed = false;

  constructor(options: PodMoveOptions) {
    this.#options = options;
    this.moves = new PodMoves(options.node);
  }

  apply(): void {
    this.moves.forgetUnusedVips();
    this.#probeTimer.set(this.moves.deadline());
  }

  close(): void {
    this.#isClosed = true;
    this.#probeTimer.close();
  }

  #sendDueProbes(): void {
    if (this.#isClosed) return;
    const { probes, hasChanged } = this.moves.advance(bootTimeMs());
    for (const probe of probes)
      void this.#probeKubeProxy(probe).then((result) => {
        this.moves.recordResult(probe, result, bootTimeMs());
        this.#sendDueProbes();
      });
    this.#probeTimer.set(this.moves.deadline());
    if (hasChanged) this.#options.onChange();
  }

  async #probeKubeProxy({ node, port, vip }: Probe): Promise<ProbeResult> {
    // Probe a node IP of the VIP's family, because kube-proxy writes the rules of each IP family separately.
    const ips = this.#options.nodes().get(node as NodeName)?.internalIps ?? [];
    const fallbackIp = node === this.#options.node ? LOOPBACK : undefined;
    const ip = ips.find((each) => familyOf(each) === familyOf(vip)) ?? ips[0] ?? fallbackIp;
    // The node has no IP to probe. Treat that like a closed port, so that the VIP does not wait for its kube-proxy.
    if (ip === undefined) return 'closed';
    const { reason, failure = 'not-ready' } = await probeHealthPort(ip, port);
    return reason === undefined ? 'ready' : failure;
  }
}
