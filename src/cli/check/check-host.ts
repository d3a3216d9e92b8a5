import { accessSync, constants } from 'node:fs';
import type { Config } from '../../config/types.ts';
import { interfacesInUse, strictArpNics } from '../../iface/host/nic-selection.ts';
import { hasStrictRpFilter } from '../../iface/io/rp-filter.ts';
import {
  planSysctls,
  type SysctlId,
  type SysctlReading,
  sysctlName,
  sysctlNeeds,
} from '../../iface/sysctl-plan.ts';
import { errorText } from '../../lib/errors.ts';
import { moduleState } from '../../sys/kernel-module.ts';
import { readSysctlNumber, sysctlPath } from '../../sys/sysctl.ts';
import { checkFirewall } from './check-firewall.ts';
import { type Section, unseen } from './check-report.ts';
import { checkSavedFirewall } from './check-saved-firewall.ts';
import { describeNetwork, describePools, describeSysctls } from './describe-host.ts';
import { describeReturnPaths } from './describe-return-paths.ts';
import { describeRouted } from './describe-routed.ts';
import { describeManagers } from './managers/describe-managers.ts';
import { findManagers } from './managers/network-managers.ts';
import type { ObservedHost } from './observe-host.ts';

/** Checks the configuration against this host's interfaces, sysctls and firewall. Reads kernel state and changes nothing. */
export function checkHost(
  config: Config,
  observed: ObservedHost | string,
  isCalicoNode: boolean,
  speaksBgp = config.bgp !== undefined,
): readonly Section[] {
  if (typeof observed === 'string') {
    const text = `the NICs and pools of this host: ${observed}.`;
    return [{ title: 'Network', remarks: [unseen(text)] }];
  }
  const { host, defaultRoutes, links, routes } = observed;
  const sysctlPlan = planSysctls(
    strictArpNics(host).map((nic) => nic.name),
    readSysctl,
    // `describeReturnPaths()` names the NICs that need src_valid_mark.
    sysctlNeeds(host, []),
  );
  const readOnlySysctls = new Map(sysctlPlan.writes.flatMap((write) => readOnlyErrorOf(write)));
  return [
    describeNetwork(config, host, defaultRoutes, routes),
    describePools(config, host, speaksBgp),
    describeReturnPaths(config, observed, hasStrictRpFilter),
    describeRouted(config, host, links, moduleState, isCalicoNode),
    describeSysctls(config, host, sysctlPlan, readOnlySysctls),
    describeManagers(findManagers(interfacesInUse(host)), config.local.lifetimeMs),
    // Gossip does not run on a NIC without an address.
    checkFirewall(
      config.gossip,
      interfacesInUse(host).filter(({ subnets }) => subnets.length > 0),
    ),
    checkSavedFirewall(),
  ];
}

function readSysctl(sysctl: SysctlId): SysctlReading {
  try {
    return { kind: 'value', value: readSysctlNumber({ family: 'ipv4', ...sysctl }) };
  } catch (error) {
    return { kind: 'error', text: errorText(error) };
  }
}

/** Reports a sysctl that is unwritable because /proc/sys is read-only. Ignores EACCES, which affects this user but not the daemon. */
function readOnlyErrorOf(sysctl: SysctlId): readonly (readonly [string, string])[] {
  try {
    accessSync(sysctlPath({ family: 'ipv4', interface: sysctl.interface, key: sysctl.key }), constants.W_OK);
    return [];
  } catch (error) {
    const isReadOnly = error instanceof Error && 'code' in error && error.code === 'EROFS';
    return isReadOnly ? [[sysctlName(sysctl), '/proc/sys is mounted read-only here']] : [];
  }
}
