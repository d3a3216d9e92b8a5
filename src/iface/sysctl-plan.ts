/**
 * Decides which sysctls to write for the NICs that carry layer 2 VIPs or a return path.
 *
 * Only a VIP's owner may answer ARP for it. So a host must not answer for addresses on its other devices, such as kube-ipvs0
 * (arp_ignore), or use them as the sender of its requests (arp_announce). The kernel uses the greater of `conf.all` and `conf.<nic>`
 * (IN_DEV_MAXCONF, include/linux/inetdevice.h), although a greater number is not always stricter (arp_ignore() in net/ipv4/arp.c):
 *
 *   arp_ignore    0 answers for every address of the host         → 1
 *                 1 only for addresses of the NIC itself            kept
 *                 2 as 1, and only to neighbours of its subnet      kept, but → 1 on a VIP network, whose subnet it lacks
 *                 3 hides host-scope addresses only               → 1
 *                 8 answers for nothing                             error, because it was set on purpose
 *                 4 to 7 and above 8: no meaning, as 0            → 1
 *   arp_announce  0, 1 any source address                         → 2
 *                 2 the best one for the target                     kept
 *                 above 2: as 0                                   → 2
 *
 * If `conf.all` is so high that no per-NIC value can give the right result, lbd corrects `conf.all`.
 *
 * The NIC of a return path may need src_valid_mark = 1, so that rp_filter sees lbd's marks (`reply-marks.ts`).
 */

import type { HostView } from './host/nic-selection.ts';

export const SYSCTL_KEYS = ['arp_ignore', 'arp_announce', 'src_valid_mark'] as const;

export type SysctlKey = (typeof SYSCTL_KEYS)[number];

/** The names of the NICs that need more than strict ARP. */
export type SysctlNeeds = {
  /** The NICs with an IPv4 VIP network. They must also be among the NICs with strict ARP. */
  readonly vipNetworkNics?: readonly string[];
  readonly markedNics?: readonly string[];
};

/** The pseudo-interface whose sysctls apply to every NIC. */
export const ALL_INTERFACES = 'all';

/** Identifies one file under /proc/sys/net/ipv4/conf. */
export type SysctlId = { readonly interface: string; readonly key: SysctlKey };

/** A sysctl's value, or the error from reading it. */
export type SysctlReading =
  { readonly kind: 'value'; readonly value: number } | { readonly kind: 'error'; readonly text: string };

export type SysctlWrite = SysctlId & { readonly value: number };

/** The state of one NIC's sysctl before the planned writes. */
export type SysctlFinding = SysctlId & {
  readonly expected: string;
  /** The value in effect: the greater of `conf.all` and the NIC's own. Undefined if it could not be read. */
  readonly effective: number | undefined;
  readonly error: string | undefined;
};

export type SysctlPlan = {
  readonly findings: readonly SysctlFinding[];
  readonly writes: readonly SysctlWrite[];
};

type SysctlRule = {
  readonly expected: string;
  readonly wanted: number;
  readonly accepts: (effective: number) => boolean;
};

const RULES: Readonly<Record<SysctlKey, SysctlRule>> = {
  arp_ignore: { expected: '1 or 2', wanted: 1, accepts: (effective) => effective === 1 || effective === 2 },
  arp_announce: { expected: '2', wanted: 2, accepts: (effective) => effective === 2 },
  src_valid_mark: { expected: '1', wanted: 1, accepts: (effective) => effective > 0 },
};

const VIP_NETWORK_ARP_IGNORE: SysctlRule = {
  expected: '1',
  wanted: 1,
  accepts: (effective) => effective === 1,
};

/** The value that lbd writes if a sysctl's effective value is not acceptable. */
export const DESIRED: Readonly<Record<SysctlKey, number>> = {
  arp_ignore: RULES.arp_ignore.wanted,
  arp_announce: RULES.arp_announce.wanted,
  src_valid_mark: RULES.src_valid_mark.wanted,
};

export function isAsExpected(finding: SysctlFinding): boolean {
  const rule = finding.expected === RULES[finding.key].expected ? RULES[finding.key] : VIP_NETWORK_ARP_IGNORE;
  return finding.effective !== undefined && rule.accepts(finding.effective);
}

/** The arp_ignore value that disables all ARP replies. */
const ARP_IGNORE_EVERYTHING = 8;

