/**
 * Source ports of test connections. A VIP's owner uses the port to tell which host a reply belongs to. The ports lie above Linux's
 * ephemeral range. Each host has several, so that a test does not collide with the previous connection while that is closing.
 */

import type { MemberName } from '../../election/types.ts';

const FIRST_PORT = 61_000;
const PORTS_PER_HOST = 8;
/** Only this many hosts per subnet, the first by name, get ports for connectivity tests. The others get no active-active traffic. */
const MAX_HOSTS = 500;

/** The end (exclusive) of the range of source ports that `hostCount` hosts use for connectivity tests. */
export function testPortsEnd(hostCount: number): number {
  return FIRST_PORT + Math.min(hostCount, MAX_HOSTS) * PORTS_PER_HOST;
}

export function isTestPort(port: number): boolean {
  return port >= FIRST_PORT && port < testPortsEnd(MAX_HOSTS);
}

/** Gives each host of one subnet its own source ports for connectivity tests, in name order. */
export function assignTestPorts(names: Iterable<MemberName>): ReadonlyMap<MemberName, readonly number[]> {
  const sorted = [...names].sort().slice(0, MAX_HOSTS);
  return new Map(
    sorted.map((name, index) => [
      name,
      Array.from({ length: PORTS_PER_HOST }, (_, port) => FIRST_PORT + index * PORTS_PER_HOST + port),
    ]),
  );
}
