import { nameMatcher } from '../../lib/text/glob.ts';
import { bgpWarnings } from '../bgp-problems.ts';
import { durationMs } from '../config.ts';
import { gossipWarnings } from '../gossip.ts';
import { NO_POOLS } from '../misreadings.ts';
import type { KeyPath } from '../problem.ts';
import type { ConfigDocument } from '../schema/schema.ts';
import { numberReadings } from '../toml/correction.ts';
import { BGP_RULE_CHECKS } from './bgp-rules.ts';
import { LAYER2_POOL_CHECKS, routedPoolNames } from './layer2-pools.ts';
import { NAME_CHECKS } from './names.ts';
import { NO_EFFECT_CHECKS } from './no-effect.ts';
import { type Warning, type WarningCheck, type WarningContext, warnIf } from './types.ts';

/**
 * Finds settings that are valid but probably mistakes. Text that cannot mean what lbd would do is a misreading (`misreadings.ts`). Text
 * that is harmless or may be meant gets a warning. A default value causes neither, so the output of `lbctl config show` is clean.
 */
export function warningsOf(document: ConfigDocument, context: WarningContext): readonly Warning[] {
  const warnings = CHECKS.flatMap((check) => check(document, context));
  return sparingLayer2Pools(warnings, document, context);
}

/** Only a rule with `local = true` concerns layer 2 VIPs. Without one, a mistake in `[bgp]` suspends only the other pools. */
function sparingLayer2Pools(
  warnings: readonly Warning[],
  { bgp, pool: pools }: ConfigDocument,
  context: WarningContext,
): readonly Warning[] {
  const suspendsForBgp = ({ path, suspends = NO_POOLS }: Warning) => path[0] === 'bgp' && suspends.length > 0;
  if (!warnings.some(suspendsForBgp) || bgp?.advertise.some(({ local }) => local)) return warnings;
  const routed = routedPoolNames(pools, context);
  if (routed.length === pools.length) return warnings;
  return warnings.map((warning) =>
    suspendsForBgp(warning)
      ? { ...warning, suspends: routed.filter(nameMatcher(warning.suspends ?? NO_POOLS)) }
      : warning,
  );
}

const CHECKS: readonly WarningCheck[] = [
  riskySettings,
  (_, context) => floatWarnings(context.rawDocument, [], context),
  ({ gossip }) => gossipWarnings(gossip),
  ({ bgp, pool }, context) => bgpWarnings(bgp, pool, context),
  ...NO_EFFECT_CHECKS,
  ...LAYER2_POOL_CHECKS,
  ...NAME_CHECKS,
  ...BGP_RULE_CHECKS,
];

function riskySettings({ local, address, gossip }: ConfigDocument): readonly Warning[] {
  return [
    ...warnIf(
      local.prefix === 'subnet',
      ['local', 'prefix'],
      'expected "host", got "subnet": lbd has to remove IPv4 VIPs while the host\'s own address is missing. If lbd is stopped at ' +
        "that time, a VIP can become the primary address, and the host's own address has no route until that VIP expires",
    ),
    ...warnIf(
      address.length > 0 && gossip === undefined,
      ['address', 0],
      'expected a [gossip] table, got none: every host with this [[address]] announces the VIP, which causes duplicate owners',
    ),
    ...warnIf(
      durationMs(local.lifetime) === 0,
      ['local', 'lifetime'],
      'expected a lifetime, got 0: if lbd crashes, its VIPs stay active on this host until "lbd cleanup" runs',
    ),
  ];
}

/** Finds floats such as `1.000`, which pass as whole numbers. One that may also mean another number is a misreading. */
function floatWarnings(value: unknown, path: KeyPath, context: WarningContext): readonly Warning[] {
  if (typeof value === 'object' && value !== null) {
    const entries = Array.isArray(value) ? [...value.entries()] : Object.entries(value);
    return entries.flatMap(([part, inner]) => floatWarnings(inner, [...path, part], context));
  }
  const float = typeof value === 'number' ? context.floatAt(path) : undefined;
  if (float === undefined) return [];
  const readings = numberReadings(path, float);
  const remedies = [`${value} to keep that`, ...readings].join(', or ');
  return [
    {
      path,
      message: `expected a whole number, got ${float}, which lbd reads as ${value}; write ${remedies}`,
      // The digits that are lost make a limit lower, so lbd already has the stricter reading.
      // Templates print whole numbers with ".0", as Helm's toToml does.
      suspends: readings.length > 0 && !float.endsWith('.0') ? NO_POOLS : undefined,
    },
  ];
}
