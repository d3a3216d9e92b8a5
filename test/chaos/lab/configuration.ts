/** lbd's configuration for the settings of a plan. */

import { METRICS_LINES } from '../../support/probe-counter.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { DMZ } from '../../support/vip-network-lab.ts';
import { nodeIp, POOLS, type Pool, rangesOf, STATIC_VIPS } from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';
import { type ConfigSettings, listOf } from '../plan/settings.ts';

/** A host's own file. A single host has no `[gossip]`. */
export function hostToml({ config, hosts, hasConfigMap }: Model, host: string): string {
  const seeds = hosts.filter(({ name }) => name !== host).map(({ name }) => nodeIp(name, 'v4'));
  const gossip = table('[gossip]', {
    seeds,
    insecure: true,
    exclude_not_ready: config.excludeNotReady && true,
  });
  return [
    seeds.length > 0 ? gossip + PATIENT_TIMERS : '',
    table('[firewall]', { service_ports_only: config.noFilter ? false : undefined }),
    ['[metrics]', ...METRICS_LINES].join('\n'),
    config.keepRouted && table('[virtual]', { keep_connections: true }),
    config.sourceRouting && table('[[interface]]', { name: 'eth0', source_routing: true }),
    hasConfigMap ? table('[kubernetes]', { config_map: 'kube-system/lbd' }) : sharedToml(config),
  ].join('\n');
}

/** The tables that a ConfigMap can hold. */
export function sharedToml(config: ConfigSettings): string {
  const hosts = config.address === 'all' ? undefined : listOf(config.address);
  return [
    table('[local]', {
      spread: Boolean(config.spread),
      keep_connections: !config.noKeep,
      prefix: config.subnetPrefix && 'subnet',
    }),
    table('[egress]', { enabled: !config.noEgress }),
    ...POOLS.map((pool) => poolToml(pool, config)),
    config.address && table('[[address]]', { name: 'static', ...STATIC_VIPS, hosts }),
    config.noBgp ? '' : bgpToml(config),
  ].join('\n');
}

function poolToml(name: Pool, config: ConfigSettings): string {
  return table('[[pool]]', {
    name,
    addresses: rangesOf(name, config),
    auto_assign: name === 'lan',
    ...(config.select === name && { node_selector: 'edge' }),
    ...(config.prefer === name && { prefer_nodes: ['fast'] }),
    ...(name === 'dmz' && {
      interfaces: ['eth1'],
      subnets: [DMZ.v4.subnet, DMZ.v6.subnet],
      gateways: [DMZ.v4.gateway, DMZ.v6.gateway],
      spread: false,
    }),
    ...(name === 'routed' && {
      avoid_buggy_ips: true,
      'aggregate.v4': config.aggregate && 24,
      'aggregate.v6': config.aggregate && 112,
    }),
  });
}

function bgpToml({ hold = '15', bfd, advertiseLan, community }: ConfigSettings): string {
  return [
    table('[bgp]', { asn: 64512 }),
    table('[[bgp.peer]]', { address: '10.77.0.1', hold_time: `${hold}s`, bfd: bfd && '2s' }),
    table('[[bgp.advertise]]', {
      pools: ['lan', 'routed'],
      local: Boolean(advertiseLan),
      communities: community && [`64512:${community}`],
    }),
  ].join('\n');
}

/** Omits undefined values. */
function table(header: string, keys: Readonly<Record<string, unknown>>): string {
  const lines = Object.entries(keys).flatMap(([key, value]) =>
    value === undefined ? [] : `${key} = ${JSON.stringify(value)}\n`,
  );
  return `${header}\n${lines.join('')}`;
}
