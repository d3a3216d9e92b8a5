import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { Scenario, SKIP } from '../../support/scenario.ts';

const DROP_IN = '/etc/lbd.d/more.toml';
const pool = (name: string, range: string) => `[[pool]]\nname = "${name}"\naddresses = ["${range}"]\n`;

/** `lbctl reload` and `lbctl check` with the real daemon, and without systemd. */
describe('lbctl reload', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(async () => {
    await scenario.host.run(['rm', '-rf', '/etc/lbd.d']);
    await scenario.reset();
  });
  after(() => scenario?.close());

  test('applies a change, and keeps it when the next one is refused', async () => {
    const { host } = scenario;
    const lbd = await scenario.startLbd();
    assert.match((await lbd.lbctl(['reload'])).stdout, /^configuration unchanged /);

    await host.writeFile(DROP_IN, '[[pool]]\nname = "more"\naddresses = ["10.77.0.100"]\n');
    assert.match((await lbd.lbctl(['check', '--offline'], { mayFail: true })).stdout, /more\.toml: valid/);
    const { stdout } = await lbd.lbctl(['reload']);
    const { digest } = (await lbd.status()).config;
    assert.equal(stdout, `configuration applied (digest ${digest})\n`);
    await lbd.waitForStatus(({ pools }) => pools.some(({ name }) => name === 'more'), {
      describe: 'the new pool',
    });

    await host.writeFile(DROP_IN, '[log]\nlevel = "loud"\n');
    const refused = await lbd.lbctl(['reload'], { mayFail: true });
    assert.equal(refused.code, 1);
    assert.match(refused.stderr, /^\/etc\/lbd\.d\/more\.toml:2: log\.level: .*\nconfiguration refused: /);
    assert.equal((await lbd.status()).config.digest, digest);
  });

  test('prints the warnings of lbctl check that the change has caused, and no older ones', async () => {
    const lbd = await scenario.startLbd();
    const reloadWith = async (text: string, ...args: readonly string[]) => {
      await scenario.host.writeFile(DROP_IN, text);
      return lbd.lbctl(['reload', ...args]);
    };
    const stray = pool('stray', '192.0.2.10-192.0.2.20');
    const first = await reloadWith(stray);
    assert.match(first.stdout, /^configuration applied /);
    assert.match(first.stderr, /^warning: stray: .* needs \[bgp\].*\n$/);
    assert.equal((await reloadWith(stray + pool('near', '10.77.0.100'))).stderr, '');

    const { stdout } = await reloadWith(stray + pool('far', '198.51.100.10'), '-o', 'json');
    assert.match(JSON.parse(stdout).warnings.join('\n'), /^far: .*$/);
    const waiting = await reloadWith(`${stray}[gossip]\nbind = ["203.0.113.0/24"]\n`);
    assert.match(waiting.stderr, /^warning: lbd cannot start: .* 203\.0\.113\.0\/24/m);
  });

  test("applies harmless text, and a mistyped exclude gives no Service the gateway's or the host's address", async () => {
    const lbd = await scenario.startLbd();
    const addresses = ['10.77.0.1', scenario.host.ip, '10.77.0.100'].map((ip) => `"${ip}"`);
    await scenario.host.writeFile('/etc/lbd.d/keep', '');
    await scenario.host.writeFile(
      DROP_IN,
      `[[pool]]\nname = "careless"\naddresses = [${addresses}]\nexclude = ["10.77.1.1"]\n`,
    );
    assert.match((await lbd.lbctl(['reload'])).stderr, /^warning: .*exclude\[0\]: .* outside the pool/m);
    assert.equal(
      await scenario.serve({ name: 'web', annotations: { 'lbd.io/pool': 'careless' } }),
      '10.77.0.100',
    );
  });
});
