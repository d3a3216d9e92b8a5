import { testNoHarm } from '../support/harm/no-harm.ts';

testNoHarm([
  { topology: 'routed', fault: 'lbd-crashes', isHarmless: true },
  { topology: 'one-nic', fault: 'api-lost' },
  { topology: 'one-nic', fault: 'node-deleted' },
  { topology: 'pod-nic', fault: 'reboot' },
  { topology: 'routed', fault: 'power-loss' },
]);
