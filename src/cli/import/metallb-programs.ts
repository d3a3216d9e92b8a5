/** Reads MetalLB's speakers and controller, whose flags decide which namespace, Services and Nodes they use. */

import type { ObjectName } from './project.ts';
import type { HostTables, Resource } from './types.ts';
import { type ImportWarnings, titleOf } from './warnings.ts';
import { type Container, containersOf, isTrue } from './workloads.ts';

export const DEFAULT_NAMESPACE = 'metallb-system';
export const FRR_CONFIGURATION = 'frrk8s.metallb.io/FRRConfiguration';

/** The converted flags, and the settings by which MetalLB's own parts find each other. */
const HANDLED =
  /^--(?:lb-class|ignore-exclude-lb|namespace|config|port|host|deployment|frrk8s-namespace|ml-bind\w+|ml-labels|ml-secret.*)$|^METALLB_(?:ML_.*|HOST|NAMESPACE|DEPLOYMENT|BGP_TYPE)$|^FRR/;

const SIDE_CONFIG_MAPS = new Map([
  [
    'metallb-excludel2',
    'not imported: lbd uses only the NIC with the default route, or those in "interfaces"',
  ],
  ['bgpextras', 'its FRR configuration is not imported, and may contain route filters'],
]);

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
  const names = isCurrent ? [...SIDE_CONFIG_MAPS.keys()] : [legacyName];
  return [...namespaces].flatMap((namespace) => names.map((name) => ({ namespace, name })));
}

export function hostTablesOf(programs: readonly Container[]): HostTables {
  const flag = (name: string) => programs.map(({ settings }) => settings.get(name)).find(Boolean);
  return {
    kubernetes: { load_balancer_class: flag('--lb-class') },
    gossip: { exclude_labelled_nodes: isTrue(flag('--ignore-exclude-lb')) ? false : undefined },
  };
}

/** Reports the speakers' own ConfigMaps. Skips the FRRConfiguration that each speaker generates from the imported resources. */
export function reportSideObjects(resources: readonly Resource[], warnings: ImportWarnings): void {
  const generated = new Set(
    resources.flatMap(({ type, name }) => (type === 'Node' ? `metallb-${name}` : [])),
  );
  for (const resource of resources) {
    const { type, name } = resource;
    const text = type === 'ConfigMap' ? SIDE_CONFIG_MAPS.get(name) : undefined;
    if (text !== undefined) warnings.add(titleOf(resource), '', text);
    if (text !== undefined || (type === FRR_CONFIGURATION && generated.has(name)))
      warnings.markRead(resource);
  }
}
