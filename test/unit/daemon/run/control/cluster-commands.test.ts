import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ControlRefusal } from '../../../../../src/daemon/messages/control-refusal.ts';
import {
  ClusterCommands,
  type ClusterCommandsOptions,
} from '../../../../../src/daemon/run/control/cluster-commands.ts';
import type { HostRebalance } from '../../../../../src/daemon/status/rebalance-status.ts';
import type { ReassignDocument } from '../../../../../src/daemon/types.ts';
import type { MemberName } from '../../../../../src/election/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { buildElection } from '../../../builders/election.ts';

const NAMES = ['h1', 'h2', 'dead', 'left', 'filtered'];
const MEMBERS = NAMES.map((name, index) => ({
  name,
  state: (['dead', 'left'] as const).find((state) => state === name) ?? ('alive' as const),
  meta: { endpoint: { ip: '10.0.0.1' as Ip, port: index + 1 } },
}));
const QUERY = new URLSearchParams('service=a/b&service=c&keep-old=&dry-run=');

/** Connects h1 and h2, and returns h1. `contacted` gets the hosts to which a frame is sent. */
function connect(...overrides: readonly Partial<ClusterCommandsOptions>[]) {
  const contacted = new Set<string | undefined>();
  const hosts: readonly ClusterCommands[] = ['h1', 'h2'].map((name, index) => {
    const election = buildElection({ name, members: MEMBERS });
    return new ClusterCommands({
      peers: () => election.peers,
      sendReport: async ({ port }, body, topic) => {
        contacted.add(NAMES[port - 1]);
        void hosts[port - 1]?.receive({ from: name as MemberName, body, topic });
        return hosts[port - 1] !== undefined;
      },
      isAuthenticated: true,
      otherAllocator: () => 'h2',
      rebalance: () => assert.fail(),
      reassign: () => assert.fail(),
      logger: SILENT_LOGGER,
      ...overrides[index],
    });
  });
  return { h1: hosts[0] ?? assert.fail(), contacted };
}

test('a rebalance merges the results of all hosts, and names the others', async () => {
  const move = { ip: '192.0.2.1', from: 'h1', to: 'h2' };
  const passedOver = { host: 'h2', reason: 'it is drained' };
  const stays = { ip: '192.0.2.2', host: 'h2' };
  const host = (expectsRelayed: boolean, result: HostRebalance) => ({
    rebalance: async (isRelayed: boolean) => (isRelayed === expectsRelayed ? result : assert.fail()),
  });
  const { h1, contacted } = connect(
    host(false, { moving: 1, moved: [move], kept: [stays] }),
    host(true, { moving: 2, moved: [move], kept: [{ ...stays, reason: 'it is cordoned' }], passedOver }),
  );
  assert.deepEqual(await h1.rebalance(), {
    moved: [move],
    moving: 3,
    kept: [{ host: 'h2', reason: 'it is cordoned', count: 1 }],
    passedOver: [passedOver],
    skipped: [{ host: 'dead' }, { host: 'left' }, { host: 'filtered' }],
  });
  assert.deepEqual(contacted, new Set(['h1', 'h2', 'filtered']));
});

test('the allocator gets a reassignment with all its options, and its result comes back', async () => {
  const [before, after] = [['192.0.2.1' as Ip], ['2001:db8::1' as Ip]];
  const services = [{ name: 'a/b', state: 'planned', before, after, reason: 'why' }] as const;
  const document: ReassignDocument = { version: 1, host: 'h2', isDryRun: true, services };
  const { h1 } = connect(
    {},
    { reassign: async (query) => (String(query) === String(QUERY) ? document : assert.fail()) },
  );
  assert.deepEqual(await h1.reassign(QUERY), document);
});

test("the allocator's refusal comes back", async () => {
  const { h1 } = connect({}, { reassign: () => Promise.reject(new ControlRefusal(404, 'no such pool')) });
  await assert.rejects(h1.reassign(QUERY), { status: 404, message: 'no such pool' });
});

test('a reassignment says why the allocator cannot be asked', async () => {
  for (const [allocator, message] of [
    ['dead', /does not reach it by gossip/],
    ['stranger', /does not reach it by gossip/],
    ['filtered', /did not respond: it may have carried out/],
  ] as const)
    await assert.rejects(connect({ otherAllocator: () => allocator }).h1.reassign(QUERY), { message });
});

test('without a gossip key, a reassignment is neither sent nor accepted', async () => {
  await assert.rejects(
    connect({ isAuthenticated: false }).h1.reassign(QUERY),
    /no key: run this command there/,
  );
  await assert.rejects(connect({}, { isAuthenticated: false }).h1.reassign(QUERY), /does not accept/);
});
