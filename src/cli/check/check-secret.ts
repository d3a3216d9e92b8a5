import { statSync } from 'node:fs';
import type { Config } from '../../config/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { SERVICE_GROUP } from '../../sys/files/group.ts';
import { error, note, type Remark, unseen, warning } from './check-report.ts';

/** Checks that the daemon, whose GID is `daemonGid`, can read a secret file. `read` loads and describes the file, or throws. */
export function checkSecret(file: string, daemonGid: number | undefined, read: () => Remark): Remark {
  try {
    const remark = read();
    if (daemonGid !== undefined && isRootOnly(file, daemonGid)) return error(rootOnlyText(file));
    return remark;
  } catch (thrown) {
    if (!(thrown instanceof LbdError)) throw thrown;
    // This user cannot read the file, but the daemon may be able to.
    if (thrown.fields['errno'] === 'EACCES')
      return unseen(`${file}, which this user cannot read; run as root.`);
    return error(`${errorText(thrown)}.`);
  }
}

/** Warns if a secret includes quotes or a prefix such as `token=`, which a router or server rejects without saying why. */
export function describeSecret(file: string, secretKind: string, secret: string): Remark {
  if (!/^(["'`]).*\1$|^(?:password|token)\s*[:=]/i.test(secret))
    return note(`${file} contains ${secretKind}.`);
  const text = `${file} contains ${secretKind} with quotes or a key name, which lbd treats as part of the secret: remove them`;
  return warning(`${text}.`);
}

/** True if only root can read the file. The daemon runs as another user, so it would fail to read the file. */
export function isRootOnly(file: string, daemonGid: number): boolean {
  const { uid, gid, mode } = statSync(file);
  const isGroupReadable = gid === daemonGid && (mode & 0o040) !== 0;
  return uid === 0 && !isGroupReadable && (mode & 0o004) === 0;
}

export function rootOnlyText(file: string): string {
  const remedy = `run chgrp ${SERVICE_GROUP} ${file} and chmod 0640 ${file}`;
  return `${file} is readable only by root, but lbd.service runs as user ${SERVICE_GROUP}: ${remedy}.`;
}

export function secretFilesOf({ gossip, bgp, externalIpams = [] }: Config): readonly string[] {
  const paths = [
    gossip?.keyFile,
    ...(bgp?.peers ?? []).map(({ passwordFile }) => passwordFile),
    ...externalIpams.flatMap(({ tokenFile, caFile }) => [tokenFile, caFile]),
  ];
  return [...new Set(paths.flatMap((path) => path ?? []))];
}
