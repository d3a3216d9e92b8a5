import { basename, dirname } from 'node:path';
import { formatDuration } from '../../../config/duration.ts';
import { note, type Remark, type Section, unseen, warning, withAdvice } from '../check-report.ts';
import type { ManagedNic } from './network-managers.ts';
import type { KeptAddresses, NetworkSettings } from './networkd-file.ts';

/** Warns about network managers that would remove VIPs, and says how to prevent that. Pure. */
export function describeManagers(managed: readonly ManagedNic[], lifetimeMs: number): Section {
  return { title: 'Network manager', remarks: managed.flatMap((each) => describeManager(each, lifetimeMs)) };
}

export const KEEP_CONFIGURATION = '[Network]\nKeepConfiguration=yes\n';

const NETPLAN_NOTE = note(
  '"netplan apply" removes all addresses from NICs that NetworkManager manages, even if nothing changed. Run "lbctl drain" first.',
);

function describeManager(managed: ManagedNic, lifetimeMs: number): readonly Remark[] {
  const { nic } = managed;
  switch (managed.manager) {
    case 'systemd-networkd':
      return describeNetworkd(nic, managed.file, managed.settings, lifetimeMs);
    case 'NetworkManager':
      return [
        note(
          `${nic} is managed by NetworkManager. VIPs survive its restarts, reloads and lease renewals. ` +
            '"nmcli connection up" and "nmcli device reapply" remove them, and lbd restores them immediately.',
        ),
        ...(managed.hasNetplan ? [NETPLAN_NOTE] : []),
      ];
    case 'ifupdown':
      return [
        note(
          `${nic} is managed by ifupdown. ifdown and "systemctl restart networking" remove the VIPs; lbd restores them after ifup.`,
        ),
      ];
    case 'Antrea':
      return describeAntrea(nic);
    default:
      return managed satisfies never;
  }
}

function describeAntrea(nic: string): readonly Remark[] {
  const text =
    `${nic} is a port of Antrea's bridge (enableBridgingMode). When antrea-agent starts or stops, it copies the VIPs ` +
    'along with the NIC. The copies never expire, and lbd does not remove them.';
  return withAdvice(
    [warning(text)],
    'To prevent that: select another NIC in [local] interfaces, or run "lbctl drain" before antrea-agent starts or stops. ' +
      `To remove a copy: ip addr flush dev ${nic} to ADDRESS`,
  );
}

function describeNetworkd(
  nic: string,
  file: string,
  settings: NetworkSettings | string,
  lifetimeMs: number,
): readonly Remark[] {
  const managedText = `${nic} is managed by systemd-networkd with ${file}`;
  if (typeof settings === 'string')
    return [unseen(`whether ${nic}, managed by systemd-networkd with ${file}, keeps VIPs: ${settings}.`)];
  const { keptAddresses, setting, hasDhcp, hasStaticAddress } = settings;
  const keeps = (kind: KeptAddresses) => keptAddresses === kind || keptAddresses === 'everything';
  const advice = [
    `To prevent that: ${dropInCommand(file)}`,
    ...(hasDhcp && !keeps('dynamic')
      ? [`With that setting, ${nic} keeps its DHCP address even after the lease expires.`]
      : []),
  ];
  if (!keeps(lifetimeMs > 0 ? 'dynamic' : 'static')) {
    const netplanSuffix = basename(file).includes('netplan-') ? ', and at each "netplan apply"' : '';
    const text =
      `${managedText}, ${describeCause(setting, keptAddresses, lifetimeMs)}. It removes VIPs when it restarts or applies a ` +
      `changed file${netplanSuffix}, and lbd must restore them each time.`;
    return withAdvice([warning(text)], ...advice);
  }
  if ((hasStaticAddress && !keeps('static')) || (hasDhcp && !keeps('dynamic'))) {
    const text =
      `${managedText}, whose ${setting} keeps VIPs, but not the host's ${keeps('static') ? 'DHCP' : 'static'} address. ` +
      'A restart of networkd can remove that address for a moment, as in systemd 252, and VIPs then move to other hosts.';
    return withAdvice([warning(text)], ...advice);
  }
  return [note(`${managedText}. It keeps VIPs, because of ${setting}.`)];
}

function describeCause(setting: string | undefined, keeps: KeptAddresses, lifetimeMs: number): string {
  if (setting === undefined) return 'which has no KeepConfiguration=';
  if (keeps === 'static')
    return `whose ${setting} keeps only addresses without a lifetime, but VIPs have a lifetime of ${formatDuration(lifetimeMs)}`;
  if (keeps === 'dynamic')
    return `whose ${setting} keeps only addresses with a lifetime, but VIPs have none ([local] lifetime = 0)`;
  return `whose ${setting} keeps only the addresses that it configured`;
}

/**
 * Returns the path of lbd's drop-in for a .network file. Tools such as netplan overwrite the main file, but not its drop-ins. networkd reads
 * it at its next start, which is early enough. A reload would remove the host's own address despite the new setting (systemd 252).
 */
export function keepDropInOf(file: string): string {
  return `/etc/systemd/network/${basename(file)}.d/lbd.conf`;
}

function dropInCommand(file: string): string {
  const path = keepDropInOf(file);
  return `mkdir -p ${dirname(path)} && printf '${KEEP_CONFIGURATION.replaceAll('\n', '\\n')}' >${path}`;
}
