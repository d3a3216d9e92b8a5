import { FRESH_MS } from '../../../src/daemon/evidence/forwarding-test/family-test.ts';
import type { FreshTest } from '../../../src/election/types.ts';
import { after, NEVER } from '../../../src/lib/time.ts';
import type { OwnFacts } from '../../../src/placement/facts/facts.ts';
import type { SimHost } from './host.ts';

const PROVEN: OwnFacts = { forwardingV4: 'proven', hasServiceProxy: true };

/** The forwarding tests of all hosts. Each host is proven until an offer makes it test, and trusts a result as long as lbd does. */
export class ForwardingTests {
  /** How long the next test of a host takes. */
  durationMsOf: (index: number) => number = () => 0;
  /** The hosts with a fault that only their next test shows. */
  readonly broken = new Set<number>();
  readonly #failed = new Set<number>();
  readonly #tests = new Map<number, FreshTest>();

  factsOf(index: number): OwnFacts {
    return this.#failed.has(index) ? { ...PROVEN, lastTestV4: 'own-pods-only' } : PROVEN;
  }

  request(host: SimHost): FreshTest {
    const { index, world } = host;
    const last = this.#tests.get(index);
    if (last !== undefined && host.clock() < after(last.endedAt, FRESH_MS)) return last;
    const started = { startedAt: host.clock(), endedAt: NEVER };
    this.#tests.set(index, started);
    world.queue.in(this.durationMsOf(index), () => {
      this.#tests.set(index, { ...started, endedAt: host.clock() });
      if (this.broken.has(index)) this.#failed.add(index);
      host.toProcess(() => host.process?.hostChanged());
    });
    return started;
  }
}
