import { servingPools } from '../../../config/serving-pools.ts';
import type { Config } from '../../../config/types.ts';
import type { NicRules } from '../../../iface/host/nic-rules.ts';

/** The configuration's rules for which NICs may carry layer 2 VIPs, globally and per pool. */
export function nicRules(config: Config): NicRules {
  return {
    interfaces: config.local.interfaces,
    pools: servingPools(config).map(({ name, ranges, interfaces }) => ({
      name,
      ranges,
      interfaces: interfaces ?? [],
    })),
  };
}
