import { readFileSync } from 'node:fs';

/** Whether this process is root only in a user namespace with a single user, as in the labs of an ordinary user. */
export const IS_ROOTLESS: boolean = /^\s*0\s+\d+\s+1\s*$/.test(readFileSync('/proc/self/uid_map', 'utf8'));

/** The `skip` option of a test that needs more than a user namespace gives. `purpose` begins with "to". */
export function needsRealRoot(purpose: string): string | false {
  return IS_ROOTLESS && `needs real root, ${purpose}`;
}

/** tcpdump changes its user and groups when it starts, and exits if it cannot. */
export const NO_TCPDUMP: string | false = needsRealRoot('to run tcpdump');

export const NO_SERVICE_GROUP: string | false = needsRealRoot('to give files to the group lbd');
