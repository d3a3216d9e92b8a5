const PLAIN_NAME = /^[A-Za-z0-9][\w.-]{0,252}$/;

/**
 * Whether a text from another machine can be the name of a host, Node or pool. Such a name is one word to a shell, and never an option.
 * This must accept every name that the configuration of a supported release does, or gossip would drop that host.
 */
export function isPlainName(text: string): boolean {
  return PLAIN_NAME.test(text);
}
