/** Implements `lbctl explain` on a workstation, from the Service's conditions and the cluster's status. */

import type { ClusterStatus, ClusterVip } from '../../daemon/status/cluster/types.ts';
import { serviceItem } from '../../kube/objects.ts';
import type { Conditions } from '../../kube/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type Ip, parseIp, parseRange, rangeContains } from '../../lib/ip.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { type Cell, type Paint, renderColumns } from '../../lib/text/table.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import { printable } from '../render/text.ts';
import { sshLine } from '../ssh-line.ts';
import type { Content } from './render-cluster.ts';
import type { UserCluster } from './user-cluster.ts';

type ExplainedService = {
  readonly name: string;
  readonly addresses: readonly Ip[];
  readonly conditions: Conditions;
};

/** An address that the document does not list has only `ip` and `pool`. */
type ExplainedVip = Partial<ClusterVip> & { readonly ip: Ip; readonly pool: string | undefined };

export type ClusterExplanation = Partial<Pick<ClusterStatus, 'pending'>> & {
  readonly services: readonly ExplainedService[];
  readonly vips: readonly ExplainedVip[];
};

/** `subject` is an IP, the name of an `[[address]]`, or a Service. Rejects with an LbdError if there is no such Service. */
export async function explain(
  subject: string,
  status: ClusterStatus,
  cluster: UserCluster,
): Promise<ClusterExplanation> {
  const explainVip = (ip: Ip): ExplainedVip => ({
    ip,
    ...status.vips.find((vip) => vip.ip === ip),
    pool: poolOf(ip, status),
  });
  const ip = parseIp(subject);
  if (ip !== undefined) return { services: [], vips: [explainVip(ip)] };
  const statics = subject.includes('/')
    ? []
    : status.vips.filter(({ services }) => services.includes(subject));
  if (statics.length > 0) return { services: [], vips: statics.map((vip) => explainVip(vip.ip)) };
  const key = keyOf(subject, status, cluster.credentials.namespace);
  const [, namespace, name] = /^([a-z0-9][a-z0-9-]*)\/([a-z0-9-]+)$/.exec(key) ?? [];
  if (namespace === undefined || name === undefined)
    throw new LbdError(
      'cli.no-service',
      `expected a VIP, or a Service as name or namespace/name, got "${subject}"`,
    );
  const service = serviceItem(await cluster.service(namespace, name))?.value;
  if (service?.type !== 'LoadBalancer')
    throw new LbdError(
      'cli.no-service',
      `the namespace ${namespace} has no Service "${name}" of type LoadBalancer`,
    );
  const addresses = service.ingress.flatMap((entry) => parseIp(entry.ip ?? '') ?? []);
  return {
    services: [{ name: key, addresses, conditions: service.conditions ?? {} }],
    pending: status.pending.filter((each) => each.service === key),
    vips: addresses.map(explainVip),
  };
}

/** A bare name is in the context's namespace. If the context has none, the name may be unique in the cluster, as on a host. */
function keyOf(subject: string, { vips, pending }: ClusterStatus, namespace: string | undefined): string {
  const keys = new Set([
    ...vips.flatMap(({ services }) => services),
    ...pending.map(({ service }) => service),
  ]);
  const name = keys.has(subject) ? subject : withoutKind(subject);
  if (name.includes('/')) return name;
  const [only, another] = [...keys].filter((key) => key.endsWith(`/${name}`));
  if (namespace === undefined && only !== undefined && another === undefined) return only;
  return `${namespace ?? 'default'}/${name}`;
}

export function poolOf(ip: Ip, { pools }: Pick<ClusterStatus, 'pools'>): string | undefined {
  const hasIp = (text: string): boolean => {
    const range = parseRange(text);
    return range.ok && rangeContains(range.value, ip);
  };
  return pools.find(({ addresses }) => addresses.some(hasIp))?.name;
}

export function explanationContent(
  { services, pending = [], vips }: ClusterExplanation,
  status: ClusterStatus,
  paint: Paint,
  width?: number,
): Content {
  const block = (title: string, rows: readonly (readonly Cell[])[]) => [
    paint('bold', printable(title)),
    ...renderColumns(rows, paint, width),
  ];
  const subject = services[0]?.name ?? vips[0]?.ip ?? '';
  return {
    blocks: [
      ...services.map((service) => block(service.name, serviceRows(service, pending[0]?.reason))),
      ...vips.map((vip) =>
        block(vip.pool === undefined ? vip.ip : `${vip.ip}, in pool "${vip.pool}"`, vipRows(vip, status)),
      ),
    ],
    notes: [`For each host's role, run: ${sshLine(status.allocator, ['explain', subject])}`],
  };
}

function serviceRows({ addresses, conditions }: ExplainedService, whyPending: string | undefined): Cell[][] {
  const rows = Object.entries(conditions).map(([type, { status, reason, message }]): Cell[] => {
    const text = `${status} (${reason}): ${message}`;
    return [`  ${type}`, status === 'True' ? text : { text, style: 'yellow' }];
  });
  const note =
    whyPending ?? 'lbd has set no conditions: it does not manage this Service, or has not seen it yet';
  return [['  VIPs', addresses.join(', ') || 'none'], ...(rows.length > 0 ? rows : [['  note', note]])];
}

function vipRows(vip: ExplainedVip, { omitted }: ClusterStatus): Cell[][] {
  const { state, services = [], moreServices, mode, owner, standby, reason } = vip;
  if (state === undefined)
    return [
      [
        '  state',
        omitted?.vips ? 'unknown: it may be among the omitted VIPs' : 'the allocator lists no such VIP',
      ],
    ];
  return [
    ['  state', reason === undefined ? state : `${state}: ${reason}`],
    ['  Services', [...services, ...(moreServices ? [`${moreServices} more`] : [])].join(', ')],
    ...(mode === 'routed'
      ? [['  hosts', `${routedHostsText(vip)}: it is a routed VIP`]]
      : [
          ['  owner', owner ?? 'none known'],
          ['  standby', standby ?? 'none known'],
        ]),
  ];
}

function routedHostsText({ hosts, moreHosts = 0 }: ExplainedVip): string {
  if (hosts === undefined) return 'not named in the status';
  return listNames(hosts, hosts.length, { count: hosts.length + moreHosts }) || 'none';
}
