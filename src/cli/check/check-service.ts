import { realpathSync, statSync } from 'node:fs';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { LoadedFiles } from '../../config/io/load.ts';
import type { ExecPlugin } from '../../kube/io/credentials/exec-plugin.ts';
import { type LoadedKubeconfig, loadKubeconfig } from '../../kube/io/credentials/kubeconfig.ts';
import { LbdError } from '../../lib/errors.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { error, type Remark, type Section, warning } from './check-report.ts';
import { isRootOnly, rootOnlyText, secretFilesOf } from './check-secret.ts';

/** Directories that lbd.service cannot see (`ProtectHome=`, `TemporaryFileSystem=`). */
const HIDDEN_DIRECTORY = /^\/(?:root|home|run\/user|tmp|var\/tmp)(?=\/)/;
/** The default PATH of systemd services. */
const SERVICE_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/** Finds files that root can read but lbd.service cannot. `daemonGid` is the daemon's GID; undefined if lbd is not installed. */
export function checkUnitAccess(
  loaded: Pick<LoadedFiles, 'config' | 'files'>,
  daemonGid: number | undefined = groupId(SERVICE_GROUP),
  hiddenDirectory: RegExp = HIDDEN_DIRECTORY,
): Section {
  const title = 'lbd.service';
  if (daemonGid === undefined) return { title, remarks: [] };
  const { kubernetes } = loaded.config;
  const secrets = secretFilesOf(loaded.config);
  const loadedKubeconfig = openKubeconfig(kubernetes);
  const configFiles = [
    // lbd.service reads only /etc/lbd.toml and its drop-ins, so skip any other configuration file.
    ...(loaded.files[0] === DEFAULT_CONFIG_FILE ? loaded.files : []),
    kubernetes.kubeconfig,
    ...(loadedKubeconfig === undefined ? [] : filesOf(loadedKubeconfig)),
  ];
  const remarks = [...new Set([...configFiles, ...secrets])].flatMap((file): readonly Remark[] => {
    const resolved = realPath(file);
    if (resolved === undefined) return [];
    const directory = hiddenDirectory.exec(resolved)?.[0];
    if (directory !== undefined) {
      const remedy = 'copy it to /etc/lbd (root:lbd, mode 0640) and use that path';
      return [error(`${file} is hidden from lbd.service, which has no access to ${directory}: ${remedy}.`)];
    }
    // Check the permissions of configuration files only. `checkSecret()` does that for secret files.
    return configFiles.includes(file) && isRootOnly(file, daemonGid) ? [error(rootOnlyText(file))] : [];
  });
  const plugin = loadedKubeconfig?.exec && checkPlugin(loadedKubeconfig.exec, hiddenDirectory);
  return { title, remarks: [...remarks, ...(plugin ? [plugin] : []), ...checkWritablePaths(loaded.config)] };
}

/** Warns about paths that lbd must write but that the unit mounts read-only (`ProtectSystem=`). */
function checkWritablePaths({ state, control }: LoadedFiles['config']): readonly Remark[] {
  const writtenPaths = [
    ['[state] directory', state.directory],
    ['[control] socket', control.socket],
  ] as const;
  const writableText = 'lbd.service can write only to /var/lib/lbd and /run/lbd';
  return writtenPaths.flatMap(([key, path]) => {
    if (/^\/(?:var\/lib|run|var\/run)\/lbd(?:\/|$)/.test(path)) return [];
    const exception = 'unless you add ReadWritePaths= with "systemctl edit lbd"';
    return [warning(`${key} is ${path}: ${writableText}, ${exception}.`)];
  });
}

/** Loads lbd's kubeconfig. Returns undefined if it is unusable, which the Kubernetes section of `lbd check` reports. */
function openKubeconfig({
  kubeconfig,
  context,
}: LoadedFiles['config']['kubernetes']): LoadedKubeconfig | undefined {
  return tryOrUndefined(() => loadKubeconfig(kubeconfig, context));
}

/** Lists the token and certificate files that a kubeconfig refers to, except those whose content it embeds. */
function filesOf({ tls, tokenFile }: LoadedKubeconfig): readonly string[] {
  const tlsFiles = Object.values(tls).map(({ data, file }) => (data === undefined ? file : undefined));
  return [tokenFile, ...tlsFiles].flatMap((file) => file?.path ?? []);
}

/** Reports a kubeconfig exec plugin that this user's shell can find but lbd.service cannot. */
function checkPlugin(plugin: ExecPlugin, hiddenDirectory: RegExp): Remark | undefined {
  if (tryOrUndefined(() => plugin.findCommand()) === undefined) return undefined;
  const command = tryOrUndefined(() => plugin.findCommand(SERVICE_PATH));
  if (command !== undefined && !hiddenDirectory.test(realPath(command) ?? command)) return undefined;
  const remedy = 'install it and its dependencies in /usr/local/bin';
  return error(`lbd.service cannot find the kubeconfig's exec plugin: ${remedy}.`);
}

function tryOrUndefined<Value>(read: () => Value): Value | undefined {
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
