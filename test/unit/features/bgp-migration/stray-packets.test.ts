import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { LINGER_MS, StrayPackets } from '../../../../src/features/bgp-migration/io/stray-packets.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { NFT_MSG_DELSETELEM, NFTA_SET_ELEM_LIST_SET } from '../../../../src/nft/constants.ts';
import { FIRST_RETRY_MS } from '../../../../src/nft/io/table-lifecycle.ts';
import type { NetfilterRequest } from '../../../../src/nft/message.ts';
import { EligibleHosts } from '../../../../src/placement/routed/eligible-hosts.ts';
import { buildVipPlan } from '../../builders/vip-plan.ts';

function setUp(t: TestContext, kernelError?: string) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const socket = {
    hasEarlierTables: false,
    hasRules: false,
    kernelError,
    requests: [] as readonly NetfilterRequest[],
    async change(requests: Iterable<NetfilterRequest>) {
      this.requests = [...requests];
      this.hasRules = this.kernelError === undefined;
      return this.kernelError;
    },
    async close() {},
    async remove() {
      this.hasRules = false;
    },
  };
  const problemsChanged = t.mock.fn();
  const delay = new StrayPackets(socket, { ...SILENT_LOGGER, problemsChanged });
  const hasRulesAfter = async (ms: number, other: 'waits' | 'switched' | 'died waiting') => {
    const { snapshot } = buildVipPlan().hosts;
    const facts = { awaitsBgpSession: other !== 'switched' };
    const others = [{ ...snapshot.self, name: 'h2', isUsable: other !== 'died waiting', facts }];
    const hosts = new EligibleHosts({ ...snapshot, others });
    delay.apply(buildVipPlan({ hosts, addresses: [{ ip: '203.0.113.1' as Ip, kind: 'virtual' }] }));
    t.mock.timers.tick(ms);
    await nextTurn();
    return socket.hasRules;
  };
  return { hasRulesAfter, problemsChanged, delay, socket };
}

test('the rules exist while any live host waits for a BGP session, and a little longer', async (t) => {
  const { hasRulesAfter } = setUp(t);
  assert.equal(await hasRulesAfter(0, 'died waiting'), false);
  for (let round = 0; round < 2; round++) {
    assert.equal(await hasRulesAfter(2 * LINGER_MS, 'waits'), true);
    assert.equal(await hasRulesAfter(LINGER_MS - 1, 'switched'), true);
  }
  assert.equal(await hasRulesAfter(1, 'switched'), false);
});

test('rules that the kernel rejects are reported once, and are a problem until a retry succeeds', async (t) => {
  const { hasRulesAfter, problemsChanged, delay, socket } = setUp(t, 'not supported');
  for (let round = 0; round < 2; round++) assert.equal(await hasRulesAfter(0, 'waits'), false);
  assert.equal(problemsChanged.mock.callCount(), 1);
  assert.match(
    delay
      .problems()
      .map(({ code, text }) => `${code}: ${text}`)
      .join(),
    /^resets-not-delayed: .*not supported/,
  );
  socket.kernelError = undefined;
  t.mock.timers.tick(FIRST_RETRY_MS);
  await nextTurn();
  assert.deepEqual([socket.hasRules, delay.problems()], [true, []]);
});

test('each replaced session gives connections a new delay', async (t) => {
  const { hasRulesAfter, delay, socket } = setUp(t);
  await hasRulesAfter(0, 'waits');
  delay.sessionReplaced();
  await nextTurn();
  assert.deepEqual(
    socket.requests.map(({ type, attributes }) => [type, attributes.slice(1)]),
    Array(2).fill([NFT_MSG_DELSETELEM, [[NFTA_SET_ELEM_LIST_SET, 'seen']]]),
  );
});
