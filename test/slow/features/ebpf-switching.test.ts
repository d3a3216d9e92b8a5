import { after, before, describe, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { assertAlive, closeAll, EbpfLab, PER_VIP } from '../../support/ebpf-lab.ts';
import { SKIP } from '../../support/scenario.ts';

describe('turning the eBPF program on and off, with busy and idle connections', { skip: SKIP }, () => {
  let lab: EbpfLab;

  before(async () => {
    lab = await EbpfLab.start({ enabled: false });
    await lab.serve('cluster', 'Cluster');
    await lab.serve('local', 'Local');
  });
  after(() => lab?.close());

  async function untilDetached(): Promise<void> {
    for (const host of lab.cluster.hosts) {
      await lab.untilPrograms(host, 0);
      await lab.untilState(host, undefined);
    }
  }

  test('resets nothing, although the VIPs have a previous owner and only some hosts have the program', async () => {
    await lab.moveTo(lab.h2);
    await lab.moveTo(lab.h1);
    const [early, late] = [await lab.connect(), await lab.connect()];
    await lab.setEnabled(true, [lab.h1]);
    await assertAlive(early, 'the owner has attached it');
    await lab.setEnabled(true);
    const groups = [...early, ...late, ...(await lab.connect())];
    await assertAlive(groups, 'all have attached it');
    await lab.setEnabled(false);
    await untilDetached();
    await closeAll(groups);
  });

  test('a host with the program keeps the connections of a host without it, but not the other way round', async () => {
    await lab.moveTo(lab.h1);
    await lab.setEnabled(true, [lab.h2]);
    const onH1 = await lab.connect();
    await lab.moveTo(lab.h2);
    const onH2 = await lab.connect();
    await assertAlive(onH1, 'the move to h2');
    await lab.moveTo(lab.h1);
    await closeAll(onH1);
    await closeAll(onH2, PER_VIP * lab.vips.length);
  });

  test('connections that are older than the program survive a move', async () => {
    await lab.moveTo(lab.h1);
    const groups = await lab.connect();
    await lab.setEnabled(true);
    await lab.moveTo(lab.h3);
    await closeAll(groups);
  });

  test('connections that have been idle since a move survive when it is turned off', async () => {
    await lab.moveTo(lab.h3);
    const idle = await LongConnections.open(lab.cluster.client, lab.vips, PER_VIP, 'idle');
    await lab.moveTo(lab.h1);
    await lab.setEnabled(false, [lab.h1]);
    await idle.closeAndAssert();
  });

  test('forwarded connections survive when it is turned off and on again', async () => {
    await lab.setEnabled(true);
    await lab.moveTo(lab.h3);
    const [early, late] = [await lab.connect(), await lab.connect()];
    await lab.moveTo(lab.h2);
    await assertAlive(early, 'the move');
    const groups = [...early, ...late, ...(await lab.connect())];
    await lab.setEnabled(false);
    await lab.untilState(lab.h2, 'detaching');
    await assertAlive(groups, 'turning it off');
    await lab.setEnabled(true);
    await closeAll(groups);
  });
});
