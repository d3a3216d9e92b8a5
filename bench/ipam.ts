import type { PoolRules } from '../src/config/types.ts';
import { allocate } from '../src/ipam/allocate.ts';
import type { Service } from '../src/kube/types.ts';
import { pool, range, service, usable } from '../test/unit/ipam/fixtures.ts';
import { type Figures, percentile, sized } from './harness.ts';

/** Measures a plan over Services that all have their address, without rules and with every rule on each pool. */

const BENCH = 'ipam';
const SERVICES = sized(10_000, 100);
const POOLS = 100;
const ROUNDS = sized(2_000, 1);
/** Rules may cost this factor. */
const WITH_RULES = 1.2;
const NAMESPACES = new Map([['default', { tenant: 'a' }]]);

function rulesOf(index: number): PoolRules {
  return {
    exclude: [range(`10.${index}.200.0/24`)],
    avoidBuggyIps: true,
    namespaces: ['default', `tenant-${index}-*`],
    namespaceSelector: ['tenant=a', 'tenant=b'],
    serviceSelector: ['app=web', '!app'],
    confine: true,
    maxPerNamespace: 1_000,
    reserve: { [`default/later-${index}`]: [range(`10.${index}.201.1`).first] },
    share: 'namespace',
    keepReleasedMs: 3_600_000,
    order: 'balanced',
  };
}

function settled(): readonly Service[] {
  return Array.from({ length: SERVICES }, (_, index) => {
    const last = Math.floor(index / POOLS) + 1;
    return service(`s${index}`, { createdAt: index, status: [`10.${index % POOLS}.0.${last}`] });
  });
}

/** Returns the milliseconds of each plan. */
function measure(rules: ((index: number) => PoolRules) | undefined): () => number {
  const pools = Array.from({ length: POOLS }, (_, index) =>
    pool(`p${index}`, [`10.${index}.0.0/16`], true, rules?.(index)),
  );
  const input = {
    pools,
    services: settled(),
    loadBalancerClass: undefined,
    namespaces: NAMESPACES,
    availabilityOf: usable,
    releaseOf: () => undefined,
    probeAheadCount: 8,
  };
  return () => {
    const startedMs = performance.now();
    allocate(input);
    return performance.now() - startedMs;
  };
}

export async function run(figures: Figures): Promise<void> {
  const [plain, ruled] = [measure(undefined), measure(rulesOf)];
  const times: { readonly plain: number; readonly ruled: number }[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    // Each goes first in every other round, because the order counts.
    if (round % 2 === 0) times.push({ plain: plain(), ruled: ruled() });
    else {
      const ms = ruled();
      times.push({ plain: plain(), ruled: ms });
    }
  }
  // The fastest tenth, because other work of the machine only adds time.
  const [without, withRules] = [times.map((each) => each.plain), times.map((each) => each.ruled)].map((all) =>
    percentile(all, 0.1),
  );
  if (without === undefined || withRules === undefined) throw new Error('nothing was measured');
  const record = (what: string, value: number, unit: string, atMost?: number): void =>
    figures.record({
      bench: BENCH,
      case: `plan over ${SERVICES} settled Services, ${what}`,
      value,
      unit,
      target: atMost === undefined ? undefined : { atMost },
      against: '',
    });
  record('without rules', without, 'ms');
  record(`every rule on ${POOLS} pools`, withRules, 'ms');
  record('rules cost a factor of', withRules / without, '', WITH_RULES);
}
