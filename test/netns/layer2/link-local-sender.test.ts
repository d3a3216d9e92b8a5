import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { test } from 'node:test';
import { Transport } from '../../../src/election/io/transport/transport.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, ipBatch, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const PORT = 7946;

test('gossip from a link-local address is counted, but raises no warning', { skip: SKIP }, async (t) => {
  ipBatch(['link set lo up', 'addr add fe80::1/64 dev lo nodad']);
  const warnings: object[] = [];
  const transport = new Transport({
    port: PORT,
    bind: [],
    label: 'default',
    keys: undefined,
    allow: [],
    logger: { ...SILENT_LOGGER, warn: (fields) => warnings.push(fields) },
    state: assert.fail,
    hello: assert.fail,
    onMessage: () => assert.fail(),
    onWatchOpened: assert.fail,
    onWatchClosed: () => assert.fail(),
  });
  t.after(() => transport.close());
  await transport.start();
  const sender = createSocket('udp6').bind(0, 'fe80::1%lo');
  t.after(() => sender.close());
  await once(sender, 'listening');
  sender.send('gossip', PORT, 'fe80::1%lo');
  await waitFor(() => transport.counters().refused['source'], { describe: 'a refused packet' });
  assert.deepEqual([transport.refusals(60_000), warnings], [[], []]);
});
