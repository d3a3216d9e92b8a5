import { parseRange } from '../../lib/ip.ts';
import { networkAndBroadcastOf, validRangesOf } from './addresses.ts';
import { ciliumRouters } from './cilium-bgp.ts';
import { NAME_KEY, NAMESPACE_KEY, poolSelectorKeys, simplifyFor } from './cilium-selectors.ts';
import { interfacePatterns } from './interfaces.ts';
import type { Project } from './project.ts';
import { selectorIn } from './selector-fields.ts';
import { MATCHES_NOTHING, matches, type Selection, type Selector } from './selectors.ts';
import { type Announcement, completePool, type SourcePool } from './serving.ts';
import type { Labels, PoolTable, Resource, Tables } from './types.ts';
import { type FieldReader, type ImportWarnings, isMapping, labelsOf, titleOf, valueAt } from './warnings.ts';
import { type Container, containersOf } from './workloads.ts';

/** Imports Cilium's LB IPAM pools, L2 announcement policies and BGP control plane. */
export const CILIUM: Project = {
  title: 'Cilium',
  types: [
    'cilium.io/CiliumLoadBalancerIPPool',
    'cilium.io/CiliumL2AnnouncementPolicy',
    'cilium.io/CiliumBGPClusterConfig',
    'cilium.io/CiliumBGPPeerConfig',
    'cilium.io/CiliumBGPAdvertisement',
    'cilium.io/CiliumBGPNodeConfigOverride',
    'cilium.io/CiliumBGPPeeringPolicy',
  ],
  isOwn: isAgent,
  // Cilium stays as the CNI, so the settings of its pods are not dropped.
  handles: () => true,
  configMaps: (resources) => {
    const namespace = resources.flatMap(containersOf).find(isAgent)?.resource.namespace;
    return [{ namespace: namespace ?? DEFAULT_NAMESPACE, name: CONFIG_MAP }];
  },
  announces: (resources) =>
    resources.some(({ type }) =>
      /\/Cilium(?:L2AnnouncementPolicy|BGPClusterConfig|BGPPeeringPolicy)$/.test(type),
    ),
  ports: [],
  convert,
};

const DEFAULT_NAMESPACE = 'kube-system';
const CONFIG_MAP = 'cilium-config';
/** The entries of that ConfigMap, as `key=value`, that restrict the load balancer, and those that only tune it. */
const DROPPED_SETTING = /^default-lb-service-ipam=(?!lbipam$)|^enable-(?:lb-ipam|l2-announcements)=false$/;
const TUNING_SETTING = /^l2-announcements-|^bgp-router-id-.*=(?!default$)./;

function isAgent({ resource, settings }: Container): boolean {
  return (
    resource.type === 'apps/DaemonSet' && settings.has('CILIUM_K8S_NAMESPACE') && settings.has('--config-dir')
  );
}

/** Reports the load balancer's settings outside its custom resources. Returns the entries of Cilium's ConfigMap. */
function readAgentSettings(resources: readonly Resource[], warnings: ImportWarnings): Labels {
  const report = (resource: Resource, field: string, keys: readonly string[]): void => {
    if (keys.length > 0) warnings.add(titleOf(resource), field, `not imported: ${keys.join(', ')}`);
  };
  for (const node of resources.filter(({ type }) => type === 'Node')) {
    const keys = Object.keys(node.annotations).filter((key) =>
      key.startsWith('cilium.io/bgp-virtual-router'),
    );
    report(node, 'metadata.annotations', keys);
  }
  const configMap = resources.find(({ type, name }) => type === 'ConfigMap' && name === CONFIG_MAP);
  if (configMap === undefined) return {};
  warnings.markRead(configMap);
  const data = labelsOf(valueAt(configMap.body, ['data']));
  const keysOf = (setting: RegExp) => Object.keys(data).filter((key) => setting.test(`${key}=${data[key]}`));
  report(configMap, 'data', keysOf(DROPPED_SETTING));
  for (const key of keysOf(TUNING_SETTING)) warnings.addNeedless(titleOf(configMap), key);
  return data;
}

function convert(resources: readonly Resource[], warnings: ImportWarnings): Tables {
  const specsOf = (kind: string) =>
    resources
      .filter(({ type }) => type === `cilium.io/${kind}`)
      .map((resource) => ({ resource, spec: warnings.specOf(resource) }));
  const policies = specsOf('CiliumL2AnnouncementPolicy').flatMap(({ spec }) => announcementOf(spec));
  const pools = specsOf('CiliumLoadBalancerIPPool').flatMap(({ resource, spec }) =>
    sourcePool(resource, spec, policies, warnings),
  );
  const settings = readAgentSettings(resources, warnings);
  const secretNamespace = settings['bgp-secrets-namespace'] || DEFAULT_NAMESPACE;
  const routing = ciliumRouters(resources, pools, secretNamespace, warnings);
  return { pool: pools.map((pool) => completePool(pool, routing, resources, warnings)), bgp: routing.bgp };
}

