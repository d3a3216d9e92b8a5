/** Doctor's section on this host: its NICs, routes and free disk space. Pure. */

import type { Config } from '../../config/types.ts';
import { nicProblem } from '../../daemon/messages/nic-problems.ts';
import type { ProblemCode } from '../../daemon/messages/problems/problem-codes.ts';
import type { Problem, StatusDocument } from '../../daemon/types.ts';
import type { Nic } from '../../iface/host/nic.ts';
import { interfacesInUse, v4Subnets } from '../../iface/host/nic-selection.ts';
import { servesPool } from '../../iface/host/range-placement.ts';
import { vipNetworksOn } from '../../iface/host/vip-networks.ts';
import { familyOf, formatPrefix, type Ip, prefixContains } from '../../lib/ip.ts';
import type { Section } from '../check/check-report.ts';
import type { ObservedHost } from '../check/observe-host.ts';
import { type Diagnosis, type Finding, finding, findingsOf, mostUrgentFirst, toFinding } from './findings.ts';

/** Report the state directory as full below this much free space, because lbd may be unable to write its state files. */
const MIN_FREE_BYTES = 1 << 20;

/** The free bytes and inodes in the state directory's file system. `files` is undefined if inodes are unlimited. */
export type FreeSpace = {
  readonly directory: string;
  readonly bytes: number;
  readonly files: number | undefined;
};

export type HostFindings = {
  readonly diagnosis: Diagnosis;
  /** A network fault, such as "eth0 is down", that may isolate this host from all others; undefined if there is none. */
  readonly isolationCause: string | undefined;
};

/** Diagnoses this host. `sections` are the results of `lbd check` for it. */
export function diagnoseHost(
  config: Config,
  observed: ObservedHost | string,
  sections: readonly Section[],
  freeSpace: FreeSpace | undefined,
  status: StatusDocument | undefined,
): HostFindings {
  const diskFindings = freeSpace === undefined ? [] : diskFullFindings(freeSpace);
  const build = (findings: readonly Finding[], summary = '', isolationCause?: string): HostFindings => ({
    diagnosis: { title: 'Host', summary, findings },
    isolationCause,
  });
  if (typeof observed === 'string')
    return build([finding('unseen', `cannot inspect the NICs of this host: ${observed}`), ...diskFindings]);
  const { host, links, defaultRoutes } = observed;
  // Selects problems from the daemon's status, because only the daemon remembers which address or route the host has lost.
  const problemsWithCode = (...codes: readonly ProblemCode[]) =>
    (status?.problems ?? []).filter(({ code }) => codes.includes(code as ProblemCode));
  const addressProblems = problemsWithCode('nic-without-address');
  const lostRoutes = problemsWithCode('default-route-lost').map(toFinding);
  const hasRoute = defaultRoutes.v4 || defaultRoutes.v6 || lostRoutes.length > 0;
  const downProblems = problemsWithCode('nic-down', 'nic-without-carrier');
  // Without a daemon, doctor must guess which NICs are needed.
  const isRequired = (nic: Nic) =>
    status === undefined
      ? vipNetworksOn(nic, host).length > 0 || isNicNeeded(nic, config, links, hasRoute)
      : downProblems.some(({ subjects }) => subjects?.nic === nic.name);
  const downNics = host.nics.filter((nic) => !nic.up && isRequired(nic));
  const downFindings = downNics.map((nic) => downNicFinding(nic, links, status));
  const nicFindings = [...downFindings, ...addressProblems.map(toFinding)];
  const noIpv4 = nicFindings.length === 0 ? noIpv4Finding(config, host.nics) : undefined;
  const faults = noIpv4 === undefined ? nicFindings : [noIpv4];
  if (faults.length > 0) {
    const cause = shortCause(downNics[0], addressProblems[0]) ?? faults[0]?.text;
    // The CNI's bridge is up with an address even on an unplugged node. The daemon knows better whether a network is left.
    const hasLostNetwork = status?.problems.some(({ causedBy }) => causedBy !== undefined) === true;
    const hasUsablePath =
      !hasLostNetwork && hasRoute && host.nics.some((nic) => nic.up && v4Subnets(nic).length > 0);
    // Omit the findings of `lbd check`, which mostly follow from a NIC that is down or has no address.
    return build([...faults, ...lostRoutes, ...diskFindings], '', hasUsablePath ? undefined : cause);
  }
  const nicTexts = interfacesInUse(host).map(({ name, subnets }) =>
    subnets.length === 0 ? `${name} has only VIPs` : `${name} has ${subnets.map(formatPrefix).join(' and ')}`,
  );
  return build(
    [...lostRoutes, ...diskFindings, ...mostUrgentFirst(findingsOf(sections))],
    nicTexts.join('; '),
  );
}

