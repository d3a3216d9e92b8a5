import { testPairs } from '../../support/harm/no-harm.ts';

testPairs([
  { topology: 'one-nic', operation: 'cordon', fault: 'not-ready' },
  { topology: 'routed', operation: 'failback', fault: 'dropped-tunnel' },
  { topology: 'one-nic', operation: 'failover', fault: 'dead-kube-proxy' },
]);
