/** Finds the network managers of this host's NICs. Reads only world-readable files. */

import { lstatSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { errorText } from '../../../lib/errors.ts';
import { type NetworkFile, type NetworkSettings, networkSettings } from './networkd-file.ts';

export type ManagedNic =
  | {
      readonly manager: 'systemd-networkd';
      readonly nic: string;
      readonly file: string;
      /** The settings from networkd's .network file and its drop-ins, or why they cannot be read. */
      readonly settings: NetworkSettings | string;
    }
  /** `hasNetplan`: netplan writes profiles for NetworkManager on this host. */
  | { readonly manager: 'NetworkManager'; readonly nic: string; readonly hasNetplan: boolean }
  | { readonly manager: 'ifupdown'; readonly nic: string }
  | { readonly manager: 'Antrea'; readonly nic: string };

/** networkd's configuration directories. Of two drop-ins with the same name, the earlier directory wins (systemd.network(5)). */
const NETWORK_DIRECTORIES = [
  '/etc/systemd/network',
  '/run/systemd/network',
  '/usr/local/lib/systemd/network',
  '/usr/lib/systemd/network',
];

/** Returns each NIC's network managers. `root` replaces `/` in tests. */
export function findManagers(
  nics: readonly { readonly name: string; readonly altNames?: readonly string[]; readonly ifIndex: number }[],
  root = '/',
): readonly ManagedNic[] {
  return nics.flatMap(({ name, altNames = [], ifIndex }) => [
    ...networkdOf(name, ifIndex, root),
    ...networkManagerOf(name, ifIndex, root),
    ...[name, ...altNames].flatMap((each) => ifupdownOf(each, root)),
    ...antreaOf(name, root),
  ]);
}

function networkdOf(nic: string, ifIndex: number, root: string): readonly ManagedNic[] {
  if (!isUnitActive('systemd-networkd.service', root)) return [];
  const state = readKeyValueFile(join(root, `/run/systemd/netif/links/${ifIndex}`));
  const file = state.get('NETWORK_FILE');
  // `pending` means that networkd has not processed the NIC yet.
  if (file === undefined || file === '' || ['unmanaged', 'pending'].includes(state.get('ADMIN_STATE') ?? ''))
    return [];
  return [{ manager: 'systemd-networkd', nic, file, settings: readNetworkFiles(file, root) }];
}

/** Reads a .network file and its drop-ins, or returns an error text. networkd applies their content at its next restart or reload. */
function readNetworkFiles(file: string, root: string): NetworkSettings | string {
  try {
    const paths = [file, ...dropInsOf(file, root)];
    return networkSettings(
      paths.map((path): NetworkFile => ({ path, text: readFileSync(join(root, path), 'utf8') })),
    );
  } catch (error) {
    return errorText(error);
  }
}

function dropInsOf(file: string, root: string): readonly string[] {
  const pathByName = new Map<string, string>();
  for (const directory of NETWORK_DIRECTORIES) {
    const dropIns = `${directory}/${basename(file)}.d`;
    for (const name of namesIn(join(root, dropIns)))
      if (name.endsWith('.conf') && !pathByName.has(name)) pathByName.set(name, `${dropIns}/${name}`);
  }
  return [...pathByName.keys()].sort().flatMap((name) => pathByName.get(name) ?? []);
}

function networkManagerOf(nic: string, ifIndex: number, root: string): readonly ManagedNic[] {
  if (!isUnitActive('NetworkManager.service', root)) return [];
  const state = readKeyValueFile(join(root, `/run/NetworkManager/devices/${ifIndex}`));
  if (state.get('managed') !== 'true') return [];
  const profiles = namesIn(join(root, '/run/NetworkManager/system-connections'));
  return [
    { manager: 'NetworkManager', nic, hasNetplan: profiles.some((name) => name.startsWith('netplan-')) },
  ];
}

/** Detects whether ifupdown manages the NIC: ifup(8) writes to `ifstate.NIC`, and ifdown(8) empties that file. */
function ifupdownOf(nic: string, root: string): readonly ManagedNic[] {
  const state = readOptionalFile(join(root, `/run/network/ifstate.${nic}`));
  return state === undefined || state.trim() === '' ? [] : [{ manager: 'ifupdown', nic }];
}

/** Detects Antrea's `enableBridgingMode`, which renames eth0 to `eth0~` and gives its name to a bridge port (pkg/agent/util/net_linux.go). */
function antreaOf(nic: string, root: string): readonly ManagedNic[] {
  return namesIn(join(root, '/sys/class/net')).includes(`${nic}~`) ? [{ manager: 'Antrea', nic }] : [];
}

/** True if a systemd unit is running. Checks systemd's `invocation:UNIT` symlink, since a stopped service may leave state files behind. */
function isUnitActive(unit: string, root: string): boolean {
  return (
    lstatSync(join(root, `/run/systemd/units/invocation:${unit}`), { throwIfNoEntry: false }) !== undefined
  );
}

/** Parses the `KEY=value` lines of a file. A missing file gives an empty map. */
function readKeyValueFile(path: string): ReadonlyMap<string, string> {
  const lines = (readOptionalFile(path) ?? '').split('\n');
  return new Map(
    lines.flatMap((line) => {
      const [, key = '', value = ''] = /^([^=#]+)=(.*)$/.exec(line) ?? [];
      return key === '' ? [] : [[key, value.replace(/^"(.*)"$/, '$1')]];
    }),
  );
}

function readOptionalFile(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    // Treat an unreadable file as missing, since the rest of the report does not depend on it.
    return undefined;
  }
}

function namesIn(directory: string): readonly string[] {
  try {
    return readdirSync(directory);
  } catch {
    return [];
  }
}
