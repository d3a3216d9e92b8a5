/** A remedy is written for someone who is logged in on the host that reports the problem. A reader elsewhere must be told which that is. */

/** These programs work from any machine, unless the command also names a local file. */
const REMOTE_PROGRAM = /^(?:kubectl|helm|ssh) /;
const LOCAL_PATH = / \//;

/** Returns the remedy of a problem that `author` reports, for a reader on a workstation: `on node1: top`. */
export function remoteRemedy(remedy: string, author: string): string {
  return REMOTE_PROGRAM.test(remedy) && !LOCAL_PATH.test(remedy) ? remedy : `on ${author}: ${remedy}`;
}