/** The sysctl's name, such as `net.ipv4.conf.eth0.arp_ignore`. As in sysctl(8), a dot in the NIC's name becomes a slash. */
export function sysctlName(sysctl: SysctlId): string {
  return `net.ipv4.conf.${sysctl.interface.replaceAll('.', '/')}.${sysctl.key}`;
}

export function sysctlNeeds({ vipNetworks = [] }: HostView, markedNics: readonly string[]): SysctlNeeds {
  const vipNetworkNics = vipNetworks.flatMap(({ nic, family }) => (nic && family === 'v4' ? [nic.name] : []));
  return { vipNetworkNics, markedNics };
}

/** The NICs whose sysctl `key` lbd manages. `interfaces` are those with strict ARP. */
export function nicsOfKey(
  key: SysctlKey,
  interfaces: readonly string[],
  needs: SysctlNeeds,
): readonly string[] {
  return key === 'src_valid_mark' ? [...new Set(needs.markedNics)] : interfaces;
}

/** Compares the named NICs' sysctls with the desired values. An unreadable NIC, such as a removed one, gets an error and no write. */
export function planSysctls(
  interfaces: readonly string[],
  read: (sysctl: SysctlId) => SysctlReading,
  needs: SysctlNeeds = {},
): SysctlPlan {
  const findings: SysctlFinding[] = [];
  const writes: SysctlWrite[] = [];
  for (const key of SYSCTL_KEYS) {
    const names = nicsOfKey(key, interfaces, needs);
    if (names.length === 0) continue;
    const ruleOf = (name: string) =>
      key === 'arp_ignore' && needs.vipNetworkNics?.includes(name) ? VIP_NETWORK_ARP_IGNORE : RULES[key];
    const allReading = read({ interface: ALL_INTERFACES, key });
    const correctsAll =
      allReading.kind === 'value' &&
      names.some((name) => isHarmfulForAll(key, ruleOf(name), allReading.value));
    if (correctsAll) writes.push({ interface: ALL_INTERFACES, key, value: RULES[key].wanted });
    for (const name of names) {
      const nicReading = read({ interface: name, key });
      const { finding, value } = evaluate({ interface: name, key }, ruleOf(name), {
        allReading,
        nicReading,
        correctsAll,
      });
      findings.push(finding);
      if (value !== undefined) writes.push({ interface: name, key, value });
    }
  }
  return { findings, writes };
}

/** Whether this `conf.all` value overrides every NIC with a wrong value. arp_ignore = 8 is excluded, as it must have been set on purpose. */
function isHarmfulForAll(key: SysctlKey, rule: SysctlRule, value: number): boolean {
  return value > rule.wanted && !rule.accepts(value) && !disablesArpReplies(key, value);
}

function disablesArpReplies(key: SysctlKey, value: number): boolean {
  return key === 'arp_ignore' && value === ARP_IGNORE_EVERYTHING;
}

type Evaluation = { readonly finding: SysctlFinding; readonly value?: number };

type Readings = {
  readonly allReading: SysctlReading;
  readonly nicReading: SysctlReading;
  readonly correctsAll: boolean;
};

function evaluate(
  sysctl: SysctlId,
  rule: SysctlRule,
  { allReading, nicReading, correctsAll }: Readings,
): Evaluation {
  const { expected } = rule;
  if (allReading.kind === 'error') {
    return { finding: { ...sysctl, expected, effective: undefined, error: allReading.text } };
  }
  if (nicReading.kind === 'error') {
    return { finding: { ...sysctl, expected, effective: undefined, error: nicReading.text } };
  }
  const effective = Math.max(allReading.value, nicReading.value);
  if (disablesArpReplies(sysctl.key, effective)) {
    const culprit = disablesArpReplies(sysctl.key, nicReading.value)
      ? sysctl
      : { ...sysctl, interface: ALL_INTERFACES };
    const error =
      `${sysctlName(culprit)} is ${ARP_IGNORE_EVERYTHING}: ${sysctl.interface} does not answer any ARP request, ` +
      `so no Service is reachable through it; set it to ${rule.wanted}`;
    return { finding: { ...sysctl, expected, effective, error } };
  }
  const finding = { ...sysctl, expected, effective, error: undefined };
  if (rule.accepts(effective)) return { finding };
  // Correcting `conf.all` may be enough, without a write to the NIC's own value.
  const correctedAll = correctsAll ? rule.wanted : allReading.value;
  if (rule.accepts(Math.max(correctedAll, nicReading.value))) return { finding };
  return { finding, value: rule.wanted };
}
