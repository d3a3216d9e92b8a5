import { type Case, TOPOLOGIES } from './matrix.ts';
import type { Finding } from './verdict.ts';

/** A loss with the defaults that the manual names. Keep each one narrow, because it hides every finding that it matches. */
export type TradeOff = {
  readonly name: string;
  /** The section that names it. The test of the documentation's links checks that the anchor exists. */
  readonly manual: string;
  readonly covers: (finding: Finding, tested: Case) => boolean;
};

export const TRADE_OFFS: readonly TradeOff[] = [
  {
    name: 'UDP flows leave a silent node',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, traffic, pod }, tested) =>
      isSilent(tested) && traffic === 'udp' && harm === 'reset' && pod === 'h1',
  },
  {
    name: 'the preferred node has all connections',
    manual: 'docs/high-availability.md#trade-offs',
    covers: ({ harm, role }, tested) =>
      isSilent(tested) && tested.topology === 'routed' && role === 'owner' && harm === 'reset',
  },
];

/** Whether the other nodes get no answer from h1 on the pods' network for longer than 0.7 s. */
function isSilent({ topology, fault }: Case): boolean {
  if (['cannot-send', 'cannot-receive', 'nic-fails'].includes(fault))
    return TOPOLOGIES[topology].vips[0] === 'lan';
  return ['outage-2s', 'outage-10s', 'pod-nic-fails', 'reboot', 'power-loss'].includes(fault);
}
