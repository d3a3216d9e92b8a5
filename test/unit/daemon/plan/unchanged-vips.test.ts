import assert from 'node:assert/strict';
import { test } from 'node:test';
import { reuseUnchanged } from '../../../../src/daemon/plan/unchanged-vips.ts';
import { isSame } from '../../../../src/lib/comparison.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';

type Vip = { readonly ip: Ip };

const vipAt = (at: number): Vip => ({ ip: `192.0.2.${at}` as Ip });
const reuse = (current: readonly Vip[], previous: readonly Vip[]) =>
  runAllSteps(reuseUnchanged(current, previous, { ip: isSame }));

test('an unchanged VIP keeps its object when its place in the list changes', () => {
  const [first, second, third] = [vipAt(1), vipAt(2), vipAt(3)];
  const reused = reuse([first, vipAt(3), vipAt(4), vipAt(2)], [first, second, third]);
  assert.deepEqual(
    reused.map((vip) => [first, second, third].indexOf(vip)),
    [0, 2, -1, 1],
  );
});

test('a new VIP at the end of the list does not make lbd read the others', () => {
  let reads = 0;
  const previous = Array.from({ length: 200 }, (_, at) => ({
    get ip() {
      reads += 1;
      return vipAt(at).ip;
    },
  }));
  assert.equal(reuse([...previous, vipAt(200)], previous).length, 201);
  assert.equal(reads, 0);
});
