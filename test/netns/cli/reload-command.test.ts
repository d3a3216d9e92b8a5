import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Scenario, SKIP } from '../../support/scenario.ts';

/** `lbctl reload` and `lbctl check` with the real daemon, and without systemd. */
describe('lbctl reload', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  after(() => scenario?.close());

  test('applies a change, and keeps it when the next one is refused', async () => {
    const { host } = scenario;
    const lbd = await scenario.startLbd();
    assert.match((await lbd.lbctl(['reload'])).stdout, /^configuration unchanged /);

    await host.writeFile('/etc/lbd.d/more.toml', '[[pool]]\nname = "more"\naddresses = ["10.77.0.100"]\n');
    assert.match((await lbd.lbctl(['check', '--offline'], { mayFail: true })).stdout, /more\.toml: valid/);
    const { stdout } = await lbd.lbctl(['reload']);
    const { digest } = (await lbd.status()).config;
    assert.equal(stdout, `configuration applied (digest ${digest})\n`);
    await lbd.waitForStatus(({ pools }) => pools.some(({ name }) => name === 'more'), {
      describe: 'the new pool',
    });

    await host.writeFile('/etc/lbd.d/more.toml', '[log]\nlevel = "loud"\n');
    const refused = await lbd.lbctl(['reload'], { mayFail: true });
    assert.equal(refused.code, 1);
    assert.match(refused.stderr, /^\/etc\/lbd\.d\/more\.toml:2: log\.level: .*\nconfiguration refused: /);
    assert.equal((await lbd.status()).config.digest, digest);
  });
});
