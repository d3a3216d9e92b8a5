import assert from 'node:assert/strict';
import { test } from 'node:test';
import { divideDescriptorStore } from '../../../../src/daemon/controllers/descriptors.ts';

test('BGP does not get a socket that a feature reserves, even if BGP was built first', () => {
  const calls: string[] = [];
  const { socket, bgpStore } = divideDescriptorStore({
    descriptors: new Map([
      ['egress-2', 3],
      ['router', 4],
    ]),
    keep: (name, fd) => calls.push(`keep ${name} ${fd}`) > 0,
    drop: (name) => calls.push(`drop ${name}`),
  });
  const { descriptors } = bgpStore;
  const [egress, spread] = [socket('egress'), socket('spread')];
  assert.deepEqual([egress.descriptor, spread.descriptor, [...descriptors]], [3, undefined, [['router', 4]]]);
  spread.keep(5);
  egress.drop();
  assert.deepEqual(calls, ['keep spread-2 5', 'drop egress-2']);
});
