/** What the addon throws for a failed system call, such as `bind(AF_NETLINK, groups=0x11): EPERM: Operation not permitted`. */
export type SystemError = Error & {
  /** The errno's name, such as `EPERM`. */
  readonly code: string;
  /** The errno as a negative number, as in Node's own errors. */
  readonly errno: number;
  readonly syscall: string;
  /** The arguments of the call as text: `AF_NETLINK, groups=0x11`. */
  readonly args: string;
};

/** Whether `thrown` is a failed system call of the addon, optionally with the errno `code`. */
export function isSystemError(thrown: unknown, code?: string): thrown is SystemError {
  return (
    thrown instanceof Error &&
    'code' in thrown &&
    'errno' in thrown &&
    'syscall' in thrown &&
    'args' in thrown &&
    (code === undefined || thrown.code === code)
  );
}
