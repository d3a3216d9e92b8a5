import { testNoHarm } from '../../support/harm/no-harm.ts';

testNoHarm([
  { topology: 'one-nic', fault: 'outage-10s' },
  { topology: 'one-nic', fault: 'cut' },
  { topology: 'pod-nic', fault: 'nic-fails' },
  { topology: 'two-networks', fault: 'cannot-send' },
]);
