/** The format of bgp-rollout.json, with which waits and trials survive a restart or a reboot. Their timers start again. */

import * as z from 'zod/mini';
import type { BgpPeerConfig } from '../../config/types.ts';
import { parsePrefix } from '../../lib/ip.ts';
import { parseLabelSelector } from '../../lib/label-selector.ts';
import { ipSchema, orUndefined, withConversion } from '../../lib/state-schemas.ts';
import type { Instant } from '../../lib/time.ts';
import type { Rollout } from './rollout.ts';

const between = (min: number, max: number) => z.int().check(z.gte(min), z.lte(max));
const ASN = between(1, 2 ** 32 - 1);

const PREFIX = withConversion(z.object({ network: z.string(), length: z.int() }), ({ network, length }) => {
  const prefix = parsePrefix(`${network}/${length}`);
  return prefix.ok ? prefix.value : undefined;
});

const PEER: z.ZodMiniType<BgpPeerConfig> = z.object({
  name: orUndefined(z.string()),
  address: orUndefined(ipSchema),
  interface: orUndefined(z.string()),
  gateway: z.exactOptional(z.enum(['v4', 'v6'])),
  port: between(1, 65_535),
  asn: orUndefined(ASN),
  localAsn: ASN,
  source: orUndefined(PREFIX),
  passwordFile: orUndefined(z.string()),
  holdTimeMs: between(3_000, 65_535_000).check(z.multipleOf(1_000)),
  bfdMs: orUndefined(between(50, 10_000)),
  ttlSecurity: z.boolean(),
  maxPrefixes: orUndefined(z.int().check(z.positive())),
  hosts: z.array(z.string()),
  nodeSelector: z.exactOptional(z.array(z.string().check(z.refine((text) => parseLabelSelector(text).ok)))),
});

const FILE = z.object({
  pending: z.optional(
    z.object({
      revision: orUndefined(z.string()),
      peers: z.array(PEER),
      waits: z.array(z.object({ from: z.array(PEER), to: z.array(PEER) })),
      trials: z.array(z.object({ peer: PEER, sessionCount: z.int(), keepsConnection: z.boolean() })),
      isOnlyRoute: z.boolean(),
    }),
  ),
});

export function rolloutDocument({ waits, trials, ...rest }: Rollout): { readonly pending?: object } {
  if (waits.length + trials.length === 0) return {};
  return {
    pending: {
      ...rest,
      waits: waits.map(({ from, to }) => ({ from, to })),
      trials: trials.map(({ since: _, ...trial }) => trial),
    },
  };
}

/** The inverse of `rolloutDocument()`. Undefined if no change was pending. Throws if the document is damaged. */
export function readRollout(document: unknown, now: Instant): Rollout | undefined {
  const { data } = FILE.safeParse(document);
  if (data === undefined) throw new Error('expected the pending changes of BGP peers');
  const { pending } = data;
  return (
    pending && {
      ...pending,
      waits: pending.waits.map((wait) => ({ ...wait, since: now })),
      trials: pending.trials.map((trial) => ({ ...trial, since: now })),
    }
  );
}
