/** Divides the tests between `make test` and `make test-labs`. CI runs both. */

/** The labs that `make test` runs. They cover lbd's main job, and all others are left to `make test-labs`. */
export const MAIN_LABS: readonly string[] = [
  'test/netns/allocation/service-lifecycle.test.ts',
  // Failovers, and restarts of the owner's lbd.
  'test/netns/failover/ownership.test.ts',
  // Drains.
  'test/netns/failover/ownership-handover.test.ts',
  'test/netns/failover/restarts.test.ts',
  'test/netns/bgp/bgp-daemon.test.ts',
];

export function partOf(file: string): 'main' | 'labs' {
  return file.startsWith('test/netns/') && !MAIN_LABS.includes(file) ? 'labs' : 'main';
}
