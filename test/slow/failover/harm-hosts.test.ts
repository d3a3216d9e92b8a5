import { testNoHarm } from '../../support/harm/no-harm.ts';

testNoHarm([
  { topology: 'routed', fault: 'lbd-crashes', isHarmless: true },
  { topology: 'one-nic', fault: 'api-lost' },
  { topology: 'one-nic', fault: 'node-deleted' },
  { topology: 'one-nic', fault: 'pod-routes-lost' },
  { topology: 'pod-nic', fault: 'reboot' },
  { topology: 'routed', fault: 'power-loss' },
  { topology: 'ring', fault: 'reboot' },
]);