function sourcePool(
  resource: Resource,
  spec: FieldReader,
  policies: readonly Announcement[],
  warnings: ImportWarnings,
): readonly SourcePool[] {
  const { name } = resource;
  // `blocks` was called `cidrs` until Cilium 1.14.
  const blocks = [...spec.tables('cidrs'), ...spec.tables('blocks')];
  const prefixes = blocks.flatMap((block) =>
    validRangesOf(block, 'cidr', block.has('cidr') ? [block.text('cidr') ?? ''] : []),
  );
  const ranges = blocks.flatMap((block) => {
    const [start, stop = start] = [block.text('start'), block.text('stop')];
    return start === undefined
      ? []
      : validRangesOf(block, 'start', [start === stop ? start : `${start}-${stop}`]);
  });
  const addresses = [...prefixes, ...ranges];
  if (addresses.length === 0) {
    spec.skip('blocks', 'without addresses this pool is left out');
    return [];
  }
  const exclude = allocatesFirstAndLast(resource, spec) ? [] : prefixes.flatMap(networkAndBroadcastOf);
  const isDisabled = spec.flag('disabled');
  if (isDisabled)
    spec.note(
      'disabled',
      '"service_selector" matches no Service, so existing Services keep their VIPs and new ones get none',
    );
  const allowedServices = selectorIn(spec, 'serviceSelector');
  const keysFor = (services: Selection): Partial<PoolTable> => {
    const [first, second] = services;
    const selectsByName = services.flat().some(({ key }) => key === NAME_KEY);
    const reserve = first && !second && !isDisabled ? reservationOf(first, addresses) : undefined;
    const matchesNoService = isDisabled || (selectsByName && reserve === undefined);
    const { keys, isComplete } = poolSelectorKeys(services);
    if (selectsByName && reserve === undefined) {
      const text =
        'an lbd pool cannot select Services by name, so "service_selector" matches none: list new ones in [pool.reserve]';
      spec.warn('serviceSelector', text);
    }
    if (!isComplete) {
      const text =
        'its L2 policies differ in their namespaces: only the namespaces of the first policy get VIPs';
      warnings.add(spec.resource, '', text);
    }
    // Set `share` to match Cilium, which by default shares a VIP only between Services of the same namespace.
    return {
      ...keys,
      ...(matchesNoService && { service_selector: MATCHES_NOTHING }),
      share: 'namespace',
      reserve,
    };
  };
  const table = {
    origin: titleOf(resource),
    name,
    addresses,
    exclude: exclude.length === 0 ? undefined : exclude,
    ...keysFor(allowedServices),
  };
  return [
    {
      table,
      source: spec,
      allowedServices,
      announcements: policies.map((policy) => ({
        ...policy,
        services: simplifyFor(allowedServices, policy.services),
      })),
      restrictTo: keysFor,
      isAnnounced: ({ labels, namespace, name: service }, services) =>
        matches(services, { ...labels, [NAMESPACE_KEY]: namespace, [NAME_KEY]: service }),
    },
  ];
}

/** True if Cilium allocates the first and last IP of each CIDR. It does by default since 1.16. A `/v2` apiVersion implies that version. */
function allocatesFirstAndLast({ body }: Resource, spec: FieldReader): boolean {
  if (spec.has('allowFirstLastIPs')) return spec.flag('allowFirstLastIPs');
  const isV2 = isMapping(body) && String(body['apiVersion']).endsWith('/v2');
  if (!isV2 && !spec.has('cidrs')) {
    const text =
      'not set: "exclude" lists the first and last IP of each block, which Cilium allocates only since 1.16';
    spec.note('allowFirstLastIPs', text);
  }
  return isV2;
}

/** Converts a single-IP pool that selects one Service by name into a reservation for that Service. */
function reservationOf(selector: Selector, addresses: readonly string[]): PoolTable['reserve'] {
  const [namespace, name] = [NAMESPACE_KEY, NAME_KEY].map((key) => {
    const rule = selector.find((one) => one.key === key && one.operator === 'In');
    return rule?.values.length === 1 ? rule.values[0] : undefined;
  });
  const singleIps = addresses.flatMap((entry) => {
    const range = parseRange(entry);
    return range.ok && range.value.first === range.value.last ? [range.value.first] : [];
  });
  const families = new Set(singleIps.map((ip) => ip.includes(':')));
  const isOneIpPerFamily = singleIps.length === addresses.length && families.size === singleIps.length;
  return namespace === undefined || name === undefined || !isOneIpPerFamily || selector.length > 2
    ? undefined
    : { [`${namespace}/${name}`]: singleIps };
}

function announcementOf(spec: FieldReader): readonly Announcement[] {
  if (spec.has('externalIPs'))
    spec.warn(
      'externalIPs',
      'lbd does not announce these. If Services have any, keep this policy at the switch, with loadBalancerIPs set to false',
    );
  if (!spec.flag('loadBalancerIPs')) {
    spec.skipUnused('loadBalancerIPs', 'left out, because this policy does not cover LoadBalancer IPs');
    return [];
  }
  const expressions = spec.texts('interfaces');
  return [
    {
      origin: spec.resource,
      source: spec,
      nodes: selectorIn(spec, 'nodeSelector'),
      services: selectorIn(spec, 'serviceSelector'),
      interfaces: expressions.length === 0 ? undefined : interfacePatterns(spec, 'interfaces', expressions),
    },
  ];
}
