import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type CheckOutcome, CheckState, FLAP_EXPIRY_MS } from '../../../src/health-checks/check-state.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';

const START = instant(1_000_000);

class Checked {
  readonly state: CheckState;
  now: Instant = START;

  constructor(isHeld = false, timeoutMs = 5_000) {
    this.state = new CheckState(timeoutMs, isHeld, START);
    this.state.setHeldCount(isHeld ? 1 : 0, START);
  }

  /** One answer each second. */
  answers(...verdicts: readonly CheckOutcome[]): this {
    for (const outcome of verdicts) {
      this.now = after(this.now, 1_000);
      this.state.recordResult({ outcome, reason: outcome === 'good' ? undefined : outcome }, this.now);
    }
    return this;
  }

  wait(ms: number): this {
    this.now = after(this.now, ms);
    this.state.checkDeadline(this.now);
    return this;
  }
}

describe('a check', () => {
  test('passes after three good responses in a row', () => {
    const checked = new Checked().answers('good', 'good', 'bad', 'good', 'good');
    assert.equal(checked.state.isPassing, false);
    assert.equal(checked.answers('good').state.isPassing, true);
  });

  test('passes at once on a host that has the VIP after a restart of lbd, until the timeout', () => {
    const checked = new Checked(true);
    assert.equal(checked.wait(4_999).state.isPassing, true);
    assert.equal(checked.wait(1).state.isPassing, false);
  });

  test('fails at once when the server shuts down, and then needs three good responses again', () => {
    const checked = new Checked().answers('good', 'good', 'good', 'ending');
    assert.equal(checked.state.advertised, 'unable');
    assert.equal(checked.answers('good', 'good').state.advertised, 'unable');
    assert.equal(checked.answers('good').state.advertised, 'able');
  });

  test('survives bad responses while a good one comes within the timeout', () => {
    const checked = new Checked(true).answers('bad', 'bad', 'bad', 'good', 'bad', 'bad', 'bad', 'bad');
    assert.equal(checked.state.isPassing, true);
    assert.equal(checked.state.reason, 'bad');
    assert.equal(checked.wait(1_000).state.isPassing, false);
    assert.equal(checked.state.advertised, 'late');
  });

  test('restarts its timeout when this host acquires the VIP', () => {
    const checked = new Checked().answers('good', 'good', 'good').wait(3_600);
    checked.state.setHeldCount(1, checked.now);
    assert.equal(checked.wait(100).state.advertised, 'keeps', 'it takes no others');
    assert.equal(checked.wait(4_899).state.isPassing, true);
    assert.equal(checked.wait(1).state.isPassing, false);
  });

  test('lets a host keep its VIP after one good response, and acquire others after three', () => {
    const checked = new Checked(true).answers('good', 'good', 'good').wait(5_000);
    assert.equal(checked.state.advertised, 'late');
    assert.equal(checked.answers('good', 'good').state.advertised, 'keeps');
    assert.equal(checked.answers('good').state.advertised, 'able');
    assert.equal(checked.wait(4_000).state.advertised, 'keeps');
    checked.state.setHeldCount(0, checked.now);
    assert.equal(checked.state.advertised, 'late');
  });

  test('gets two seconds for an answer after lbd stalled, once', () => {
    const checked = new Checked(true).answers('good').wait(60_000);
    assert.equal(checked.answers('bad').state.isPassing, true);
    assert.equal(checked.wait(1_000).state.isPassing, false);
  });

  test('doubles its timeout after each move that a timeout caused, up to 5 min, until it has passed for ten minutes', () => {
    const checked = new Checked(true);
    const patience = [0, 1, 2, 3, 4, 5, 6, 7].map(() => {
      const { failAfterMs } = checked.state;
      // Its IPv4 address and its IPv6 address.
      checked.wait(5_000).state.recordTimeoutMove(checked.now);
      checked.wait(20).state.recordTimeoutMove(checked.now);
      return failAfterMs / 1_000;
    });
    assert.deepEqual(patience, [5, 10, 20, 40, 80, 160, 300, 300]);
    const minutes = FLAP_EXPIRY_MS / 60_000;
    for (let second = 0; second < minutes * 60; second++) checked.answers('good');
    assert.equal(checked.state.failAfterMs, 300_000);
    assert.equal(checked.answers('good').state.failAfterMs, 5_000);
  });

  test('fails sooner on a host without the VIP, so that no host acquires it when all fail together', () => {
    const owner = new Checked(true).answers('good');
    // Its last good answer came up to one question later.
    const other = new Checked().answers('good', 'good', 'good');
    owner.answers('bad', 'bad', 'bad');
    other.answers('bad', 'bad', 'bad');
    assert.equal(owner.wait(1_900).state.isPassing, true);
    assert.equal(other.wait(800).state.isPassing, false);
    assert.equal(owner.wait(100).state.isPassing, false);
  });
});

test('CheckState reports what the attempts showed, also while it waits for more good ones', () => {
  const checked = new Checked();
  assert.equal(checked.state.reason, 'no response yet');
  assert.equal(checked.answers('good').state.reason, '1 of 3 required good responses in a row so far');
  assert.equal(
    checked.answers('bad', 'good', 'good').state.reason,
    'bad; since then 2 of 3 required good responses in a row',
  );
  assert.equal(checked.answers('good').state.reason, undefined);
  assert.equal(checked.wait(3_700).state.reason, 'no response for 3.7 s');
});
