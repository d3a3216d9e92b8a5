import type { Figures } from './harness.ts';

type Bench = {
  run(figures: Figures): Promise<void>;
  /** Default: ten minutes. */
  readonly LONGEST_MIN?: number;
};

/** Every benchmark. `make test-all` runs each once with the smallest numbers. */
export const BENCHES: Readonly<Record<string, () => Promise<Bench>>> = {
  bgp: () => import('./bgp.ts'),
  'bgp-switch': () => import('./bgp-switch.ts'),
  busy: () => import('./busy.ts'),
  churn: () => import('./churn.ts'),
  'control-plane': () => import('./control-plane.ts'),
  cost: () => import('./cost.ts'),
  decoders: () => import('./decoders.ts'),
  egress: () => import('./egress.ts'),
  events: () => import('./events.ts'),
  'first-light': () => import('./first-light.ts'),
  'gossip-wire': () => import('./gossip-wire.ts'),
  harm: () => import('./harm.ts'),
  ipam: () => import('./ipam.ts'),
  'ipam-burst': () => import('./ipam-burst.ts'),
  'many-vips': () => import('./many-vips.ts'),
  network: () => import('./network.ts'),
  'network-policy': () => import('./network-policy.ts'),
  'network-takeover': () => import('./network-takeover.ts'),
  'network-v6': async () => ({ run: (await import('./network.ts')).runV6 }),
  operations: () => import('./operations.ts'),
  ownership: () => import('./ownership.ts'),
  'ownership-connections': () => import('./ownership-connections.ts'),
  'ownership-forwarding': () => import('./ownership-forwarding.ts'),
  'ownership-silent': async () => ({ run: (await import('./ownership.ts')).runSilent }),
  'ownership-vip-networks': () => import('./ownership-vip-networks.ts'),
  package: () => import('./package.ts'),
  packets: () => import('./packets.ts'),
  'patch-day': () => import('./patch-day.ts'),
  'real-cluster': () => import('./real-cluster.ts'),
  released: () => import('./released.ts'),
  'released-idle': () => import('./released-idle.ts'),
  'released-takeovers': async () => ({ run: (await import('./released.ts')).runTakeovers }),
  'routed-connections': () => import('./routed-connections.ts'),
  'seven-hosts': async () => ({ run: (await import('./ownership.ts')).runSeven }),
  simulation: () => import('./simulation.ts'),
  spread: () => import('./spread.ts'),
  'spread-faults': () => import('./spread-faults.ts'),
  'spread-packets': () => import('./spread-packets.ts'),
  turns: () => import('./turns.ts'),
  workstation: () => import('./workstation.ts'),
};
