import { type AdvertisableRoute, advertisableRoutes } from '../../../src/bgp/routes.ts';
import { toBgp } from '../../../src/config/config.ts';
import { bgpSchema } from '../../../src/config/schema/bgp-schema.ts';
import { parseToml } from '../../../src/config/toml/syntax.ts';
import type { BgpConfig } from '../../../src/config/types.ts';
import { type Prefix, parsePrefix } from '../../../src/lib/ip.ts';

/** Converts the input of the lab's BGP speakers into the types of the speaker. */

/** `text`: the content of the table [bgp]. */
export function configOf(text: string): BgpConfig {
  const parsed = parseToml(text);
  if (!parsed.ok) throw new Error(parsed.error.message);
  return toBgp(bgpSchema().parse(parsed.value));
}

export function toPrefix(text: string): Prefix {
  const prefix = parsePrefix(text);
  if (!prefix.ok) throw new Error(prefix.error);
  return prefix.value;
}

/** A route for each prefix. Each Service is younger than the one before it. */
export function routesOf(prefixes: readonly Prefix[]): ReadonlyMap<string, AdvertisableRoute> {
  return advertisableRoutes(
    prefixes.map((route, index) => ({
      ip: route.network,
      services: ['default/web'],
      route,
      pool: 'public',
      isLayer2: false,
      absenceReason: undefined,
      isInKernel: true,
      localEndpointCount: 3,
      hasEndpoints: true,
      createdAt: index,
    })),
  );
}
