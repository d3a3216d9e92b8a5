/**
 * Doctor's section on whether this host's VIPs accept connections. It tries a few, as `lbctl doctor SERVICE` tries one. A Service that does
 * not admit this host, or has a port that its pods do not use, must not cause an error.
 */

import type { Explanation, StatusDocument } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { fetchExplanation } from '../control-client.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding, mostUrgentFirst } from './findings.ts';
import { hostRows } from './host-comparison.ts';
import { connectOnce } from './reach.ts';
import {
  failingHop,
  hostFinding,
  isAnswered,
  type PortTest,
  probeThroughHosts,
  type TestedVip,
  testPorts,
} from './traffic.ts';

export const TRAFFIC_TITLE = 'Traffic';
/** The most VIPs that doctor asks the daemon about. Some turn out to have no TCP port. */
export const MAX_CANDIDATES = 8;
/** The most VIPs that doctor tries, all at once. */
export const MAX_VIPS_TRIED = 4;

type ExplainedService = Explanation['services'][number];

type VipTest = {
  readonly vip: TestedVip;
  readonly ports: readonly PortTest[];
  /** The most urgent one of each Service. `unseen`: the connection failed, but those of clients may succeed. */
  readonly findings: readonly Finding[];
};

type ExplainedVip = { readonly ip: Ip; readonly explanation: Explanation };

/** Asks the daemon about a few of the VIPs that this host holds for Services. */
export async function explainOwnVips(
  socket: string,
  status: StatusDocument,
): Promise<readonly ExplainedVip[]> {
  const explainVip = async (ip: Ip) => {
    try {
      return [{ ip, explanation: await fetchExplanation(socket, ip) }];
    } catch (error) {
      if (!(error instanceof LbdError)) throw error;
      return [];
    }
  };
  return (await Promise.all(candidatesOf(status).map(explainVip))).flat();
}

/** Tries a few of those `vips` whose Services have a TCP port and a ready endpoint. */
export function testOwnVips(
  socket: string,
  status: StatusDocument,
  vips: readonly ExplainedVip[],
  connect = connectOnce,
): Promise<readonly VipTest[]> {
  const tried = vips.flatMap(describeVip).slice(0, MAX_VIPS_TRIED);
  return Promise.all(
    tried.map(async (vip): Promise<VipTest> => {
      const ports = await testPorts(vip, await probeThroughHosts(socket, vip), connect);
      const findings = vip.services.flatMap(
        (service) => findingOf(vip, service, ports, status.host.nodeName) ?? [],
      );
      return { vip, ports, findings };
    }),
  );
}

function findingOf(vip: TestedVip, service: ExplainedService, all: readonly PortTest[], ownNode: string) {
  const ports = all.filter((test) => test.service === service.name);
  const results = ports.map((test) => ({ test, found: hostFinding(vip, test) ?? failingHop(vip, test) }));
  // Many Services list a port that their pods do not use. So beside a port that works, one that nothing answers does not count.
  const open = results.filter(({ test, found }) => found === undefined || isAnswered(test.probes));
  const findings = (open.length > 0 ? open : results).flatMap(({ test, found }) => {
    if (found === undefined) return [];
    const isFiltered =
      test.failure !== undefined &&
      test.probes.hosts.every(({ answered, clients }) => answered === 0 && clients !== 'failing') &&
      mayRejectOnlyNodes(service, test, vip.proxy, ownNode);
    return finding(
      isFiltered ? 'unseen' : found.severity,
      `${service.name}: ${found.text}`,
      `lbctl doctor ${vip.ip}`,
    );
  });
  return mostUrgentFirst(findings)[0];
}

/** This host's VIPs, taken from each namespace in turn, so that one tenant does not fill the sample. */
function candidatesOf({ addresses, services }: StatusDocument): readonly Ip[] {
  const held = new Set(addresses.flatMap(({ ip, state }) => (state === 'held' ? ip : [])));
  // An [[address]] has no namespace, and its own health check. A Service with a remark often has no endpoint, so it comes last.
  const vips = services
    .filter(({ name }) => name.includes('/'))
    .flatMap(({ name, addresses: ips, reason }) =>
      ips
        .filter((ip) => held.has(ip))
        .map((ip) => ({ ip, namespace: name.split('/')[0], hasRemark: reason !== undefined })),
    );
  const sorted = [...Map.groupBy(vips, ({ namespace }) => namespace).values()]
    .flatMap((ofNamespace) => ofNamespace.map((vip, turn) => ({ ...vip, turn })))
    .sort((one, other) => Number(one.hasRemark) - Number(other.hasRemark) || one.turn - other.turn);
  return [...new Set(sorted.map(({ ip }) => ip))].slice(0, MAX_CANDIDATES);
}

/** The VIP with those of its Services that should accept a TCP connection. Empty if there are none. */
function describeVip({ ip, explanation: { services: all, addresses, proxy } }: ExplainedVip) {
  const services = all.filter(
    ({ traffic }) =>
      traffic !== undefined && traffic.ready > 0 && traffic.ports.some(({ protocol }) => protocol === 'TCP'),
  );
  return services.length === 0 ? [] : [{ ...addresses[0], ip, services, proxy }];
}

/** Whether a failed connection from this host is no evidence that the Service is broken. */
function mayRejectOnlyNodes(
  { traffic, egress }: ExplainedService,
  { pods }: PortTest,
  proxy: Explanation['proxy'],
  ownNode: string,
): boolean {
  // The port of a Service that exists for its egress IP is often a placeholder.
  if (traffic?.hasSourceRanges || egress !== undefined) return true;
  // A NetworkPolicy can tell clients from nodes only if pods see the client's IP. Otherwise kube-proxy gives both the node's.
  const keepsClientIp = traffic?.isLocal === true || proxy !== undefined;
  if (!keepsClientIp || pods === undefined) return keepsClientIp;
  // No NetworkPolicy keeps a node from its own pods.
  const failed = pods.filter(({ failure }) => failure !== undefined);
  return failed.length > 0 && failed.every(({ node }) => node !== ownNode);
}

/** Builds the section. There is none if no VIP could be tried. Pure. */
export function diagnoseOwnVips(tests: readonly VipTest[]): readonly Diagnosis[] {
  if (tests.length === 0) return [];
  const has = (severity: Finding['severity']) => (test: VipTest) =>
    test.findings.some((each) => each.severity === severity);
  const filtered = tests.filter(has('unseen'));
  const accepting = tests.filter((test) => !has('unseen')(test) && !has('error')(test));
  const remark =
    filtered.length === 0
      ? ''
      : `; ${filtered.map(({ vip }) => vip.ip).join(', ')} may serve only clients, so test from outside`;
  const summary = `${plural(tests.length, 'VIP')} of this host tried: ${accepting.length} accepted a TCP connection${remark}`;
  const probes = tests.flatMap(({ vip, ports }) => ports.map((test) => ({ ip: vip.ip, ...test.probes })));
  const rows = [...new Set(probes.flatMap((each) => hostRows(each, `${each.ip} port ${each.port}`)))];
  const seen = tests.flatMap(({ findings }) => findings.filter(({ severity }) => severity !== 'unseen'));
  const findings = seen.length === 0 && accepting.length === 0 ? [finding('unseen', summary)] : seen;
  return [{ title: TRAFFIC_TITLE, summary, rows, probes, findings: mostUrgentFirst(findings) }];
}
