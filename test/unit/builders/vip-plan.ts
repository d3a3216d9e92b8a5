import { type PlannedVip, planVips, type VipPlan } from '../../../src/daemon/plan/vip-plan.ts';
import { FAMILY_BITS, familyOf } from '../../../src/lib/ip.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';

type VipFields = Pick<PlannedVip, 'ip'> & Partial<PlannedVip>;

type PlanChanges = Partial<Omit<VipPlan, 'addresses'>> & {
  /** By default, each is a layer 2 VIP that this host may serve. */
  readonly addresses?: readonly VipFields[];
  readonly isBooting?: boolean;
};

/** What `planVips()` returns for a lone host `h1` that has listed an empty cluster, with these changes. */
export function buildVipPlan({ addresses = [], isBooting = false, ...changes }: PlanChanges = {}): VipPlan {
  const empty = planVips({
    desired: [],
    withheld: [],
    services: new Map(),
    wanted: { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true },
    host: 'h1',
    node: 'h1',
    others: [],
    hasGossip: false,
    areServicesListed: true,
    endpointsSynced: true,
    isAllocator: false,
    isBooting,
    isDrained: false,
    ipsToProbe: () => [],
    whyModeUnknown: { v4: undefined, v6: undefined },
    routeOf: () => undefined,
  });
  return { ...runAllSteps(empty), addresses: addresses.map(plannedVip), ...changes };
}

function plannedVip(fields: VipFields): PlannedVip {
  const route = { network: fields.ip, length: FAMILY_BITS[familyOf(fields.ip)] };
  return { services: [], kind: 'local', route, placement: 'here', reason: undefined, ...fields };
}
