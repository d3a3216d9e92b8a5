/** The key `forwarding` of `subnets.json`. With it, a restart of lbd does not change the host's rank. */

import * as z from 'zod/mini';
import type { NodeName } from '../../../kube/types.ts';
import { BOTH_FAMILIES, parseIp } from '../../../lib/ip.ts';
import { withConversion } from '../../../lib/state-schemas.ts';
import { FORWARDING_STATES, SETS, TEST_RESULTS } from '../../../placement/facts/facts.ts';
import type { ProbeTarget } from './probe-targets.ts';

/** An invalid field counts as absent, so that it does not cost the others. */
function lenient<Schema extends z.ZodMiniType>(schema: Schema) {
  return z.optional(z.catch(z.optional(schema), undefined));
}

const POD = withConversion(
  z.object({
    ip: withConversion(z.string(), parseIp),
    port: z.int().check(z.gte(1), z.lte(65_535)),
    namespace: z.string(),
    node: z.string(),
    isTcp: z.catch(z.boolean(), true),
    isNeeded: z.catch(z.boolean(), false),
  }),
  (pod): ProbeTarget => ({ kind: 'pod', ...pod, node: pod.node as NodeName }),
);

const FAMILY = z.object({
  pod: lenient(POD),
  state: lenient(z.enum(FORWARDING_STATES)),
  result: lenient(z.enum(TEST_RESULTS)),
  hadRoute: lenient(z.literal(true)),
  hadIpForwarding: lenient(z.literal(true)),
  /** What last showed that the host has a Service proxy. Unlike the state, this outlasts a reboot. */
  proxyEvidence: lenient(z.enum(['rules', 'node-port'])),
});

/** A digest of what kube-proxy last wrote in one IP family, and whether those rules are outdated. */
const RULES = z.object({ digest: z.optional(z.number()), isStale: z.boolean() });

/** The VIPs, and the whole IP families, that do not work through this host according to the Service probe. */
const PROBE_VERDICT = z.object({
  vips: z.array(withConversion(z.string(), parseIp)).check(z.maxLength(SETS.unservedVips.max)),
  families: z.array(z.enum(BOTH_FAMILIES)),
  /** The VIPs of those families that stay, because all their pods are on this host. */
  sparedVips: z.catch(
    z.array(withConversion(z.string(), parseIp)).check(z.maxLength(SETS.selfContainedVips.max)),
    [],
  ),
  /** The TCP ports that answered through no host. A new process has not seen that they once did. */
  outages: lenient(
    z
      .array(z.object({ ip: withConversion(z.string(), parseIp), port: z.int() }))
      .check(z.maxLength(SETS.unansweredServices.max)),
  ),
});

export const SAVED_FORWARDING = z.object({
  /** The kernel's boot ID, once the boot phase is over. */
  boot: lenient(z.string()),
  /** Set during the boot phase: the boot ID, and the uptime at which lbd first started in that boot. */
  waiting: lenient(z.object({ boot: z.string(), sinceMs: z.number() })),
  hasProxy: z.catch(z.boolean(), false),
  proxyOutage: lenient(
    z.object({
      /** The uptime since which kube-proxy is down, if it is. */
      sinceMs: z.optional(z.number()),
      /** For an IP family that is absent. */
      isStale: z.boolean(),
      v4: lenient(RULES),
      v6: lenient(RULES),
    }),
  ),
  probeVerdict: lenient(PROBE_VERDICT),
  /** The state of `ConntrackWatch`, or that only its hold-down runs. */
  conntrack: lenient(z.enum(['yields', 'keeps', 'held-down'])),
  isNonNode: lenient(z.boolean()),
  v4: lenient(FAMILY),
  v6: lenient(FAMILY),
  selfContainedVips: lenient(z.array(z.string()).check(z.maxLength(SETS.selfContainedVips.max))),
  vipsWithoutEndpoints: lenient(
    z.array(withConversion(z.string(), parseIp)).check(z.maxLength(SETS.vipsWithoutEndpoints.max)),
  ),
});

export type SavedForwarding = Readonly<z.infer<typeof SAVED_FORWARDING>>;
export type ProbeVerdict = Readonly<z.infer<typeof PROBE_VERDICT>>;
export type SavedRules = Readonly<z.infer<typeof RULES>>;
export type SavedFamily = Readonly<z.infer<typeof FAMILY>>;
