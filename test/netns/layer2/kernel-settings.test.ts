import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { addressOf, held, onNic, SKIP } from '../../support/scenario.ts';
import { expectOnLink, routesOverLink, VirtualLab } from '../../support/virtual-lab.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

describe('a host with unusual kernel settings', { skip: SKIP }, () => {
  let lab: VirtualLab;
  let h1: LabHost;

  before(async () => {
    lab = await VirtualLab.start({ hosts: { h1: {} } });
    h1 = lab.host('h1');
  });
  after(() => lab?.close());

  test('reports why it does not hold a v6 address while disable_ipv6 is 1, and holds it again afterwards', async () => {
    const lbd = await lab.startLbd(
      h1,
      `[[pool]]\nname = "default"\naddresses = ["10.77.0.200-10.77.0.210", "fd77::200-fd77::210"]\n`,
    );
    await lab.serve('web', ['10.77.0.200', 'fd77::200']);
    await held(lbd, 'fd77::200');
    const from = lbd.process.lines.length;
    await set('1');
    await onNic(h1, 'fd77::200', false);
    const status = await lbd.waitForStatus(
      (document) => (addressOf(document, 'fd77::200')?.reason ?? '') !== '',
      {
        describe: 'a reason',
      },
    );
    assert.match(addressOf(status, 'fd77::200')?.reason ?? '', /IPv6 .*disabled|no NIC/);
    await lbd.waitForStatus(
      (document) => {
        const { state, reason = '' } = addressOf(document, 'fd77::200') ?? {};
        return state === 'no-interface' && /no NIC .*fd77::200/.test(reason);
      },
      { describe: 'the address to be given up' },
    );
    assert.equal(addressOf(await lbd.status(), '10.77.0.200')?.state, 'held');
    const count = lbd.process.lines.length - from;
    assert.ok(count < 40, `${count} log lines`);
    await set('0');
    await h1.linkUp();
    await held(lbd, 'fd77::200');
    await onNic(h1, 'fd77::200');
  });

  function set(value: string): Promise<unknown> {
    return h1.run(['sh', '-c', `echo ${value} >/proc/sys/net/ipv6/conf/eth0/disable_ipv6`]);
  }

  test('serves two aggregates, one inside the other, each with its own addresses and route', async () => {
    await lab.reset();
    const lbd = await lab.startLbd(
      h1,
      `[[pool]]
name = "wide"
addresses = ["203.0.113.0/25"]
aggregate = { v4 = 24 }

[[pool]]
name = "narrow"
addresses = ["203.0.113.128/25"]
aggregate = { v4 = 25 }
`,
    );
    await lab.serve('wide', ['203.0.113.1']);
    await lab.serve('narrow', ['203.0.113.129']);
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.129/25']);
    await waitForEqual(() => routesOverLink(h1), ['203.0.113.0/24', '203.0.113.128/25'], 'the routes');
    await held(lbd, '203.0.113.1');
    await held(lbd, '203.0.113.129');
    await lab.lab.api.deleteService('wide');
    await expectOnLink(h1, ['203.0.113.129/25']);
    await waitForEqual(() => routesOverLink(h1), ['203.0.113.128/25'], 'the routes');
    await lab.serve('wide', ['203.0.113.1']);
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.129/25']);
    await lab.lab.api.deleteService('narrow');
    await expectOnLink(h1, ['203.0.113.1/24']);
    await waitForEqual(() => routesOverLink(h1), ['203.0.113.0/24'], 'the routes');
    const { problems } = await lbd.status();
    assert.ok(
      problems.every(({ severity }) => severity === 'warning'),
      JSON.stringify(problems),
    );
    assert.ok(problems.some(({ text }) => /overlaps 203\.0\.113\.0\/24 of pool "wide"/.test(text)));
  });
});
