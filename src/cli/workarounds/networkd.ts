/**
 * systemd-networkd removes VIPs when it restarts, and for a moment also the host's own address.
 *
 * It takes any address with a lifetime for a DHCP address, so `KeepConfiguration=dhcp` would keep the VIPs. But systemd 252 then still
 * removes the host's static address at a restart, so the drop-in has `yes`. With systemd 252, unlike 257, no value keeps that address through
 * `networkctl reconfigure`, or a reload with a changed file. test/vm/network-managers.test.ts tries each manager's commands.
 */

import { join } from 'node:path';
import { KEEP_CONFIGURATION, keepDropInOf } from '../check/managers/describe-managers.ts';
import type { ManagedNic } from '../check/managers/network-managers.ts';
import { isPathTaken, type Workaround } from './workaround.ts';

export type NetworkdWorkaround = Workaround & { readonly hasDhcp: boolean };

/** One drop-in for each .network file without `KeepConfiguration=`. Any value there is the administrator's choice. */
export function networkdWorkarounds(
  managed: readonly ManagedNic[],
  root = '/',
): readonly NetworkdWorkaround[] {
  const byPath = new Map<string, NetworkdWorkaround>();
  for (const each of managed) {
    if (each.manager !== 'systemd-networkd' || typeof each.settings === 'string') continue;
    const { setting, hasDhcp } = each.settings;
    const path = join(root, keepDropInOf(each.file));
    if (setting !== undefined || isPathTaken(path)) continue;
    const explanation =
      `When systemd-networkd restarts, it removes the VIPs from ${each.nic}. A drop-in with KeepConfiguration=yes prevents that` +
      (hasDhcp ? `, but ${each.nic} then keeps its DHCP address even after the lease expires.` : '.');
    byPath.set(path, { path, body: KEEP_CONFIGURATION, explanation, hasDhcp });
  }
  return [...byPath.values()];
}
