import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Case } from '../../support/harm/matrix.ts';
import { findingText, judge, type Losses, lossesText } from '../../support/harm/verdict.ts';

const OUTAGE: Case = { topology: 'one-nic', fault: 'outage-2s' };

function lost(losses: Partial<Losses> = {}): Losses {
  const none = { reset: 0, hanging: 0, failed: 0 };
  return { role: 'neither', service: 'lan Cluster', traffic: 'tcp', pod: 'h1', ...none, ...losses };
}

function judged(defaults: readonly Losses[], off: readonly Losses[], tested = OUTAGE) {
  return judge(tested, { defaults, off, toleratedFailures: 12 });
}

describe('judge()', () => {
  const rows: readonly (readonly [string, Partial<Losses>, Partial<Losses>, readonly string[]])[] = [
    ['equal losses', { reset: 3, hanging: 1 }, { reset: 3, hanging: 1 }, []],
    ['fewer resets', { reset: 1 }, { reset: 4 }, []],
    ['one more reset', { reset: 1 }, {}, ['reset']],
    ['a reset in place of a hang', { reset: 4 }, { hanging: 4 }, []],
    ['more resets than there were hangs', { reset: 4 }, { hanging: 3 }, ['reset']],
    ['a hang in place of a reset', { hanging: 1 }, { reset: 4 }, ['hanging']],
    ['both kinds of loss', { reset: 1, hanging: 1 }, {}, ['reset', 'hanging']],
    ['failed new connections at the tolerance', { failed: 42 }, { failed: 30 }, []],
    ['failed new connections beyond it', { failed: 43 }, { failed: 30 }, ['failed']],
  ];
  for (const [name, defaults, off, expected] of rows)
    test(`finds ${expected.join(' and ') || 'nothing'} for ${name}`, () => {
      const harms = judged([lost(defaults)], [lost(off)]).map(({ harm }) => harm);
      assert.deepEqual(harms, expected);
    });

  test('does not let a gain in one class offset a loss in another', () => {
    const defaults = [lost({ pod: 'h2', reset: 1 }), lost()];
    const off = [lost({ hanging: 4 }), lost({ pod: 'h2' })];
    assert.deepEqual(judged(defaults, off).map(findingText), [
      'neither, lan Cluster, tcp to the pod on h2: 1 reset instead of 0',
    ]);
  });

  test('throws if the runs have different classes', () => {
    assert.throws(() => judged([lost()], [lost({ pod: 'h2' })]), /only the run with the defaults/);
  });

  const isAccepted = (losses: Partial<Losses>, tested: Case): boolean => {
    const [finding = assert.fail('no finding')] = judged(
      [lost(losses)],
      [lost({ ...losses, reset: 0, hanging: 0 })],
      tested,
    );
    return finding.tradeOff !== undefined;
  };

  test('accepts moved UDP flows only from the pod of a node that was silent for long enough', () => {
    const moved = { traffic: 'udp', reset: 4 } as const;
    assert.ok(isAccepted(moved, OUTAGE));
    assert.ok(!isAccepted(moved, { ...OUTAGE, fault: 'outage-0.5s' }));
    assert.ok(!isAccepted(moved, { topology: 'pod-nic', fault: 'nic-fails' }), 'its pod was reachable');
    assert.ok(!isAccepted({ ...moved, pod: 'h2' }, OUTAGE));
    assert.ok(!isAccepted({ ...moved, traffic: 'tcp' }, OUTAGE));
    assert.ok(!isAccepted({ traffic: 'udp', hanging: 4 }, OUTAGE));
  });

  test('accepts hanging connections with Cilium only to the pod of an owner that handed over and shut down', () => {
    const hanging = { role: 'owner', hanging: 4 } as const;
    const reboot: Case = { topology: 'cilium', fault: 'reboot' };
    assert.ok(isAccepted(hanging, reboot));
    assert.ok(!isAccepted(hanging, { ...reboot, topology: 'one-nic' }));
    assert.ok(!isAccepted(hanging, { ...reboot, fault: 'power-loss' }));
    assert.ok(!isAccepted({ ...hanging, role: 'standby' }, reboot));
    assert.ok(!isAccepted({ ...hanging, pod: 'h2' }, reboot));
    assert.ok(!isAccepted({ ...hanging, traffic: 'udp' }, reboot));
    assert.ok(!isAccepted({ role: 'owner', reset: 4 }, reboot));
  });

  test('accepts resets at a preferred node only if that node failed or left', () => {
    const reset = { role: 'owner', reset: 4 } as const;
    const powerLoss: Case = { topology: 'routed', fault: 'power-loss' };
    assert.ok(isAccepted(reset, powerLoss));
    assert.ok(isAccepted(reset, { ...powerLoss, fault: 'lbd-stops' }));
    assert.ok(!isAccepted(reset, { ...powerLoss, fault: 'lbd-crashes' }));
    assert.ok(!isAccepted(reset, { ...powerLoss, topology: 'one-nic' }));
    assert.ok(!isAccepted({ ...reset, role: 'standby' }, powerLoss));
    assert.ok(!isAccepted({ role: 'owner', hanging: 4 }, powerLoss));
  });

  test('accepts losses in a partition only between a preferred node and the pod at the other end', () => {
    const hanging = { role: 'owner', service: 'routed Cluster', pod: 'h2', hanging: 4 } as const;
    const cut: Case = { topology: 'routed', fault: 'cut' };
    assert.ok(isAccepted(hanging, cut));
    assert.ok(!isAccepted({ ...hanging, pod: 'h3' }, cut));
    assert.ok(!isAccepted({ ...hanging, role: 'standby' }, cut));
    assert.ok(!isAccepted({ ...hanging, service: 'routed Local' }, cut));
  });
});

test('lossesText() sums the classes of each kind of traffic', () => {
  const losses = [lost({ reset: 4 }), lost({ pod: 'h2', reset: 1 }), lost({ traffic: 'new', failed: 7 })];
  assert.equal(lossesText(losses), 'tcp 5 reset, new 7 failed');
  assert.equal(lossesText([lost()]), 'none');
});
