/** Says whether each VIP will be layer 2 or routed, and why this host cannot serve it. */

import { matchesAnySelector } from '../../bgp/selectors.ts';
import type { Config, PoolConfig } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { placeRange, type RangePart } from '../../iface/host/range-placement.ts';
import type { Allocation } from '../../ipam/types.ts';
import type { Node, Service } from '../../kube/types.ts';
import { ANNOTATIONS, annotationValue } from '../../lib/annotations.ts';
import { FAMILY_NAMES, familyOf, type Ip, isInRanges } from '../../lib/ip.ts';
import { likelySubnetOf } from '../likely-subnet.ts';
import { note, type Remark, warning } from './check-report.ts';

/** Returns one remark for each VIP in a pool, grouped by what it says, so that a long list can be shortened without hiding a kind. */
export function describeVips(
  config: Config,
  allocations: readonly Allocation[],
  services: ReadonlyMap<string, Service>,
  { host, nodes }: { readonly host: HostView; readonly nodes: readonly Node[] },
): readonly (readonly Remark[])[] {
  const ownNode = nodes.find(({ name }) => name === config.host.node);
  const remoteNodes = new Map(
    nodes.flatMap(({ name, internalIps }) =>
      internalIps
        .filter((ip) => name !== config.host.node && isOutsideOwnSubnets(partOf(ip, host)))
        .map((ip) => [likelySubnetOf(ip).network, name] as const),
    ),
  );
  const lines = allocations.flatMap((allocation) => {
    const service = services.get(allocation.service);
    if (service === undefined || allocation.kind === 'refused' || allocation.kind === 'release') return [];
    return allocation.addresses.flatMap((ip) => {
      const pool = config.pools.find(({ ranges }) => isInRanges(ip, ranges));
      const part = partOf(ip, host);
      if (pool === undefined || pool.rules?.isOfHost || part === undefined) return [];
      const { severity, text } = describePart(part, config, whyNotSelected(pool, service, ownNode));
      // The daemon learns the other hosts' subnets by gossip, and leaves a VIP in one of them to those hosts.
      const remoteNode = isOutsideOwnSubnets(part) ? remoteNodes.get(likelySubnetOf(ip).network) : undefined;
      const proviso =
        remoteNode === undefined
          ? ''
          : `; if it is in the subnet of Node ${remoteNode}, only the hosts there serve it, at layer 2`;
      // A dry run does not probe, so the daemon may choose another address.
      const isKept = allocation.kind === 'settled' || allocation.current.includes(ip);
      const vip = isKept ? ip : `its new ${FAMILY_NAMES[familyOf(ip)]} VIP`;
      return [{ severity, subject: `${service.key}: ${vip}`, placement: text + proviso }];
    });
  });
  return [...Map.groupBy(lines, ({ placement }) => placement).values()].map((group) =>
    group.map(({ severity, subject, placement }) => ({ severity, text: `${subject} will be ${placement}` })),
  );
}

function partOf(ip: Ip, host: HostView): RangePart | undefined {
  return placeRange({ first: ip, last: ip }, host)[0];
}

function isOutsideOwnSubnets(part: RangePart | undefined): boolean {
  return part?.kind === 'virtual' || (part?.kind === 'network' && part.network.subnet === undefined);
}

function describePart(part: RangePart, config: Config, unselectedReason: string | undefined): Remark {
  const mode = part.kind === 'virtual' ? 'routed' : 'layer 2';
  // A host that the selectors exclude needs neither the NIC nor BGP.
  if (unselectedReason !== undefined) return note(`${mode}, but not on this host: ${unselectedReason}`);
  const notHere = (reason: string) => warning(`${mode}, but not on this host: ${reason}`);
  switch (part.kind) {
    case 'local':
      return part.nic.up ? note(`layer 2 on ${part.nic.name}`) : notHere(`${part.nic.name} is down`);
    case 'network': {
      const { nic, whyNoNic = '' } = part.network;
      // Other hosts may have the NIC. The section on VIP networks says whether that is a problem.
      if (nic === undefined) return note(notHere(whyNoNic).text);
      return nic.up
        ? note(`layer 2 on ${nic.name}, outside this host's subnets`)
        : notHere(`${nic.name} is down`);
    }
    case 'unselected':
      return notHere(`${part.nic.name} has its subnet, but is not selected; ${part.advice}`);
    case 'unusable':
      return notHere(`${part.nic.name} has its subnet, but ${part.nic.why}`);
    case 'virtual':
      return config.bgp !== undefined || config.reloadableVirtual.externalRouting
        ? note('routed')
        : warning('routed, but no routing is configured: add [bgp], or set layer2 = true in its pool');
    default:
      return part satisfies never;
  }
}

/** Undefined if the selectors of the pool and the Service allow this host's Node, or if its labels are unknown. */
function whyNotSelected(
  { name, rules }: PoolConfig,
  service: Service,
  node: Node | undefined,
): string | undefined {
  if (node?.labels === undefined) return undefined;
  if (rules?.nodeSelector !== undefined && !matchesAnySelector(rules.nodeSelector, node.labels))
    return `the node_selector of pool "${name}" does not match this Node`;
  const selectors = annotationValue(service, ANNOTATIONS.nodeSelector);
  return selectors !== undefined && !matchesAnySelector(selectors, node.labels)
    ? `${ANNOTATIONS.nodeSelector.name} does not match this Node`
    : undefined;
}
