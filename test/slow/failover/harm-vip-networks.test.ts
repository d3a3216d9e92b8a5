import { testNoHarm } from '../../support/harm/no-harm.ts';

testNoHarm([
  { topology: 'no-address', fault: 'vip-network-fails' },
  { topology: 'second-subnet', fault: 'power-loss' },
]);
