/** Reads the flags and environment of kube-vip and of its allocator, kube-vip-cloud-provider. */

import { DIALECTS, type ServedClasses, servedClasses } from '../../lib/compat.ts';
import { SECOND_SESSION_ADVICE } from './bgp.ts';
import type { ObjectName } from './project.ts';
import type { HostTables, Resource } from './types.ts';
import { type ImportWarnings, titleOf } from './warnings.ts';
import { type Container, containersOf, isTrue } from './workloads.ts';

/** The variables that the import reads, each with the flag that it overrides. */
const FLAGS = {
  svc_enable: '--services',
  cp_enable: '--controlplane',
  address: '--address',
  vip_address: '--vip',
  vip_arp: '--arp',
  bgp_enable: '--bgp',
  vip_routingtable: '--table',
  vip_wireguard: '--wireguard',
  vip_interface: '--interface',
  vip_servicesinterface: '--serviceInterface',
  lb_class_only: '--lbClassOnly',
  lb_class_name: '--lbClassName',
  config_file: '--config-file',
} as const;

type Variables = Readonly<Partial<Record<keyof typeof FLAGS, string>>>;

const ALLOCATOR_SETTING = /^KUBEVIP_(?:NAMESPACE|CONFIG_MAP)$|^--leader-elect/;

export function isKubeVip({ image, settings }: Container): boolean {
  return (
    /kube-vip/.test(image) ||
    ['svc_enable', 'cp_enable', 'vip_arp'].some((name) => settings.has(name)) ||
    (settings.has(FLAGS.cp_enable) && [FLAGS.address, FLAGS.vip_address].some((name) => settings.has(name)))
  );
}

export function servesServices(container: Container): boolean {
  return isKubeVip(container) && isTrue(variablesOf(container).svc_enable);
}

/** Whether a kube-vip with these settings announces the VIPs of Services that lbd serves. */
export function competesWithLbd(kubeVip: Pick<Container, 'settings'>, served: ServedClasses): boolean {
  const variables = variablesOf(kubeVip);
  const classes = [classOf(variables), ...(isTrue(variables.lb_class_only) ? [] : [undefined])];
  return isTrue(variables.svc_enable) && servedClasses(served).some((name) => classes.includes(name));
}

/** Follows the name of a kube-vip for which `competesWithLbd()` is true. */
export const COMPETITION_TEXT =
  "has svc_enable (--services), so it also announces the VIPs of lbd's Services, and their connections can fail: set svc_enable to false";

function classOf({ lb_class_name }: Variables): string | undefined {
  return lb_class_name || DIALECTS['kube-vip'].classes?.[0];
}

export function variablesOf({ settings }: Pick<Container, 'settings'>): Variables {
  // In "--arp manager", the second word is kube-vip's command.
  const flagValue = (flag: string) => settings.get(flag)?.replace(/^manager$/, 'true');
  return Object.fromEntries(
    Object.entries(FLAGS).map(([name, flag]) => [name, settings.get(name) || flagValue(flag)]),
  );
}

export function isHandled(setting: string, container: Container): boolean {
  if (ALLOCATOR_SETTING.test(setting)) return true;
  const [name] = Object.entries(FLAGS).find((names) => names.includes(setting)) ?? [];
  if (name === undefined || name === 'config_file' || container.settings.get(setting) === undefined)
    return false;
  const variables = variablesOf(container);
  if (name === 'lb_class_name') return isTrue(variables.lb_class_only);
  return !name.endsWith('address') || isTrue(variables.cp_enable);
}

/** The ConfigMap of each allocator, or the default one. */
export function configMapsOf(resources: readonly Resource[]): readonly ObjectName[] {
  const allocators = resources.flatMap(containersOf).filter(({ image }) => /cloud-provider/.test(image));
  return (allocators.length > 0 ? allocators : [undefined]).map((allocator) => {
    // A variable without a value is the pod's own namespace, from the downward API.
    const namespace = allocator?.settings.has('KUBEVIP_NAMESPACE')
      ? (allocator.settings.get('KUBEVIP_NAMESPACE') ?? allocator.resource.namespace)
      : undefined;
    return {
      namespace: namespace || 'kube-system',
      name: allocator?.settings.get('KUBEVIP_CONFIG_MAP') || 'kubevip',
    };
  });
}

export function hostTablesOf(resources: readonly Resource[]): HostTables {
  const restricted = resources
    .flatMap(containersOf)
    .filter(servesServices)
    .map(variablesOf)
    .find(({ lb_class_only }) => isTrue(lb_class_only));
  return { kubernetes: { load_balancer_class: restricted && classOf(restricted) } };
}

/** Warns about each kube-vip that holds the control plane VIP, or may do so by settings that the input does not show. */
export function alertControlPlane(resources: readonly Resource[], warnings: ImportWarnings): void {
  for (const container of resources.flatMap(containersOf).filter(isKubeVip)) {
    const { resource, settings, hasEnvFrom } = container;
    const { cp_enable, address, vip_address, config_file, bgp_enable } = variablesOf(container);
    const isHidden =
      cp_enable === undefined && (hasEnvFrom || settings.has('cp_enable') || Boolean(config_file));
    if (!isHidden && !isTrue(cp_enable)) continue;
    const vip = `the control plane VIP ${address || vip_address || ''}`.trimEnd();
    const text = `it ${isHidden ? 'may hold' : 'holds'} ${vip} (cp_enable), which is NOT imported. Without that VIP, all nodes lose the API server. Keep this kube-vip running, and at the switch only set svc_enable to false. To replace it later, first add the VIP as an [[address]] on the control plane nodes: lbd takes it over when kube-vip is gone`;
    const sessions = isTrue(bgp_enable)
      ? `. Until then, kube-vip keeps its BGP sessions. ${SECOND_SESSION_ADVICE}`
      : '';
    warnings.alert(titleOf(resource), '', text + sessions);
  }
}
