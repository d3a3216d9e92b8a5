/** Each problem in `lbctl status` needs a cause in the plan. */

import type { Problem } from '../../../src/daemon/types.ts';
import { STATIC_ROUTE } from '../plan/addresses.ts';
import type { Host } from '../plan/model.ts';
import type { Complaint, View, Vip } from './types.ts';
import { forService, vipsOf } from './view.ts';

/** Any fault that has not been healed excuses these. */
const DURING_FAULTS = [
  'nic-down',
  'nic-without-carrier',
  'network-unreachable',
  'network-silent',
  'member-dead',
  'member-suspected',
  'member-silent',
  'host-unreachable',
  'config-differs',
];

export function* judgeProblems(view: View): Generator<Complaint> {
  for (const { host, problems } of view.statuses)
    for (const problem of problems) {
      if (problem.omitted !== undefined || hasCause(view, view.model.host(host.name), problem)) continue;
      const text = problem.text.replace(/\b\d[\d.]* ?(ms|s|m|min)\b/g, '…');
      yield { kind: `problem ${problem.code}`, host: host.name, text: `${host.name} reports: ${text}` };
    }
}

function hasCause(view: View, { name, node, isDrained }: Host, { code = '', text }: Problem): boolean {
  const { model } = view;
  const { config } = model;
  const service = /default\/(s\d+)/.exec(text)?.[1] ?? '';
  const vips = vipsOf(view, service);
  const hasNoHost = ({ allowed }: Vip) => allowed.length === 0;
  const isAboutUnservedVip = view.vips.some((vip) => hasNoHost(vip) && text.startsWith(`${vip.ip} `));
  const isUnusedLabel = (label: 'edge' | 'fast') =>
    text.includes(label) && !model.running.some((host) => host.node[label]);
  const causes: Readonly<Record<string, unknown>> = {
    'address-not-here': model.hosts.length === 1 && isAboutUnservedVip,
    'address-unowned': isAboutUnservedVip,
    'address-was-silent': model.count(['silence'], name),
    'address-without-pods': isAboutUnservedVip,
    'config-warning': true,
    drained: isDrained,
    egress:
      model.service(service).egress &&
      (!model.hasEgress ||
        vips.length === 0 ||
        vips.some(({ pool, holders }) => pool === 'dmz' || holders.length === 0)),
    'node-problem': node.noNetwork || node.excluded || node.notReady,
    'node-selector': view.vips.some(hasNoHost) || isUnusedLabel('edge') || isUnusedLabel('fast'),
    'not-advertised': config.noBgp,
    'pool-full': config.lanRange === 'low',
    // A host that is down may have had the route.
    'pool-skips':
      text.includes(STATIC_ROUTE.gateway) &&
      (model.staticRouteHost !== undefined || (!model.isHealthy && model.count(['add-route']) > 0)),
    'routed-connections-not-kept': config.keepRouted && (model.hosts.length === 1 || !model.isHealthy),
    'service-refused': model.services.has(service) && vips.length === 0,
    'service-unserved': vips.some(
      (vip) => hasNoHost(forService(vip, service)) || model.backends(service).length === 0,
    ),
    'settings-undone': model.count(['flush', 'replug', 'link-down'], name),
  };
  return Boolean(causes[code]) || (!model.isHealthy && DURING_FAULTS.includes(code));
}
