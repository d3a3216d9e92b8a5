import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  FLAPPING_TRANSITIONS,
  FLAPPING_WITHIN_MS,
  isLinkUp,
  LinkDamping,
  STEADY_AFTER_MS,
} from '../../../../src/iface/host/link-damping.ts';
import type { Link } from '../../../../src/iface/types.ts';
import { after, instant } from '../../../../src/lib/time.ts';
import { ETH0, ETH1, link } from '../../../support/fake-host.ts';

const UP = link(ETH0, 'eth0');
const DOWN = link(ETH0, 'eth0', { flags: UP.flags & ~0x10000 });
const START = instant(1_000);

function believesUp(damping: LinkDamping, now: Link): boolean {
  const [believed] = [...damping.dampedLinks(new Map([[now.index, now]]))];
  assert.ok(believed !== undefined);
  return isLinkUp(believed);
}

/** A link that was up changes `transitions` times, every `everyMs`. Returns whether it counted as up after each change. */
function flap(damping: LinkDamping, transitions: number, everyMs: number): readonly boolean[] {
  return Array.from({ length: transitions }, (_, index) => {
    const now = index % 2 === 0 ? DOWN : UP;
    damping.recordTransitions(now, 1, after(START, index * everyMs));
    return believesUp(damping, now);
  });
}

test("a link's first transitions take effect at once, and further ones only when they last", () => {
  const damping = new LinkDamping();
  assert.deepEqual(flap(damping, 8, 10), [false, true, false, true, true, true, true, true]);
  const lastAt = after(START, 70);
  assert.equal(damping.deadline(), after(lastAt, STEADY_AFTER_MS));
  assert.deepEqual(damping.takeSteady(after(lastAt, STEADY_AFTER_MS - 1)), []);
  assert.deepEqual(damping.takeSteady(after(lastAt, STEADY_AFTER_MS)), [ETH0], 'it was down meanwhile');
  assert.equal(damping.deadline(), Number.POSITIVE_INFINITY);
  assert.equal(damping.isFlapping(), false);
});

test('a link that was up before it flapped counts as up, however its changes are grouped', () => {
  for (let alone = 1; alone <= 4; alone++) {
    for (let together = 1; together <= 5; together++) {
      const damping = new LinkDamping();
      flap(damping, alone, 10);
      for (let transitions = alone; transitions < 40; transitions += together) {
        const isUp = (transitions + together) % 2 === 0;
        damping.recordTransitions(isUp ? UP : DOWN, together, after(START, 10 * transitions));
        if (!damping.isFlapping()) continue;
        assert.equal(
          believesUp(damping, isUp ? UP : DOWN),
          true,
          `${alone} alone, then ${together} at a time`,
        );
      }
    }
  }
});

test('a link that was down for long before it flapped counts as down', () => {
  const damping = new LinkDamping();
  damping.recordTransitions(DOWN, 1, START);
  const later = after(START, 10 * FLAPPING_WITHIN_MS);
  for (let transitions = 0; transitions < 6; transitions += 2)
    damping.recordTransitions(DOWN, 2, after(later, transitions));
  assert.equal(damping.isFlapping(), true);
  assert.equal(believesUp(damping, UP), false);
});

test('a link that stays down after it flapped counts as down a moment later', () => {
  const damping = new LinkDamping();
  flap(damping, 7, 10);
  assert.equal(believesUp(damping, DOWN), true);
  assert.deepEqual(damping.takeSteady(after(START, 60 + STEADY_AFTER_MS)), []);
  assert.equal(believesUp(damping, DOWN), false);
});

test('every transition takes effect when a link changes slowly', () => {
  const damping = new LinkDamping();
  const everyMs = FLAPPING_WITHIN_MS / (FLAPPING_TRANSITIONS - 1);
  assert.deepEqual(flap(damping, 6, everyMs), [false, true, false, true, false, true]);
  assert.equal(damping.isFlapping(), false);
});

test('a link that went down and up between two updates is reported, and other links are unchanged', () => {
  const damping = new LinkDamping();
  assert.equal(damping.recordTransitions(UP, 2, START), true);
  assert.equal(damping.recordTransitions(UP, 20, after(START, 10)), false, 'it flaps');
  const other = link(ETH1, 'eth1');
  const links = new Map([UP, other].map((each) => [each.index, each]));
  assert.deepEqual([...damping.dampedLinks(links)], [UP, other]);
  assert.equal(damping.isFlapping(), true);
  assert.deepEqual([...damping.dampedLinks(new Map([[ETH1, other]]))], [other]);
  assert.equal(damping.isFlapping(), false, 'it is gone');
});
