/** Divides the tests between `make test`, which takes at most five minutes on two cores, and `make test-labs`. CI runs both. */

/** The labs that `make test` runs. They cover lbd's main job. */
export const MAIN_LABS: readonly string[] = [
  'test/netns/allocation/service-lifecycle.test.ts',
  // Failovers, and restarts of the owner's lbd.
  'test/netns/failover/ownership.test.ts',
];

/** Unit tests that run models through thousands of scenarios. Together they take a third of the suite's CPU time. */
export const MODEL_CHECKS: readonly string[] = [
  'test/unit/daemon/evidence/forwarding-test/conntrack.test.ts',
  'test/unit/daemon/evidence/forwarding-test/forwarding-watch.test.ts',
  'test/unit/daemon/evidence/forwarding-test/proxy-outage.test.ts',
  'test/unit/daemon/plan/routed-gate.test.ts',
  'test/unit/daemon/plan/small-routed-clusters.test.ts',
  'test/unit/daemon/reuse.test.ts',
  'test/unit/daemon/tenants.test.ts',
  'test/unit/election/ownership/small-clusters.test.ts',
  'test/unit/ipam/tenant-properties.test.ts',
  'test/unit/layer2-coordinator/allocator-first.test.ts',
  'test/unit/released/comparisons/comparisons.test.ts',
];

const LAB_SUITES = ['test/netns/', 'test/sim/', 'test/system/'];

export function partOf(file: string): 'main' | 'labs' {
  if (MAIN_LABS.includes(file)) return 'main';
  return MODEL_CHECKS.includes(file) || LAB_SUITES.some((suite) => file.startsWith(suite)) ? 'labs' : 'main';
}
