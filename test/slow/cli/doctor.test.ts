import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import type { Cluster } from '../../support/cluster.ts';
import { doctorLab, finds, KEYS, sees } from '../../support/doctor-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

/** `lbctl doctor` with faults that gossip takes seconds to notice. The others are in test/netns/cli/doctor.test.ts. */
describe('lbctl doctor', { skip: SKIP }, () => {
  let cluster: Cluster;
  let h1: LabHost;
  let h3: LabHost;
  let keys: string;

  before(async () => {
    ({ cluster, h1, h3, keys } = await doctorLab());
    await cluster.startAll();
  });
  after(() => cluster?.close());

  async function restart(host: LabHost, toml: string): Promise<void> {
    await cluster.lbd(host).stop('SIGKILL');
    await cluster.startLbd(host, { toml });
  }

  test('UDP blocked', async () => {
    const match = 'udp dport 7946';
    await using _from = await cluster.lab.segment().drop({ from: h3, match });
    await using _to = await cluster.lab.segment().drop({ to: h3, match });
    await sees(cluster.lbd(h1), 'no UDP of h3', ({ election }) =>
      election?.members.some(({ name, udpLost }) => name === 'h3' && udpLost),
    );
    await finds(h1, /^WARNING +Members +h3 is reachable over TCP only: UDP port 7946 is blocked/);
  });

  test('port of gossip blocked', async () => {
    const drops = ['udp', 'tcp'].flatMap((protocol) => {
      const match = `${protocol} dport 7946`;
      return [
        { from: h3, match },
        { to: h3, match },
      ];
    });
    await using end = new AsyncDisposableStack();
    for (const drop of drops) end.use(await cluster.lab.segment().drop(drop));
    await sees(cluster.lbd(h1), 'h3 dead', ({ election }) =>
      election?.members.some(({ name, state }) => name === 'h3' && state === 'dead'),
    );
    await finds(
      h1,
      /^ERROR +Members +port 7946 of h3 is blocked: the host answers ping, but not on that port/,
    );
  });

  test('configurations differ', async () => {
    await restart(h3, cluster.toml(h3).replace('10.77.0.220', '10.77.0.219'));
    await sees(cluster.lbd(h1), 'another configuration', ({ election }) =>
      election?.members.some(({ drift }) => drift !== undefined),
    );
    await finds(h1, /^WARNING +Configuration +h3 has a different configuration/);
  });

  test('a key in use that the others do not have', async () => {
    await cluster.joined();
    const added = await cluster.writeKeys(h3, KEYS);
    await h3.writeFile(KEYS, `${added}${keys}`);
    const before = new Map([h1, h3].map((host) => [host, cluster.lbd(host).logs.length]));
    await cluster.lbd(h3).reload();
    const gone = ({ election }: StatusDocument) =>
      election?.members.every(({ isSelf, state }) => isSelf || state === 'dead');
    // A host that receives no replies suspects itself, and probes up to nine times slower.
    await cluster.lbd(h3).waitForStatus(gone, { describe: 'h3 to see nobody', timeoutMs: 180_000 });
    await sees(cluster.lbd(h1), 'h3 dead', ({ election }) =>
      election?.members.some(({ name, state }) => name === 'h3' && state === 'dead'),
    );
    await finds(h1, /^WARNING +Members +lbd ignores h3: it uses a different gossip key/);
    await finds(h3, /^WARNING +Members +h\d refuses this host's key/);
    for (const [host, cause, text] of [
      [h1, 'refused', /^lbd ignores h3: it uses a different gossip key: /],
      [h3, 'refuses-key', /^h1 refuses this host's key: /],
    ] as const) {
      const lbd = cluster.lbd(host);
      const { problems } = await lbd.status();
      const died = lbd.logs.slice(before.get(host)).filter(({ event }) => event === 'gossip.died');
      assert.deepEqual([...new Set(died.map((line) => line['cause']))], [cause], JSON.stringify(died));
      assert.ok(
        problems.some((problem) => text.test(problem.text)),
        JSON.stringify(problems),
      );
      assert.deepEqual(
        problems.filter(({ code }) => code === 'member-dead'),
        [],
      );
    }
  });

  test('two hosts of one name', async () => {
    await h3.writeFile(KEYS, keys);
    await restart(h3, `[host]\nname = "h1"\n${cluster.toml(h3)}`);
    await sees(cluster.lbd(h1), 'its name elsewhere', ({ election }) => election?.nameConflict);
    await finds(h1, /^ERROR +Members +several hosts have the name h1/);
  });
});
