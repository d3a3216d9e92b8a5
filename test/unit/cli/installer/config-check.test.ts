import assert from 'node:assert/strict';
import { test } from 'node:test';
import { requireApplied } from '../../../../src/cli/installer/config-check.ts';
import { revisionOf } from '../../../../src/config/io/load.ts';
import type { ClusterState } from '../../../../src/daemon/status/cluster/types.ts';
import { EMPTY_STATE, statusConfigMap } from '../../../support/published-status.ts';
import { FakePodApi } from './fake-pod-api.ts';

const TEXT = '[[pool]]\naddresses = ["10.0.0.200"]\n';
const NEW = revisionOf({ text: TEXT });
const OLD = '01234567';
const ROLLED_OUT = {
  observedGeneration: 2,
  currentNumberScheduled: 2,
  updatedNumberScheduled: 2,
  numberReady: 2,
};

function host(name: string, configMapRevision?: string, state: 'alive' | 'dead' = 'alive') {
  return {
    name,
    state,
    health: 'ok',
    problems: [],
    ...(configMapRevision && { configMapRevision }),
  } as const;
}

function rejection(configMapRevision: string) {
  return { hosts: ['b'], source: 'config-map', configMapRevision, errors: ['pool[1]: overlaps'] } as const;
}

function check(state: Partial<ClusterState> | undefined, daemonSet = {}, ageMs = 0) {
  const api = new FakePodApi({
    'ConfigMap kube-system/lbd': { data: { 'lbd.toml': TEXT } },
    ...(state && { 'ConfigMap kube-system/lbd-status': statusConfigMap({ ...EMPTY_STATE, ...state }) }),
    'DaemonSet own/lbd-installer': { metadata: { generation: 2 }, status: { ...ROLLED_OUT, ...daemonSet } },
  });
  return requireApplied(api, 'own', Date.now() + ageMs);
}

test('requireApplied() passes beside a dead host, one without the ConfigMap, and the rejection of another revision', async () => {
  const hosts = [host('a', NEW), host('dead', OLD, 'dead'), host('package')];
  await check({ hosts, rejectedConfigs: [rejection(OLD)] }, { numberReady: 1 });
});

test('requireApplied() fails with the errors of any host that refuses the ConfigMap', async () => {
  await assert.rejects(
    check({ hosts: [host('a', NEW), host('b')], rejectedConfigs: [rejection(NEW)] }),
    /lbd refuses the configuration on b: pool\[1\]: overlaps$/,
  );
});

test('requireApplied() waits for a host that has not answered yet', async () => {
  await assert.rejects(check({ hosts: [host('a', NEW), host('b', OLD)] }), /not applied yet on b$/);
  await assert.rejects(check({ hosts: [host('a')] }), /no host has applied/);
});

test('requireApplied() does not trust the status of an earlier installation, or a missing one', async () => {
  await assert.rejects(check({ hosts: [host('a', NEW)] }, {}, 3_600_000), /no host has published/);
  await assert.rejects(check(undefined), /no host has published/);
});

test('requireApplied() waits until an installer with the new settings is ready', async () => {
  const state = { hosts: [host('a', NEW)] };
  for (const daemonSet of [
    { observedGeneration: 1 },
    { updatedNumberScheduled: undefined },
    { updatedNumberScheduled: 1, numberReady: 1 },
    { currentNumberScheduled: 1, updatedNumberScheduled: 1, numberReady: 0 },
  ])
    await assert.rejects(check(state, daemonSet), /new settings/, JSON.stringify(daemonSet));
  await check(state, { updatedNumberScheduled: 1 });
});
