import assert from 'node:assert/strict';
import { FRESH_MS } from '../../../src/daemon/evidence/forwarding-test/family-test.ts';
import { sleep } from '../wait.ts';
import type { Timing } from './configuration.ts';
import { HarmLab } from './harm-lab.ts';
import { ARMS, TOPOLOGIES } from './matrix.ts';
import { connectionsIn, Traffic } from './traffic.ts';
import { classText, type Probing } from './verdict.ts';

/** A routine operation beside a silent fault on h2, which has no VIP and is the next choice for some. See docs/design/testing.md. */

type Action = (lab: HarmLab) => Promise<unknown>;

/** The longest delay before an operation moves a VIP, which is that of a first failback. */
const MOVE_DELAY_MS = 10_000;

const OPERATIONS = {
  cordon: (lab) => lab.cordon(),
  drain: (lab) => lab.control('drain', lab.victim),
  rebalance: (lab) => lab.control('rebalance', lab.peer),
  /** Only the topology `routed` prefers nodes. */
  failback: (lab) => lab.control('undrain', lab.peer),
  restart: (lab) => lab.restartLbd('restart'),
  failover: (lab) => lab.powerOff(),
} as const satisfies Record<string, Action>;

const SILENT_FAULTS = {
  'dropped-tunnel': (lab) => lab.dropTunnel(lab.peer),
  'dead-kube-proxy': (lab) => lab.killPeerProxy(),
  'not-ready': (lab) => lab.makePeerNotReady(),
} as const satisfies Record<string, Action>;

export type Pair = {
  readonly topology: keyof typeof TOPOLOGIES;
  readonly operation: keyof typeof OPERATIONS;
  readonly fault: keyof typeof SILENT_FAULTS;
};

/** Each operation once, and each fault twice. `make chaos` draws the other combinations. */
export const PAIRS: readonly Pair[] = [
  { topology: 'one-nic', operation: 'cordon', fault: 'not-ready' },
  { topology: 'one-nic', operation: 'drain', fault: 'dropped-tunnel' },
  { topology: 'one-nic', operation: 'rebalance', fault: 'dead-kube-proxy' },
  { topology: 'routed', operation: 'failback', fault: 'dropped-tunnel' },
  { topology: 'one-nic', operation: 'restart', fault: 'not-ready' },
  { topology: 'one-nic', operation: 'failover', fault: 'dead-kube-proxy' },
];

export function nameOfPair({ topology, operation, fault }: Pair): string {
  return `${topology}/${operation}+${fault}`;
}

/** `outages` are those of VIPs that nothing forced to move. Throws if a VIP stays dead. */
export async function runPair(
  { topology, operation, fault }: Pair,
  timing: Timing,
): Promise<{ readonly outages: readonly string[]; readonly probing: Probing }> {
  await using lab = await HarmLab.start({ topology: TOPOLOGIES[topology], arm: ARMS.defaults, timing });
  const traffic = await Traffic.start(lab.client, lab.vips, timing.hangMs);
  await sleep(timing.warmUpMs);
  assert.ok(await lab.canPeerForward(), 'h2 cannot forward even before the fault');
  await lab.emptyPeer();
  if (operation !== 'failback') await lab.control('undrain', lab.peer);
  // The undrain makes h2 test itself at its next poll. That test must be over before the fault, and no longer fresh at the operation.
  await sleep(timing.hangMs + FRESH_MS);
  await SILENT_FAULTS[fault](lab);
  await traffic.untilAllPodsAnswer(1);
  await OPERATIONS[operation](lab);
  await sleep(MOVE_DELAY_MS);
  await lab.replacePods();
  await sleep(timing.marginMs);
  await traffic.untilAllPodsAnswer(1);
  const losses = await traffic.losses();
  assert.ok(!(await lab.canPeerForward()), 'the fault had no effect');
  const probing = await lab.probing(lab.peer);
  // A failover does not wait for a test, so its VIPs may be dead until the new owner has passed them on.
  if (operation === 'failover') return { outages: [], probing };
  const outages = losses
    .filter(({ failed }) => failed > connectionsIn(timing.toleranceMs))
    .map((each) => `${classText(each)}: ${each.failed} failed`);
  return { outages, probing };
}
