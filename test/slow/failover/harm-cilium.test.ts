import { testNoHarm } from '../../support/harm/no-harm.ts';

testNoHarm([
  { topology: 'cilium', fault: 'outage-10s' },
  { topology: 'cilium', fault: 'power-loss' },
]);
