import { readFileSync } from 'node:fs';
import { ByteWriter } from '../../lib/bytes.ts';
import { loadNative } from '../native.ts';

/** The Unix group that the daemon runs as. Its members can read lbd's credentials. */
export const SERVICE_GROUP = 'lbd';
/** Members of this group can use lbctl without root. */
export const OPERATORS_GROUP = 'lbctl';

/** Looks up a group's ID in /etc/group; undefined if there is no such group. */
export function groupId(name: string, file = '/etc/group'): number | undefined {
  try {
    const line = readFileSync(file, 'utf8')
      .split('\n')
      .find((entry) => entry.startsWith(`${name}:`));
    const id = line?.split(':')[2];
    return id !== undefined && /^\d+$/.test(id) ? Number(id) : undefined;
  } catch {
    return undefined;
  }
}

// POSIX ACL constants from linux/posix_acl.h and linux/posix_acl_xattr.h.
const ACL_VERSION = 2;
const ACL_USER_OBJ = 0x01;
const ACL_GROUP_OBJ = 0x04;
const ACL_GROUP = 0x08;
const ACL_MASK = 0x10;
const ACL_OTHER = 0x20;
const NO_ID = 0xffff_ffff;
const READ_AND_WRITE = 6;

/** Sets mode 0660 and an acl(5) entry that lets a second group read and write. Does not follow symlinks. Throws `SystemError`. */
export function shareWithGroup(path: string, group: number): void {
  const entries = [
    [ACL_USER_OBJ, READ_AND_WRITE, NO_ID],
    [ACL_GROUP_OBJ, READ_AND_WRITE, NO_ID],
    [ACL_GROUP, READ_AND_WRITE, group],
    [ACL_MASK, READ_AND_WRITE, NO_ID],
    [ACL_OTHER, 0, NO_ID],
  ] as const;
  const writer = new ByteWriter(4 + 8 * entries.length).u32Host(ACL_VERSION);
  for (const [tag, permissions, id] of entries) writer.u16Host(tag).u16Host(permissions).u32Host(id);
  loadNative().setAcl(path, writer.finish());
}
