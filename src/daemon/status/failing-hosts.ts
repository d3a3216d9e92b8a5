import { familyOf, type Ip } from '../../lib/ip.ts';
import { CONDITIONS } from '../../placement/conditions.ts';
import {
  FULL_CONNTRACK_TEXT,
  failsProbes,
  faultOf,
  faultText,
  forwardingOf,
  hasOnlyRulesFor,
} from '../../placement/facts/forwarding.ts';
import { noHostText } from '../../placement/ineligibility-messages.ts';
import { has } from '../../placement/ranked-host.ts';
import type { HostTraits, VipConstraints } from '../../placement/types.ts';
import { constraintsOf } from '../plan/routed-vips.ts';
import type { VipPlan } from '../plan/vip-plan.ts';

export type FailingHosts = {
  /** The hosts with their faults. */
  readonly text: string;
  /** Only the Service probe has found a fault. */
  readonly isByProbe: boolean;
};

/** Finds the failing hosts of a VIP. `owner` is undefined for a routed VIP. With `service`, only its traffic counts. */
export type FailingHostsOf = (
  ip: Ip,
  owner: string | undefined,
  service?: string,
) => FailingHosts | undefined;

const PROBE_FAULT = CONDITIONS['probe-failed'].text();

/** Returns a lookup of the hosts that receive a VIP's traffic but fail the forwarding test or probes; undefined if no host does. Pure. */
export function failingHostsLookup(plan: VipPlan | undefined): FailingHostsOf | undefined {
  if (plan === undefined) return undefined;
  const { hosts, wanted } = plan;
  const { self, others = [] } = hosts.snapshot;
  const failing = [self, ...others].filter(
    ({ facts }) =>
      facts.hasFullConntrack ??
      faultOf(facts.forwardingV4) ??
      faultOf(facts.forwardingV6) ??
      failsProbes(facts),
  );
  if (failing.length === 0) return undefined;
  return (ip, owner, service) => {
    const vip = constraintsOf(ip, wanted.addresses);
    const receivers =
      owner === undefined ? hosts.servingHosts(vip) : failing.filter(({ name }) => name === owner);
    const needsPodNetwork = service === undefined || vip.clusterServices?.includes(service);
    const traffic = needsPodNetwork ? vip : { ...vip, clusterServices: undefined };
    const faults = receivers.flatMap((host) => {
      const fault = faultOn(hosts.rankedHostOf(host), traffic);
      return fault === undefined ? [] : [[host.name, fault] as const];
    });
    const text = noHostText(faults);
    if (text === undefined) return undefined;
    return { text, isByProbe: faults.every(([, fault]) => fault === PROBE_FAULT) };
  };
}

/** The forwarding test goes first, because it knows the cause. A probe cannot tell a firewall from kube-proxy. */
function faultOn(host: HostTraits, vip: VipConstraints): string | undefined {
  const family = familyOf(vip.ip);
  const fault = faultOf(forwardingOf(host.facts, family));
  // The rules are outdated for other Services. For this VIP, no host has better ones.
  const hasBestRules = fault === 'no-proxy' && hasOnlyRulesFor(vip, host);
  if (fault !== undefined && has(fault, vip, host) && !hasBestRules) return faultText(fault, family);
  if (has('no-new-flows', vip, host)) return FULL_CONNTRACK_TEXT;
  return has('probe-failed', vip, host) ? PROBE_FAULT : undefined;
}

/** Returns a test for whether a host has a VIP on old rules of kube-proxy, which may reach pods that are no longer ready. Pure. */
export function oldRulesLookup(plan: VipPlan | undefined): ((ip: Ip) => boolean) | undefined {
  if (plan === undefined) return undefined;
  const { self, others = [] } = plan.hosts.snapshot;
  const keeping = [self, ...others].filter(({ facts }) => facts.vipsWithoutEndpoints !== undefined);
  return (ip) => keeping.some((host) => hasOnlyRulesFor({ ip }, host));
}
