/**
 * Doctor's section on whether this host's VIPs accept connections. It tries a few, as `lbctl doctor SERVICE` tries one. An error means
 * that this host serves nothing. One broken application, or a Service that does not admit this host, must not cause one.
 */

import type { Explanation, StatusDocument } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { fetchExplanation } from '../control-client.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';
import { failingHosts, hostRows } from './host-comparison.ts';
import { connectOnce } from './reach.ts';
import {
  failingHop,
  hostFinding,
  type PortTest,
  probeThroughHosts,
  type TestedVip,
  testPorts,
  whyInconclusive,
} from './traffic.ts';

export const TRAFFIC_TITLE = 'Traffic';
/** The most VIPs that doctor asks the daemon about. Some turn out to have no TCP port. */
export const MAX_CANDIDATES = 8;
/** The most VIPs that doctor tries, all at once. */
export const MAX_VIPS_TRIED = 4;

type VipTest = {
  readonly vip: TestedVip;
  /** `filtered`: the connection failed, but those of clients may succeed. */
  readonly outcome: 'accepts' | 'filtered' | 'fails';
  readonly ports: readonly PortTest[];
};

/** Tries a few of the VIPs that this host holds for Services with a TCP port and a ready endpoint. */
export async function testOwnVips(
  socket: string,
  status: StatusDocument,
  connect = connectOnce,
): Promise<readonly VipTest[]> {
  const candidates = await Promise.all(candidatesOf(status).map((ip) => describeVip(socket, ip)));
  const tried = candidates.flat().slice(0, MAX_VIPS_TRIED);
  return Promise.all(
    tried.map(async (vip): Promise<VipTest> => {
      const ports = await testPorts(vip, await probeThroughHosts(socket, vip), connect);
      // Many Services list a port that their pods do not use, so one open port is enough.
      if (ports.some((test) => test.failure === undefined && !failsOnlyHere(test)))
        return { vip, outcome: 'accepts', ports };
      const isFiltered = (test: PortTest) =>
        whyInconclusive(vip, test) !== undefined ||
        vip.services.some(
          (service) =>
            service.name === test.service &&
            mayRejectOnlyNodes(service, test, vip.proxy, status.host.nodeName),
        );
      return {
        vip,
        outcome: ports.every(isFiltered) && !ports.some(failsOnlyHere) ? 'filtered' : 'fails',
        ports,
      };
    }),
  );
}

/** Whether no probe was answered through this host, although clearly some were through another. */
function failsOnlyHere({ own, probes }: PortTest): boolean {
  return own?.answered === 0 && failingHosts(probes).includes(own);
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
async function describeVip(socket: string, ip: Ip) {
  try {
    const { services: all, addresses, proxy } = await fetchExplanation(socket, ip);
    const services = all.filter(
      ({ traffic }) =>
        traffic !== undefined &&
        traffic.ready > 0 &&
        traffic.ports.some(({ protocol }) => protocol === 'TCP'),
    );
    return services.length === 0 ? [] : [{ ...addresses[0], ip, services, proxy }];
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return [];
  }
}

/** Whether a failed connection from this host is no evidence that the Service is broken. */
function mayRejectOnlyNodes(
  { traffic, egress }: Explanation['services'][number],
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
  const { accepts = [], filtered = [], fails = [] } = Object.groupBy(tests, ({ outcome }) => outcome);
  const remark =
    filtered.length === 0
      ? ''
      : `; ${filtered.map(({ vip }) => vip.ip).join(', ')} may serve only clients, so test from outside`;
  const summary = `${plural(tests.length, 'VIP')} of this host tried: ${accepts.length} accepted a TCP connection${remark}`;
  const probes = tests.flatMap(({ vip, ports }) => ports.map((test) => ({ ip: vip.ip, ...test.probes })));
  const rows = [...new Set(probes.flatMap((each) => hostRows(each, `${each.ip} port ${each.port}`)))];
  const section = { title: TRAFFIC_TITLE, summary, rows, probes };
  if (filtered.length === tests.length) return [{ ...section, findings: [finding('unseen', summary)] }];
  const severity = accepts.length === 0 && isFaultOfHost(fails) ? 'error' : 'warning';
  const findings = [...fails.flatMap((test) => failureOf(test, severity)), ...accepts.flatMap(lossesOf)];
  return [{ ...section, findings }];
}

/** A single application does not explain the failures if Services without a common pod fail, or if a VIP fails although its pods accept. */
function isFaultOfHost(failed: readonly VipTest[]): boolean {
  const ports = failed.flatMap((test) => test.ports);
  const hasHealthyPods = ({ pods = [] }: PortTest) =>
    pods.length > 0 && pods.every(({ failure }) => failure === undefined);
  const podsOfServices = [...Map.groupBy(ports, ({ service }) => service).values()].map((ofService) =>
    ofService.flatMap(({ pods = [] }) => pods.map(({ ip }) => ip)),
  );
  const hasCommonPod = podsOfServices.flat().some((ip) => podsOfServices.every((pods) => pods.includes(ip)));
  return (
    (podsOfServices.length > 1 && !hasCommonPod) || ports.some(hasHealthyPods) || ports.some(failsOnlyHere)
  );
}

function failureOf({ vip, ports }: VipTest, severity: Finding['severity']): readonly Finding[] {
  const port = ports.find(failsOnlyHere) ?? ports[0];
  const hop = port && (hostFinding(vip, port) ?? failingHop(vip, port));
  return hop === undefined
    ? []
    : [finding(severity, `${port?.service}: ${hop.text}`, `lbctl doctor ${vip.ip}`)];
}

/** What the probes have found wrong with a VIP that works on this host, such as a standby that would not serve it. */
function lossesOf({ vip, ports }: VipTest): readonly Finding[] {
  const findings = ports.flatMap((port) => {
    const found = hostFinding(vip, port);
    if (found === undefined || found.severity === 'unseen') return [];
    return finding('warning', `${port.service}: ${found.text}`, `lbctl doctor ${vip.ip}`);
  });
  return findings.slice(0, 1);
}
