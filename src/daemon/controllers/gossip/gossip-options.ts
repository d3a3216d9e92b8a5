import type { GossipConfig, HostConfig } from '../../../config/types.ts';
import { PROFILES } from '../../../election/settings.ts';
import type { MemberName } from '../../../election/types.ts';
import type { EligibilityInput } from '../../plan/eligible-nodes.ts';
import type { GossipOptions } from './gossip.ts';

export type ConfiguredGossip = Pick<
  GossipOptions,
  'name' | 'settings' | 'isolation' | 'reference' | 'bind'
> & {
  readonly meta: Pick<GossipOptions['meta'], 'port' | 'node' | 'weight'>;
  /** The gossip transport's options, except for the encryption keys, which come from a separate file. */
  readonly transport: Omit<GossipOptions['transport'], 'keys'>;
};

/** The options that `[host]` and `[gossip]` set for the election and its transport. */
export function gossipOptions(host: HostConfig, gossip: GossipConfig): ConfiguredGossip {
  const { port, label, allow, weight, isolation, reference, bind, preempt } = gossip;
  return {
    name: host.name as MemberName,
    meta: { port, node: host.node, weight },
    settings: { ...PROFILES[gossip.profile], ...gossip.timing, preempt },
    isolation,
    reference,
    bind,
    transport: { port, label, allow },
  };
}

/** Which Nodes serve no VIPs, or only as a last resort. The defaults apply without `[gossip]`, too. */
export function nodeExclusions(
  gossip: GossipConfig | undefined,
): Pick<EligibilityInput, 'excludeLabelled' | 'excludeNetworkUnavailable'> {
  return {
    excludeLabelled: gossip?.excludeLabelledNodes ?? 'last',
    excludeNetworkUnavailable: gossip?.excludeNetworkUnavailable ?? 'last',
  };
}
