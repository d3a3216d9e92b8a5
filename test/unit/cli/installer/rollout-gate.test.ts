import assert from 'node:assert/strict';
import { test } from 'node:test';
import { baselineOf, rolloutBlockers } from '../../../../src/cli/installer/rollout-gate.ts';
import type { BgpPeerStatus, MemberStatus, StatusDocument } from '../../../../src/daemon/types.ts';
import { electionStatus, member } from '../support/election-status.ts';
import { statusDocument } from '../support/status-document.ts';

type Host = {
  readonly peer?: MemberStatus['state'];
  readonly allocator?: string;
  readonly reachable?: boolean;
  readonly configMap?: { readonly revision?: string; readonly refused?: string };
  readonly sessions?: Readonly<Record<string, BgpPeerStatus['state']>>;
  readonly heldBy?: string;
  readonly problems?: StatusDocument['problems'];
};

function statusOf(host: Host = {}): StatusDocument {
  const { peer = 'alive', allocator = 'self', reachable = true, configMap = { revision: 'a' } } = host;
  const { config, kubernetes } = statusDocument();
  const peers = Object.entries(host.sessions ?? {}).map(
    ([name, state]) => ({ name, state, heldBy: host.heldBy }) as BgpPeerStatus,
  );
  return statusDocument({
    config: { ...config, configMap: { name: 'kube-system/lbd', ...configMap } },
    kubernetes: {
      ...kubernetes,
      reachable,
      allocator: { holder: allocator, self: allocator === 'self', error: undefined },
    },
    election: electionStatus({
      members: [member('self', { isSelf: true }), member('peer', { state: peer })],
    }),
    bgp: { peers },
    problems: host.problems ?? [],
  });
}

const blockers = (before: Host | undefined, after: Host) =>
  rolloutBlockers(statusOf(after), baselineOf(before && statusOf(before))).join('\n');

test('a host that works as before lets the rollout go on, even with old faults', () => {
  assert.equal(blockers({}, {}), '');
  assert.equal(blockers(undefined, { allocator: 'peer' }), '');
  const faults: Host = { peer: 'dead', sessions: { tor: 'idle', spine: 'established' } };
  assert.equal(blockers(faults, faults), '');
  assert.equal(blockers({ sessions: { removed: 'established' } }, {}), '');
});

test('a host that has lost its peers, a BGP session or the API server stops the rollout', () => {
  assert.match(blockers({}, { peer: 'dead' }), /lost contact with all other hosts/);
  const sessions = { tor: 'established', spine: 'established' } as const;
  assert.match(blockers({ sessions }, { sessions: { ...sessions, tor: 'idle' } }), /with tor/);
  assert.match(
    blockers({ sessions: { tor: 'idle' } }, { sessions: { tor: 'idle' } }),
    /with tor/,
    'none is up',
  );
  assert.match(blockers({}, { reachable: false }), /cannot reach the API server/);
});

test('a new host is not healthy without gossip to the allocator', () => {
  assert.match(
    blockers(undefined, { peer: 'dead', allocator: 'peer' }),
    /no gossip with the allocator, peer/,
  );
});

test('a rejected or missing ConfigMap stops the rollout, with its cause', () => {
  const problems = [{ severity: 'error', code: 'config-map-refused', text: 'pools overlap' }] as const;
  assert.equal(blockers({}, { configMap: { revision: 'a', refused: 'b' }, problems }), 'pools overlap');
  assert.match(blockers(undefined, { configMap: {} }), /has not applied its ConfigMap/);
});

test('a session that the old load balancer has counts as working, at an installation and an upgrade', () => {
  const waiting: Host = { sessions: { tor: 'idle' }, heldBy: 'MetalLB' };
  assert.equal(blockers(undefined, waiting), '');
  assert.equal(blockers(waiting, waiting), '');
  assert.match(blockers(waiting, { sessions: { tor: 'idle', spine: 'established' } }), /session with tor/);
});
