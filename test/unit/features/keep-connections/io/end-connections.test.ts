import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  endConnections,
  MAX_FINISH_MS,
} from '../../../../../src/features/keep-connections/io/end-connections.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';

const CONNECTION = { vip: '10.0.0.200' as Ip, port: 80, client: '192.0.2.1' as Ip, clientPort: 40_000 };

type Situation = {
  /** When the connection closes by itself. */
  readonly closesAtMs: number;
  /** Whether other hosts forward its packets here. */
  readonly isReachable?: boolean;
  /** How many probes of its client get lost. */
  readonly lostProbes?: number;
};

/** Shuts a host with one connection down. Resolves with its actions, each with the time. */
async function shutDown({ closesAtMs, isReachable = true, lostProbes = 0 }: Situation) {
  const actions: string[] = [];
  let [nowMs, probes] = [0, 0];
  const open = () => (nowMs < closesAtMs && probes <= lostProbes ? [CONNECTION] : []);
  await endConnections({
    countReachable: async () => (isReachable ? open().length : undefined),
    list: async () => open(),
    reject: async (vips) => void actions.push(`${nowMs} reject ${vips}`),
    async wakeClients() {
      probes += 1;
      actions.push(`${nowMs} wake`);
    },
    async sleep(ms) {
      nowMs += ms;
    },
    now: () => instant(nowMs),
    logger: SILENT_LOGGER,
  });
  return [...actions, `${nowMs} done`];
}

test('a host without connections does not wait', async () => {
  assert.deepEqual(await shutDown({ closesAtMs: 0 }), ['0 done']);
});

test('a host waits for a transfer only until that ends', async () => {
  assert.deepEqual(await shutDown({ closesAtMs: 4_000 }), ['4000 done']);
});

test('a connection that outlasts the wait is reset, and the rule exists before its client is woken', async () => {
  const actions = await shutDown({ closesAtMs: Number.POSITIVE_INFINITY });
  assert.deepEqual(actions, [`${MAX_FINISH_MS} reject 10.0.0.200`, `${MAX_FINISH_MS} wake`, '15550 done']);
});

test('a connection that no host forwards is reset at once, and a lost probe is repeated once', async () => {
  const actions = await shutDown({ closesAtMs: Number.POSITIVE_INFINITY, isReachable: false, lostProbes: 5 });
  assert.deepEqual(actions, ['0 reject 10.0.0.200', '0 wake', '550 wake', '1100 done']);
});
