import { test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { EbpfLab } from '../../support/ebpf-lab.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { SpreadLab } from '../../support/spread-lab.ts';
import { waitFor } from '../../support/wait.ts';

test('connections to an active-active VIP survive a short outage of its owner', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  await cluster.startAll();
  const { ip, owner } = await lab.serve({ name: 'outage' });
  const connections = await LongConnections.open(cluster.client, ip, 40, 'idle');
  const untilTables = (describe: string, isDone: (tables: string) => boolean) =>
    waitFor(
      async () =>
        isDone(
          String(await Promise.all(cluster.others(owner).map((host) => listed(host, 'table ip lbd-spread')))),
        ),
      { describe },
    );
  await cluster.lab.segment().disconnect(owner);
  const nextHop = new RegExp(`: ${RegExp.escape(owner.ip)}\\b`);
  await untilTables('the search to skip the owner', (tables) => !nextHop.test(tables));
  const closed = connections.closeAndAssert();
  await untilTables('a delayed reset', (tables) => /@delayed counter packets [1-9]/.test(tables));
  await cluster.lab.segment().connect(owner);
  await closed;
});

test('with Cilium and the eBPF program, connections survive a short outage of their host', {
  skip: SKIP,
}, async (context) => {
  const lab = await EbpfLab.start();
  context.after(() => lab.close());
  await lab.serve('outage', 'Local');
  await lab.moveTo(lab.h1);
  const connections = await LongConnections.open(lab.cluster.client, lab.vips, 5, 'idle');
  await lab.moveTo(lab.h2);
  await lab.cluster.lab.segment().disconnect(lab.h1);
  const untilAwaited = (element: RegExp) =>
    waitFor(async () => element.test(await listed(lab.h2, 'map ip lbd awaited-host')), {
      describe: `${element} in awaited-host`,
    });
  await untilAwaited(/expires/);
  const closed = connections.closeAndAssert();
  await untilAwaited(/packets [1-9]/);
  await lab.cluster.lab.segment().connect(lab.h1);
  await closed;
});
