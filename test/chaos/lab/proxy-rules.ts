/** A stand-in for kube-proxy's nftables rules. Unlike those in test/support, it follows the ports and endpoints of each Service. */

import type { Family } from '../../../src/lib/ip.ts';
import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { FAMILIES, familyOf, POD_PORT, podIp } from '../plan/addresses.ts';
import type { Model, Port } from '../plan/model.ts';

const NFT_FAMILIES = { v4: 'ip', v6: 'ip6' };

type Rule = { readonly chain: 'services' | 'firewall'; readonly text: string };
type Spec = {
  readonly ports: readonly (Port & { readonly nodePort?: number })[];
  readonly loadBalancerSourceRanges?: readonly string[];
};

/** The input for `nft -f`, which replaces the host's previous rules. */
export function proxyRules(model: Model, host: string, services: readonly ServiceObject[]): string {
  return FAMILIES.map((family) => {
    const table = `table ${NFT_FAMILIES[family]} kube-proxy`;
    const removal = `${table}\ndelete ${table}\n`;
    if (model.hasFault('proxy', host)) return removal;
    const rules = services.flatMap((service) => [...rulesOf(model, host, service, family)]);
    const chain = (name: Rule['chain']) =>
      `chain ${name} {\n${rules.map((rule) => (rule.chain === name ? `${rule.text}\n` : '')).join('')}}`;
    const hooks = ['prerouting', 'output'].map(
      (hook) => `chain filter-${hook} { type filter hook ${hook} priority -110; ct state new jump firewall; }
      chain nat-${hook} { type nat hook ${hook} priority -100; jump services; }`,
    );
    return `${removal}${table} {
      ${[chain('services'), chain('firewall'), ...hooks].join('\n')}
      chain nat-postrouting {
        type nat hook postrouting priority srcnat
        meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade fully-random
      }
    }\n`;
  }).join('');
}

function* rulesOf(model: Model, host: string, service: ServiceObject, family: Family): Generator<Rule> {
  const { name } = service.metadata;
  const { policy, dual } = model.service(name);
  if (family === 'v6' && !dual) return;
  const ip = NFT_FAMILIES[family];
  const { ports, loadBalancerSourceRanges } = service.spec as Spec;
  const ranges = loadBalancerSourceRanges?.filter((range) => familyOf(range) === family);
  const toPods = (match: string, isLocal: boolean): Rule => {
    const pods = model
      .backends(name, isLocal ? host : undefined)
      .map((each, index) => `${index} : ${podIp(each, name, family)} . ${POD_PORT}`);
    if (pods.length === 0) return { chain: 'firewall', text: `${match} drop` };
    const mark = isLocal ? '' : 'meta mark set meta mark | 0x4000';
    return {
      chain: 'services',
      text: `${match} ${mark} dnat ${ip} to numgen random mod ${pods.length} map { ${pods} }`,
    };
  };
  for (const { protocol, port, nodePort } of ports) {
    const dport = `${protocol.toLowerCase()} dport`;
    if (nodePort) yield toPods(`fib daddr type local ${dport} ${nodePort}`, false);
    for (const vip of addressesOf(service).filter((each) => familyOf(each) === family)) {
      const match = `${ip} daddr ${vip} ${dport} ${port}`;
      if (ranges) yield { chain: 'firewall', text: `${match} ${ip} saddr != { ${ranges} } drop` };
      yield toPods(match, policy === 'Local');
    }
  }
}
