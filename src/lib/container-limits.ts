/** The reasons for nftables errors that only an unprivileged container has. Each includes its own advice. */

/** Explains EPERM in a user namespace, where Linux 968cc2c96390 and its backports reject every rule that writes to a packet. */
export const REWRITING_REFUSED =
  'EPERM: this kernel does not let an unprivileged container rewrite packets; use a privileged container or a VM';

/** Ends the advice to change a sysctl that a container cannot change. */
export const OUTSIDE_CONTAINER = 'on the machine that runs this container';

export function isContainerLimit(reason = ''): boolean {
  return reason.includes(REWRITING_REFUSED) || reason.includes(OUTSIDE_CONTAINER);
}
