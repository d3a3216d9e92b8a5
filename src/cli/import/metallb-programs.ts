/** Reads MetalLB's speakers and controller, whose flags decide which namespace, Services and Nodes they use. */

import { EXCLUDE_LABEL } from '../../kube/objects.ts';
import { SECOND_SESSION_ADVICE } from './bgp.ts';
import type { ObjectName } from './project.ts';
import type { HostTables, Resource } from './types.ts';
import { type ImportWarnings, titleOf } from './warnings.ts';
import { type Container, containersOf, isTrue } from './workloads.ts';

export const DEFAULT_NAMESPACE = 'metallb-system';
export const FRR_CONFIGURATION = 'frrk8s.metallb.io/FRRConfiguration';

/** The converted flags, and the settings by which MetalLB's own parts find each other. */
const HANDLED =
  /^--(?:lb-class|ignore-exclude-lb|namespace|config|port|host|deployment|frrk8s-namespace|ml-bind\w+|ml-labels|ml-secret.*)$|^METALLB_(?:ML_.*|HOST|NAMESPACE|DEPLOYMENT|BGP_TYPE)$|^FRR/;

const EXCLUDED_NICS_CONFIG_MAP = 'metallb-excludel2';
const FRR_EXTRAS_CONFIG_MAP = 'bgpextras';

export function isMetalLb({ image, settings }: Container): boolean {
  return settings.has('METALLB_NODE_NAME') || /metallb[-/](?:speaker|controller)/.test(image);
}

export function isHandled(setting: string): boolean {
  return HANDLED.test(setting);
}

export function programsIn(resources: readonly Resource[]): readonly Container[] {
  return resources.flatMap(containersOf).filter(isMetalLb);
}

/** The namespace whose resources a program reads. Empty if its manifest has none. */
export function namespaceOf({ settings, resource }: Container): string {
  return settings.get('--namespace') || settings.get('METALLB_NAMESPACE') || resource.namespace;
}

export function configMapsOf(resources: readonly Resource[]): readonly ObjectName[] {
  const programs = programsIn(resources);
  const namespaces = new Set(programs.length > 0 ? programs.map(namespaceOf) : [DEFAULT_NAMESPACE]);
  const legacyName = programs.map(({ settings }) => settings.get('--config')).find(Boolean) ?? 'config';
  // Versions with IPAddressPools ignore the legacy ConfigMap, which an upgrade leaves behind.
  const isCurrent = resources.some(({ type }) => type === 'metallb.io/IPAddressPool');
  const names = isCurrent ? [EXCLUDED_NICS_CONFIG_MAP, FRR_EXTRAS_CONFIG_MAP] : [legacyName];
  return [...namespaces].flatMap((namespace) => names.map((name) => ({ namespace, name })));
}

export function hostTablesOf(
  programs: readonly Container[],
  resources: readonly Resource[],
  warnings: ImportWarnings,
): HostTables {
  const loadBalancerClass = programs.map(({ settings }) => settings.get('--lb-class')).find(Boolean);
  return {
    kubernetes: { load_balancer_class: loadBalancerClass },
    gossip: {
      exclude_labelled_nodes: ignoresExcludeLabel(programs, resources, warnings) ? false : undefined,
    },
  };
}

/** The label is also how kubectl and kured drain a node, so lbd ignores it only if a labelled Node may be serving VIPs. */
function ignoresExcludeLabel(
  programs: readonly Container[],
  resources: readonly Resource[],
  warnings: ImportWarnings,
): boolean {
  const flag = '--ignore-exclude-lb';
  const speaker = programs.find(({ settings }) => isTrue(settings.get(flag)));
  if (speaker === undefined) return false;
  const nodes = resources.filter(({ type }) => type === 'Node');
  if (nodes.length > 0 && nodes.every(({ labels }) => (labels[EXCLUDE_LABEL] ?? 'false') === 'false')) {
    const text = `not imported, because the label ${EXCLUDE_LABEL} excludes no Node now. In lbd, that label drains a node`;
    warnings.note(titleOf(speaker.resource), flag, text);
    return false;
  }
  const text = `with exclude_labelled_nodes = false, the label ${EXCLUDE_LABEL} does not drain a node. Run "lbctl drain" on the node instead. To drain by label, remove it from all Nodes and leave that key out`;
  warnings.add(titleOf(speaker.resource), flag, text);
  return true;
}

/** Reports the speakers' own ConfigMaps. Skips the FRRConfiguration that each speaker generates from the imported resources. */
export function reportSideObjects(resources: readonly Resource[], warnings: ImportWarnings): void {
  const generated = new Set(
    resources.flatMap(({ type, name }) => (type === 'Node' ? `metallb-${name}` : [])),
  );
  for (const resource of resources) {
    const { type, name } = resource;
    const title = titleOf(resource);
    if (type === FRR_CONFIGURATION) {
      const text = `not imported, and may contain route filters. FRR keeps its sessions after the switch. If it has one of lbd's peers, delete it at the switch, unless you need its routes. ${SECOND_SESSION_ADVICE}`;
      if (!generated.has(name)) warnings.add(title, '', text);
    } else if (type === 'ConfigMap' && name === FRR_EXTRAS_CONFIG_MAP)
      warnings.add(title, '', 'its FRR configuration is not imported, and may contain route filters');
    else if (type === 'ConfigMap' && name === EXCLUDED_NICS_CONFIG_MAP)
      warnings.note(
        title,
        '',
        'not imported: lbd announces each VIP on one NIC, which "interfaces" can choose',
      );
    else continue;
    warnings.markRead(resource);
  }
}
