import { dirname, resolve } from 'node:path';
import { errorText, LbdError } from '../../lib/errors.ts';
import { makeDirectory } from '../../sys/files/directory.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { replaceFile } from '../../sys/files/replace-file.ts';

/** Writes a secret file, and describes its permissions. The owner is root:lbd if possible. Otherwise only this user can read it. */
export async function writeSecret(output: string, text: string): Promise<string> {
  const path = resolve(output);
  const gid = process.geteuid?.() === 0 ? groupId(SERVICE_GROUP) : undefined;
  const owner = gid === undefined ? undefined : { uid: 0, gid };
  try {
    makeDirectory(dirname(path));
    await replaceFile(path, text, owner === undefined ? 0o600 : 0o640, owner);
  } catch (error) {
    throw new LbdError('cli.write-failed', `cannot write ${output}: ${errorText(error)}`, { cause: error });
  }
  return owner === undefined ? 'mode 0600' : `mode 0640, root:${SERVICE_GROUP}`;
}
