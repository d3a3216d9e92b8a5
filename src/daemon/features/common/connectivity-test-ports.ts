import type { MemberName } from '../../../election/types.ts';

/**
 * The ports of a shared address by which its owner knows packets of a host that tries whether its answers to clients arrive. They lie above
 * those from which Linux makes connections. Each host has several, so that a trial does not meet the end of the one before. Pure.
 */

const FIRST_PORT = 61_000;
const PORTS_OF_HOST = 8;
/** Limit of hosts in a subnet that can be tried. Overflow: the last ones by name get no share. */
const HOSTS_MAX = 500;

/** The first port above those of so many hosts. */
export function trialPortsEnd(hostCount: number): number {
  return FIRST_PORT + Math.min(hostCount, HOSTS_MAX) * PORTS_OF_HOST;
}

/** Whether trials may use this TCP port. */
export function isTrialPort(port: number): boolean {
  return port >= FIRST_PORT && port < trialPortsEnd(HOSTS_MAX);
}

/** `names`: the hosts in the subnet. */
export function trialPorts(names: Iterable<MemberName>): ReadonlyMap<MemberName, readonly number[]> {
  const sorted = [...names].sort().slice(0, HOSTS_MAX);
  return new Map(
    sorted.map((name, index) => [
      name,
      Array.from({ length: PORTS_OF_HOST }, (_, port) => FIRST_PORT + index * PORTS_OF_HOST + port),
    ]),
  );
}
