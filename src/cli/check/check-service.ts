import { realpathSync, statSync } from 'node:fs';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { LoadedFile } from '../../config/io/load.ts';
import type { ExecPlugin } from '../../kube/io/credentials/exec-plugin.ts';
import { type LoadedKubeconfig, loadKubeconfig } from '../../kube/io/credentials/kubeconfig.ts';
import { LbdError } from '../../lib/errors.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { error, type Remark, type Section, warning } from './check-report.ts';
import { isForRootOnly, rootOnlyText } from './check-secret.ts';

/** Directories that lbd.service cannot see (`ProtectHome=`, `TemporaryFileSystem=`). */
const HIDDEN = /^\/(?:root|home|run\/user|tmp|var\/tmp)(?=\/)/;
/** The default PATH of systemd services. */
const SERVICE_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/** Finds files that root can read but lbd.service cannot. `serviceGroup` is the daemon's GID; undefined if lbd is not installed. */
export function checkService(
  loaded: Pick<LoadedFile, 'config' | 'files'>,
  serviceGroup: number | undefined = groupId(SERVICE_GROUP),
  hidden: RegExp = HIDDEN,
): Section {
  const title = 'lbd.service';
  if (serviceGroup === undefined) return { title, remarks: [] };
  const { kubernetes, gossip, bgp, registers = [] } = loaded.config;
  const secrets = [
    gossip?.keyFile,
    ...(bgp?.peers ?? []).map(({ passwordFile }) => passwordFile),
    ...registers.flatMap(({ tokenFile, caFile }) => [tokenFile, caFile]),
  ].flatMap((file) => file ?? []);
  const named = openKubeconfig(kubernetes);
  const plain = [
    // The service reads only the default configuration file, so skip any other.
    ...(loaded.files[0] === DEFAULT_CONFIG_FILE ? loaded.files : []),
    kubernetes.kubeconfig,
    ...(named === undefined ? [] : filesOf(named)),
  ];
  const remarks = [...new Set([...plain, ...secrets])].flatMap((file): readonly Remark[] => {
    const real = realPath(file);
    if (real === undefined) return [];
    const directory = hidden.exec(real)?.[0];
    if (directory !== undefined) {
      const remedy = 'copy it to /etc/lbd (root:lbd, mode 0640) and use that path';
      return [error(`${file} is hidden from lbd.service, which has no access to ${directory}: ${remedy}.`)];
    }
    // `checkSecret()` reports the permissions of secret files.
    return plain.includes(file) && isForRootOnly(file, serviceGroup) ? [error(rootOnlyText(file))] : [];
  });
  const plugin = named?.exec && checkPlugin(named.exec, hidden);
  return { title, remarks: [...remarks, ...(plugin ? [plugin] : []), ...notWritable(loaded.config)] };
}

/** Warns about paths that lbd must write but that the unit mounts read-only (`ProtectSystem=`). */
function notWritable({ state, control }: LoadedFile['config']): readonly Remark[] {
  const written = [
    ['[state] directory', state.directory],
    ['[control] socket', control.socket],
  ] as const;
  const writable = 'lbd.service can write only to /var/lib/lbd and /run/lbd';
  return written.flatMap(([key, path]) => {
    if (/^\/(?:var\/lib|run|var\/run)\/lbd(?:\/|$)/.test(path)) return [];
    const unless = 'unless you add ReadWritePaths= with "systemctl edit lbd"';
    return [warning(`${key} is ${path}: ${writable}, ${unless}.`)];
  });
}

/** Returns undefined if the kubeconfig is unusable, which another check reports. */
function openKubeconfig({
  kubeconfig,
  context,
}: LoadedFile['config']['kubernetes']): LoadedKubeconfig | undefined {
  return unlessRefused(() => loadKubeconfig(kubeconfig, context));
}

/** Lists the token and certificate files that a kubeconfig refers to, except those whose content it embeds. */
function filesOf({ tls, tokenFile }: LoadedKubeconfig): readonly string[] {
  const read = Object.values(tls).map(({ data, file }) => (data === undefined ? file : undefined));
  return [tokenFile, ...read].flatMap((file) => file?.path ?? []);
}

/** Reports a kubeconfig exec plugin that this user's shell can find but lbd.service cannot. */
function checkPlugin(plugin: ExecPlugin, hidden: RegExp): Remark | undefined {
  if (unlessRefused(() => plugin.findCommand()) === undefined) return undefined;
  const found = unlessRefused(() => plugin.findCommand(SERVICE_PATH));
  if (found !== undefined && !hidden.test(realPath(found) ?? found)) return undefined;
  const remedy = 'install it and its dependencies in /usr/local/bin';
  return error(`lbd.service cannot find the kubeconfig's exec plugin: ${remedy}.`);
}

function unlessRefused<Value>(read: () => Value): Value | undefined {
  try {
    return read();
  } catch (thrown) {
    if (thrown instanceof LbdError) return undefined;
    throw thrown;
  }
}

/** Resolves symlinks. Returns undefined if this user cannot access the file. */
function realPath(file: string): string | undefined {
  try {
    statSync(file);
    return realpathSync(file);
  } catch {
    return undefined;
  }
}
