/** Doctor's section on whether replies leave where the request came in. Pure: `return-path-tests.ts` asks the kernel. */

import type { NetworkStatus, Problem } from '../../daemon/types.ts';
import { hasRoutes, type ReturnPath } from '../../iface/source-routing.ts';
import { FAMILY_NAMES, formatPrefix, type Ip } from '../../lib/ip.ts';
import { type Section, withoutDaemonRemarks } from '../check/check-report.ts';
import { type Diagnosis, type Finding, finding, findingsOf, mostUrgentFirst, toFinding } from './findings.ts';

/** The kernel's route for one kind of reply. */
export type RouteTest = {
  /** Which replies were tested, such as `replies from pods to remote clients`. */
  readonly subject: string;
  /** The gateway that the replies must take; undefined if any next hop on the NIC is right. */
  readonly gateway: Ip | undefined;
  /** The `ip` command that repeats the test. */
  readonly command: string;
  /** The route, or why the kernel has none. */
  readonly route: { readonly nic: string; readonly gateway: Ip | undefined; readonly table: number } | string;
};

export type PathTest = {
  readonly path: ReturnPath;
  readonly routes: readonly RouteTest[];
  /** True if the path should have routing rules for its marks, but has none. */
  readonly lacksMarkRules: boolean;
  /** Whether the kernel resolved the gateway's MAC address. Undefined if this host has no address to send from. */
  readonly isGatewayResolved: boolean | undefined;
};

/**
 * `checked` is the section of `lbctl check`, and `problems` are those of the status. Both often have the same warning. `networks` has
 * the results of the daemon's own probes.
 */
export function diagnoseReturnPaths(
  tests: readonly PathTest[] | string,
  checked: Section,
  problems: readonly Problem[],
  networks: readonly NetworkStatus[],
): Diagnosis {
  const { title } = checked;
  const isReported = problems.some(({ code }) => code === 'source-routing');
  const known = [
    ...problems.map(toFinding),
    ...findingsOf([isReported ? withoutDaemonRemarks(checked) : checked]),
  ];
  if (typeof tests === 'string')
    return {
      title,
      summary: '',
      findings: [...known, finding('unseen', `cannot test the return path: ${tests}`)],
    };
  const summary = [...new Set(tests.map(({ path }) => pathSummary(path)))].join('; ');
  const found = tests.flatMap((test) => {
    const findings = pathFindings(test);
    const name = test.path.network?.name;
    const isExplained = findings.length > 0 || problems.some(({ subjects }) => subjects?.network === name);
    return name === undefined || isExplained ? findings : untestedFindings(test, networks);
  });
  return { title, summary, findings: mostUrgentFirst([...known, ...found]) };
}

/** Without a VIP on a network, this host has no address to test from. The daemon's probes may still show that the gateway answers. */
function untestedFindings(
  { path, routes, isGatewayResolved }: PathTest,
  networks: readonly NetworkStatus[],
): readonly Finding[] {
  const { network, family, gateway, interface: nic } = path;
  const untested = (what: string) => [
    finding(
      'unseen',
      `${nameOf(path)}: cannot test ${what} from this host: run doctor on the owner of a VIP`,
    ),
  ];
  if (hasRoutes(path) && routes.length === 0) return untested('the routes');
  const isProbed = networks.some(
    (each) => each.name === network?.name && each.family === family && each.state === 'gateway',
  );
  if (gateway === undefined || isGatewayResolved === true || isProbed) return [];
  return untested(`the gateway ${gateway} on ${nic}`);
}

function nameOf({ network, subnets, family }: ReturnPath): string {
  if (network === undefined) return subnets.map(formatPrefix).join(' and ');
  return network.subnet === undefined ? `${network.name} (${FAMILY_NAMES[family]})` : network.name;
}

function pathSummary(path: ReturnPath): string {
  const { gateway, network, interface: nic } = path;
  if (gateway !== undefined && path.hairpin !== undefined)
    return `to clients in ${nameOf(path)} via ${gateway} on ${nic}`;
  if (gateway !== undefined) return `${nameOf(path)} via ${gateway} on ${nic}`;
  return `${nameOf(path)} ${network?.subnet === undefined ? "by the host's routes" : `on ${nic}, without a gateway`}`;
}

function pathFindings({ path, routes, lacksMarkRules, isGatewayResolved }: PathTest): readonly Finding[] {
  const { gateway, family, interface: nic } = path;
  const ip = family === 'v4' ? 'ip' : 'ip -6';
  // One fault usually fails all tests of a path, so report only the first.
  const wrong = routes.find(
    (test) =>
      typeof test.route === 'string' ||
      test.route.nic !== nic ||
      (test.gateway ?? test.route.gateway) !== test.route.gateway,
  );
  if (wrong !== undefined) return [finding('error', wrongRouteText(path, wrong), wrong.command)];
  if (lacksMarkRules)
    return [
      finding('error', `${nameOf(path)}: the routing rules for replies from pods are missing`, `${ip} rule`),
    ];
  if (isGatewayResolved !== false) return [];
  const clients = path.hairpin === undefined ? 'remote clients' : 'clients that use it';
  const text = `${nameOf(path)}: the gateway ${gateway} does not answer ${family === 'v4' ? 'ARP' : 'NDP'} on ${nic}, so ${clients} get no replies`;
  return [finding('error', text, `${ip} neighbour show dev ${nic}`)];
}

function wrongRouteText(path: ReturnPath, { subject, gateway, route }: RouteTest): string {
  if (typeof route === 'string') return `${nameOf(path)}: ${subject} have no route: ${route}`;
  const hop = (nic: string, via: Ip | undefined) => (via === undefined ? nic : `${via} on ${nic}`);
  const actual = `${hop(route.nic, route.gateway)} (table ${route.table})`;
  return `${nameOf(path)}: ${subject} leave through ${actual} instead of ${hop(path.interface, gateway)}`;
}
