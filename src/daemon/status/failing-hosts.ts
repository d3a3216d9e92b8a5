import { familyOf, type Ip } from '../../lib/ip.ts';
import { faultOf, faultText, hasOnlyRulesFor } from '../../placement/facts/forwarding.ts';
import { noHostText } from '../../placement/ineligibility-messages.ts';
import { constraintsOf } from '../plan/routed-vips.ts';
import type { VipPlan } from '../plan/vip-plan.ts';

/** Names the failing hosts of a VIP, with their faults. `owner` is undefined for a routed VIP. With `service`, only its traffic counts. */
export type FailingHostsOf = (ip: Ip, owner: string | undefined, service?: string) => string | undefined;

/** Returns a lookup of the hosts that receive a VIP's traffic but fail the forwarding test; undefined if no host fails it. Pure. */
export function failingHostsLookup(plan: VipPlan | undefined): FailingHostsOf | undefined {
  if (plan === undefined) return undefined;
  const { hosts, wanted } = plan;
  const { self, others = [] } = hosts.snapshot;
  const failing = [self, ...others].filter(
    ({ facts }) => faultOf(facts.forwardingV4) ?? faultOf(facts.forwardingV6),
  );
  if (failing.length === 0) return undefined;
  return (ip, owner, service) => {
    const vip = constraintsOf(ip, wanted.addresses);
    const receivers =
      owner === undefined ? hosts.servingHosts(vip) : failing.filter(({ name }) => name === owner);
    const needsPodNetwork = service === undefined || vip.clusterServices?.includes(service);
    const traffic = needsPodNetwork ? vip : { ...vip, clusterServices: undefined };
    return noHostText(
      receivers.flatMap((host) => {
        const fault = faultOf(hosts.doubtOf(host, traffic));
        // The rules are outdated for other Services. For this VIP, no host has better ones.
        if (fault === 'no-proxy' && hasOnlyRulesFor(vip, host)) return [];
        return fault === undefined ? [] : [[host.name, faultText(fault, familyOf(ip))] as const];
      }),
    );
  };
}

/** Returns a test for whether a host has a VIP on old rules of kube-proxy, which may reach pods that are no longer ready. Pure. */
export function oldRulesLookup(plan: VipPlan | undefined): ((ip: Ip) => boolean) | undefined {
  if (plan === undefined) return undefined;
  const { self, others = [] } = plan.hosts.snapshot;
  const keeping = [self, ...others].filter(({ facts }) => facts.vipsWithoutEndpoints !== undefined);
  return (ip) => keeping.some((host) => hasOnlyRulesFor({ ip }, host));
}
