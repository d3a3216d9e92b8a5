import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Scenario, SKIP } from '../../support/scenario.ts';

/** What people see where hosts are to share the connections to an address, and cannot. */

const SHARED = { annotations: { 'lbd.io/spread': 'true' } };

describe('an active-active VIP that only its owner serves', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  after(() => scenario?.close());

  test('without [gossip], every command and the log say so', async () => {
    const { lbd, ip } = await scenario.startWithService({}, SHARED);
    const reason = 'this host has no [gossip], so it knows no other hosts';
    await lbd.waitForLog('spread.unavailable', { reason });
    const said = (text: string, beginning: string) =>
      assert.ok(text.includes(`${beginning}: ${reason}`), text);
    said(
      (await lbd.lbctl(['status'], { mayFail: true })).stdout,
      `the owner of ${ip} serves all connections`,
    );
    said(
      (await lbd.lbctl(['doctor'], { mayFail: true })).stdout,
      `the owner of ${ip} serves all connections`,
    );
    const { stdout: explained } = await lbd.lbctl(['explain', ip]);
    assert.ok(explained.includes(`the owner serves all connections: ${reason}`), explained);
  });
});
