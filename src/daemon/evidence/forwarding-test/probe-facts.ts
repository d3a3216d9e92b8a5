import { isDeepStrictEqual } from 'node:util';
import type { Ip } from '../../../lib/ip.ts';
import type { OwnFacts } from '../../../placement/facts/facts.ts';
import type { ProbeVerdict } from './saved-forwarding.ts';

const NO_VERDICT: ProbeVerdict = { vips: [], families: [], sparedVips: [] };

/** What the Service probe has found about this host. It is gossiped and saved together with the results of the forwarding test. */
export class ProbeFacts {
  readonly #onChange: () => void;
  #verdict = NO_VERDICT;
  #unprovenVips: readonly Ip[] = [];

  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  get facts(): OwnFacts {
    const { vips, families, sparedVips } = this.#verdict;
    return {
      ...(vips.length > 0 && { unservedVips: vips }),
      ...(families.includes('v4') && { failsProbesV4: true }),
      ...(families.includes('v6') && { failsProbesV6: true }),
      ...(sparedVips.length > 0 && { selfContainedVips: sparedVips }),
      ...(this.#unprovenVips.length > 0 && { unprovenVips: this.#unprovenVips }),
    };
  }

  get saved(): { readonly probeVerdict?: ProbeVerdict } {
    return isDeepStrictEqual(this.#verdict, NO_VERDICT) ? {} : { probeVerdict: this.#verdict };
  }

  restore(verdict: ProbeVerdict | undefined): void {
    this.#verdict = verdict ?? NO_VERDICT;
  }

  get(): ProbeVerdict {
    return this.#verdict;
  }

  set(verdict: ProbeVerdict): void {
    if (isDeepStrictEqual(verdict, this.#verdict)) return;
    this.#verdict = verdict;
    this.#onChange();
  }

  setUnproven(vips: readonly Ip[]): void {
    this.#unprovenVips = vips;
    this.#onChange();
  }
}