/** Returns a short text such as "eth0 is down" for the first unusable NIC, which doctor gives as its reason for skipping checks. */
function shortCause(downNic: Nic | undefined, addressProblem: Problem | undefined): string | undefined {
  if (downNic !== undefined) return `${downNic.name} is down`;
  const { nic, address } = addressProblem?.subjects ?? {};
  if (nic === undefined) return undefined;
  return address === undefined ? `${nic} has no IP address` : `${nic} lost its IP address ${address}`;
}

/** True if VIPs or the route to other hosts depend on the NIC. False for idle container bridges and unplugged spare NICs. */
function isNicNeeded(
  { name, subnets }: Nic,
  { pools }: Config,
  links: ObservedHost['links'],
  hasRoute: boolean,
): boolean {
  if (subnets.length === 0) return false;
  if (servesPool(subnets, pools)) return true;
  return !hasRoute && links.find((link) => link.name === name)?.kind !== 'bridge';
}

/** Reports a NIC that is down or has no carrier, in the words of `lbctl status`, and names the hosts that now own its VIPs. */
function downNicFinding(
  { ifIndex, name, subnets }: Nic,
  links: ObservedHost['links'],
  status: StatusDocument | undefined,
): Finding {
  const owners = status?.election?.owners ?? [];
  const isOnNic = (ip: Ip) => subnets.some((subnet) => prefixContains(subnet, ip));
  const others = owners.flatMap(({ ip, state, owner }) =>
    state === 'theirs' && owner !== undefined && isOnNic(ip) ? [owner] : [],
  );
  const ownerNames = [...new Set(others)].sort();
  const verb = ownerNames.length === 1 ? 'owns' : 'own';
  const ownerNote = ownerNames.length === 0 ? '' : `; ${ownerNames.join(', ')} ${verb} its VIPs`;
  const link = links.find((each) => each.name === name);
  const problem = nicProblem({ kind: 'down', ifIndex, name, subnets }, link);
  return toFinding({ ...problem, text: `${problem.text}${ownerNote}` });
}

/** Reports a host that has IPv4 pools but no NIC with an IPv4 address. It has probably lost the address. */
function noIpv4Finding({ pools }: Config, nics: readonly Nic[]): Finding | undefined {
  const needsV4 = pools.some(({ ranges }) => ranges.some(({ first }) => familyOf(first) === 'v4'));
  const hasV4 = nics.some((nic) => v4Subnets(nic).length > 0);
  const upNics = nics.filter((nic) => nic.up).map(({ name }) => name);
  if (!needsV4 || hasV4 || upNics.length === 0) return undefined;
  const text = `${upNics.join(', ')} ${upNics.length === 1 ? 'has' : 'have'} no IPv4 address`;
  return finding('error', text, 'ip address show');
}

function diskFullFindings({ directory, bytes, files }: FreeSpace): readonly Finding[] {
  const remedy = `df -h ${directory}`;
  if (bytes < MIN_FREE_BYTES)
    return [finding('error', `${directory} is full: lbd cannot save its state`, remedy)];
  if (files !== 0) return [];
  return [finding('error', `${directory} has no free inodes`, `df -i ${directory}`)];
}
