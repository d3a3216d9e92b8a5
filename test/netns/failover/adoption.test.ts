import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AdoptionLab } from '../../support/adoption-lab.ts';
import { SKIP } from '../../support/scenario.ts';

const ON_ELIGIBLE = ['10.77.0.201', '10.77.0.202', 'fd77::201', 'fd77::202'];
const ON_EXCLUDED = ['10.77.0.203', 'fd77::203'];

test('connections survive the switch from MetalLB, on an eligible node and on an excluded one', {
  skip: SKIP,
}, async () => {
  await using lab = await AdoptionLab.start('metallb', [...ON_ELIGIBLE, ...ON_EXCLUDED]);
  const { cluster } = lab;
  await cluster.labelNode(cluster.lab.host('h3'), {
    'node.kubernetes.io/exclude-from-external-load-balancers': '',
  });
  await lab.speak('h1', ON_ELIGIBLE);
  await lab.speak('h3', ON_EXCLUDED);
  const assertConnected = await lab.connect();

  await cluster.startAll();
  await lab.expectHealthy(['adopted', 'adopted', 'adopted', 'adopted', 'ineligible', 'ineligible']);
  for (const ip of ON_EXCLUDED) assert.deepEqual(await cluster.holders(ip), []);
  const { stdout } = await cluster.lbd(cluster.lab.host('h1')).lbctl(['status', '--wait-for-switch']);
  assert.match(stdout, /ready for the switch.*MetalLB on h1/s);

  for (const host of ['h1', 'h3']) await lab.speak(host, []);
  assert.match((await lab.owners()).join(), /^h1,h1,h1,h1,h[12],h[12]$/);
  await assertConnected();
  await lab.expectHealthy();
  await lab.assertNoWarningEvents();
});
