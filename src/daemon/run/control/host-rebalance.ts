import { setTimeout as sleep } from 'node:timers/promises';
import type { Ownership } from '../../../election/ownership/ownership.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { VipPlan } from '../../plan/vip-plan.ts';
import {
  type HostRebalance,
  hostRebalanceOf,
  leavingCountOf,
  locationsOf,
} from '../../status/rebalance-status.ts';

/** After this time a host reports its result, and the remaining VIPs move in the background. */
export const MAX_REBALANCE_WAIT_MS = 20_000;
const POLL_MS = 200;

type Host = {
  readonly ownership: Ownership;
  readonly plan: () => VipPlan | undefined;
  readonly now: () => Instant;
  readonly start: () => void;
};

/** Moves the VIPs from and to this host, and resolves when its hand-overs have ended. */
export async function rebalanceHost({ ownership, plan, now, start }: Host): Promise<HostRebalance> {
  const before = locationsOf(ownership, plan());
  const deadline = after(now(), MAX_REBALANCE_WAIT_MS);
  const isBusy = () => ownership.isRebalancing(now()) || leavingCountOf(plan(), before) > 0;
  start();
  do await sleep(POLL_MS, undefined, { ref: false });
  while (isBusy() && now() < deadline);
  return hostRebalanceOf(ownership, plan(), before);
}
