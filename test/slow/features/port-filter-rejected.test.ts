import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Cluster } from '../../support/cluster.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';

const OCCUPY_TABLE = fileURLToPath(new URL('../../support/occupy-table.ts', import.meta.url));

test('a host that cannot filter ports serves its VIPs without a warning, and doctor lists what is exposed', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 1 });
  context.after(() => cluster.close());
  const host = cluster.lab.host('h1');
  await (await host.spawn([process.execPath, OCCUPY_TABLE, 'lbd-ports'])).waitForLine(/occupied/);
  const lbd = await cluster.startLbd(host);
  await cluster.serve({ name: 'web' });

  const { problems } = await lbd.waitForStatus(({ portFilterError }) => portFilterError, {
    describe: 'the rejection',
  });
  assert.ok(problems.every(({ code }) => code !== 'ports-not-filtered'));
  const { stdout } = await host.run([...lbdCommand('lbctl', BINARY), 'doctor'], { mayFail: true });
  assert.match(stdout, /These host ports .*7946\/tcp.*rejected/s);

  await lbd.reload(`[firewall]\nservice_ports_only = true\n${cluster.toml(host)}`);
  await lbd.waitForStatus((status) => status.problems.some(({ code }) => code === 'ports-not-filtered'), {
    describe: 'the warning for a filter that the user asks for',
  });
});
