import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { test } from 'node:test';
import { runTestConnection } from '../../../src/daemon/features/common/io/test-connection.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { enterOwnNamespace, ip, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OWN = '10.0.0.2';
const THIRD = '10.0.0.3' as Ip;
const OWNERS = '10.0.0.200' as Ip;

test('two concurrent test connections do not disturb each other', { skip: SKIP }, async () => {
  ip('link set lo up');
  for (const address of [OWN, THIRD, OWNERS]) ip(`address add ${address}/32 dev lo`);
  // Neither test finishes before both have connected.
  const open: Socket[] = [];
  const seen: string[] = [];
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    open.push(socket.resume());
    seen.push(`${socket.remoteAddress} ${socket.remotePort}`);
    if (open.length === 2) for (const each of open) each.end();
  });
  await once(server.listen(7946, THIRD), 'listening');
  try {
    const ports = [40_000, 61_000];
    const trials = ports.map((port) =>
      runTestConnection({ vip: OWNERS, port, target: THIRD, targetPort: 7946 }, OWN),
    );
    assert.deepEqual(await Promise.all(trials), [undefined, undefined]);
    assert.deepEqual(
      seen.sort(),
      ports.map((port) => `${OWNERS} ${port}`),
    );
    assert.equal(run('nft', 'list', 'tables'), '');
  } finally {
    for (const each of open) each.destroy();
    server.close();
  }
});
