import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { Prober } from '../support/clients/prober.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { waitFor } from '../support/wait.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { buildRepository } from './support/package.ts';
import { moreHostsCommands } from './support/readme.ts';
import { SKIP } from './support/requirements.ts';
import { makeControlPlane, PROBE_MS, seconds, serve, startWebServer } from './support/story.ts';

const TYPE_TIMEOUT_MS = 600_000;

/** The package, its unit and its files on hosts that join: `test/netns/cli/invite.test.ts` has the same without systemd. */
describe('three machines with the package and a cluster', { skip: SKIP }, () => {
  let lab: MachineLab;
  let first: Machine;
  let others: readonly Machine[];
  let address: string;

  before(async () => {
    lab = await MachineLab.start({ installed: await buildRepository('0.1.0'), machines: ['m1', 'm2', 'm3'] });
    first = lab.machine('m1');
    others = [lab.machine('m2'), lab.machine('m3')];
    await Promise.all([makeControlPlane(lab, first), ...lab.machines.map(startWebServer)]);
  });
  afterEach(async (t) => {
    if ('passed' in t && !t.passed)
      for (const machine of lab.machines) console.log(machine.name, await machine.journal());
  });
  after(() => lab?.close());

  test('have an address that answers after two commands on the first machine and one on each other one', async (t) => {
    const startedAt = labTimeMs();
    const options = { timeoutMs: TYPE_TIMEOUT_MS };
    await first.run('lbctl setup --yes', options);

    const { invite, join } = moreHostsCommands({ host: first.ip });
    const invited = first.run(`${invite} >/run/invited`, options);
    const code = await first.waitFor(`grep -Eo '^  [0-9A-Z-]{19}$' /run/invited`, { describe: 'a code' });
    await Promise.all(others.map((machine) => machine.run(`echo '${code.trim()}' | ${join}`, options)));
    await invited;

    address = await serve(lab);
    // These hosts have the default timers, so the VIP may move at any time.
    const page = await waitFor(() => lab.client.run(['curl', '-s', `http://${address}/`]), {
      describe: `a page from ${address}`,
      ...options,
    });
    assert.match(page.stdout, /^m[123]\n$/);
    t.diagnostic(`from lbctl setup to an answer: ${seconds(startedAt)}`);
  });

  test('share keys that only lbd can read, and each has a token of its own', async () => {
    const files = '/etc/lbd/gossip.keys /etc/lbd/kubeconfig';
    const modes = '640 root:lbd\n640 root:lbd';
    for (const machine of others) assert.equal(await machine.output(`stat -c '%a %U:%G' ${files}`), modes);
    const sums = await Promise.all(lab.machines.map((machine) => machine.output(`sha256sum ${files}`)));
    const [keys, tokens] = [0, 1].map((line) => new Set(sums.map((text) => text.split('\n')[line])));
    assert.deepEqual([keys?.size, tokens?.size], [1, 3]);
  });

  test('fail the VIP over when its owner loses power', async () => {
    const prober = await Prober.start(lab.client, { addresses: [address], intervalMs: PROBE_MS });
    const { mac } = await prober.firstAnswer(address);
    const owner = lab.machines.find((machine) => machine.mac === mac);
    await owner?.powerCut();
    const next = await prober.firstAnswer(address, { sinceMs: labTimeMs(), notOf: mac, timeoutMs: 180_000 });
    assert.ok(lab.machines.some((machine) => machine !== owner && machine.mac === next.mac));
  });
});
