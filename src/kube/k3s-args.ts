/** Reads the annotation in which k3s lists its arguments, including those from its configuration files (pkg/nodeconfig). */

import { fullListOf, type RawRecord, shortTextOf } from './raw.ts';

const MAX_ARGS_LENGTH = 65_536;
const NIC_NAME = /^[!-~]{1,15}$/;

/**
 * The NIC from which k3s takes the node's IP at each start: that of `--flannel-iface`, unless `--node-ip` is set. k3s exits if this NIC
 * has several global IPv4 addresses. It accepts any number of IPv6 addresses (`getIPFromInterface()` in its source).
 */
export function k3sNodeIpNicOf(annotations: RawRecord): string | undefined {
  const args = parseArgs(shortTextOf(annotations['k3s.io/node-args'], MAX_ARGS_LENGTH) ?? '[]');
  let nic = '';
  for (let index = 0; index < args.length; index++) {
    const [, flag, value] = /^--?([^=]+)(?:=(.*))?$/.exec(args[index] ?? '') ?? [];
    if (flag === 'node-ip' || flag === 'i') return undefined;
    if (flag === 'flannel-iface') nic = value ?? args[++index] ?? '';
    // The value of a flag such as --kubelet-arg is for another program.
    else if (flag?.endsWith('-arg') && value === undefined) index++;
  }
  return NIC_NAME.test(nic) ? nic : undefined;
}

function parseArgs(json: string): readonly string[] {
  try {
    return fullListOf(JSON.parse(json)).filter((each) => typeof each === 'string');
  } catch {
    // k3s did not write this annotation.
    return [];
  }
}
