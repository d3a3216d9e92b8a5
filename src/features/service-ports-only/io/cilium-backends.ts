import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../../daemon/types.ts';
import { hasStrictRpFilter } from '../../../iface/io/rp-filter.ts';
import { familyOf } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import { type Backend, type BackendInput, localBackends, nicsFailingRpFilter } from '../local-backends.ts';
import type { ClosedNic } from '../network-filters.ts';
import type { FilterDriver } from './filter-driver.ts';

const POLL_EVERY_S = 1;
/** Status warns for this long after the last dropped packet. */
const WARN_FOR_MS = 600_000;

type Core = Pick<FeatureHost, 'config' | 'host' | 'observed' | 'endpointSlices' | 'ebpfProxy' | 'now'>;

/**
 * Reports when requests from a VIP network do not reach local pods under Cilium. With BPF host routing, they bypass lbd's filter. Only
 * root can ask Cilium for that mode, so the warning about the filter relies on its counter.
 */
export class CiliumBackends implements Controller {
  readonly #core: Core;
  readonly #driver: Pick<FilterDriver, 'backendDrops'>;
  #v4Nics: ReadonlySet<Backend['nic']> = new Set();
  #droppingNics: readonly string[] = [];
  #drops = 0;
  #warnsUntil: Instant | undefined;
  readonly close = pollEvery(POLL_EVERY_S, () => void this.#readDrops());

  constructor(core: Core, driver: Pick<FilterDriver, 'backendDrops'>) {
    this.#core = core;
    this.#driver = driver;
  }

  /** Finds the backends again, and returns those of `closedNics`. There are none unless Cilium replaces kube-proxy. */
  async update(
    addresses: BackendInput['addresses'],
    closedNics: readonly ClosedNic[],
  ): Promise<readonly Backend[]> {
    const { config, host, endpointSlices, ebpfProxy } = this.#core;
    const input = { addresses, slices: endpointSlices().values(), host: host(), node: config.host.node };
    const all = ebpfProxy() === 'cilium' ? await runInSlices(localBackends(input)) : [];
    const closed = all.filter(({ nic }) => closedNics.some(({ ifIndex }) => ifIndex === nic.ifIndex));
    this.#v4Nics = new Set(all.filter(({ ip }) => familyOf(ip) === 'v4').map(({ nic }) => nic));
    this.#droppingNics = [...new Set(closed.map(({ nic }) => nic.name))];
    if (this.#droppingNics.length === 0) this.#warnsUntil = undefined;
    return closed;
  }

  problems(): readonly Problem[] {
    const { now, observed } = this.#core;
    const isDropping = this.#warnsUntil !== undefined && now() < this.#warnsUntil;
    return [
      ...(isDropping
        ? [problem('cilium-local-pods', { variant: 'closed', nic: this.#droppingNics.join(' or ') })]
        : []),
      ...nicsFailingRpFilter(this.#v4Nics, observed().routes, hasStrictRpFilter).map((nic) =>
        problem('cilium-local-pods', { variant: 'strict', nic }),
      ),
    ];
  }

  async #readDrops(): Promise<void> {
    if (this.#droppingNics.length === 0) return;
    // The next poll tries again after a failure.
    const drops = await this.#driver.backendDrops().catch(() => undefined);
    if (drops === undefined || drops === this.#drops) return;
    this.#drops = drops;
    if (drops > 0 && this.#droppingNics.length > 0) this.#warnsUntil = after(this.#core.now(), WARN_FOR_MS);
  }
}
