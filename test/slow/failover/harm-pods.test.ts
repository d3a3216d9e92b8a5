import { testNoHarm } from '../../support/harm/no-harm.ts';

testNoHarm([
  { topology: 'one-nic', fault: 'tunnel-fails' },
  { topology: 'routed', fault: 'pod-bridge-fails' },
  { topology: 'ring', fault: 'pods-refuse' },
  { topology: 'one-nic', fault: 'forward-chain-blocked' },
]);
