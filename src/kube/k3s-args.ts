/** Reads the annotation in which k3s lists its arguments, including those from its configuration files (pkg/nodeconfig). */

import { fullListOf, type RawRecord, recordOf, shortTextOf } from './raw.ts';

export const K3S_CONFIG_FILE = '/etc/rancher/k3s/config.yaml';
/** lbd's drop-in with `node-ip`. It sorts first, so that other drop-ins override it. */
export const K3S_DROP_IN = `${K3S_CONFIG_FILE}.d/00-lbd-node-ip.yaml`;

const MAX_ARGS_LENGTH = 65_536;
const NIC_NAME = /^[!-~]{1,15}$/;

/**
 * The NIC from which k3s takes the node's IP at each start: that of `--flannel-iface`, unless `--node-ip` is set. k3s exits if this NIC
 * has several global IPv4 addresses. It accepts any number of IPv6 addresses (`getIPFromInterface()` in its source).
 */
export function k3sNodeIpNicOf(annotations: RawRecord): string | undefined {
  const args = argsOf(annotations);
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

/** The configuration file that k3s read at its last start. The variable wins over the flag, whose value is always a separate argument. */
export function k3sConfigFileOf(annotations: RawRecord): string {
  const variable = recordOf(parseAnnotation(annotations['k3s.io/node-env']))['K3S_CONFIG_FILE'];
  if (typeof variable === 'string' && variable !== '') return variable;
  const args = argsOf(annotations);
  return args.find((_, index) => ['--config', '-c'].includes(args[index - 1] ?? '')) ?? K3S_CONFIG_FILE;
}

function argsOf(annotations: RawRecord): readonly string[] {
  return fullListOf(parseAnnotation(annotations['k3s.io/node-args'])).filter(
    (each) => typeof each === 'string',
  );
}

function parseAnnotation(value: unknown): unknown {
  try {
    return JSON.parse(shortTextOf(value, MAX_ARGS_LENGTH) ?? 'null');
  } catch {
    // k3s did not write this annotation.
    return undefined;
  }
}
