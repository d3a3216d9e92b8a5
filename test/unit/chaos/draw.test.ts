import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { hostToml } from '../../chaos/lab/configuration.ts';
import { drawPlan } from '../../chaos/plan/draw.ts';
import {
  CLUSTER_SETTINGS,
  CONFIG_SETTINGS,
  NODE_SETTINGS,
  SERVICE_SETTINGS,
  type SettingTable,
} from '../../chaos/plan/settings.ts';
import {
  FORWARDING_FAULTS,
  formatPlan,
  formatStep,
  parsePlan,
  SILENT_FAULTS,
  type Step,
} from '../../chaos/plan/steps.ts';
import { modelAfter, planOf } from './plans.ts';

const drawn = (seed: number, rounds = 20) => [...drawPlan(seed, (round) => round <= rounds)];
const PLANS = Array.from({ length: 24 }, (_, seed) => drawn(seed));

test('a seed always has the same rounds, however long it runs', () => {
  const rounds = drawn(1, 5).slice(0, -1);
  assert.deepEqual(drawn(1).slice(0, rounds.length), rounds);
  assert.notDeepEqual(drawn(1), drawn(5));
});

test('a drawn plan can be saved and replayed without skipping a step, and has a valid configuration', () => {
  for (const plan of PLANS) {
    const model = modelAfter(parsePlan(formatPlan(plan), 'plan'));
    assert.deepEqual(model.history, plan);
    assert.equal(plan.at(-1)?.verb, 'check-baseline');
    const config = parseConfig(hostToml(model, 'h1'), 'lbd.toml', { hostName: 'h1' });
    assert.deepEqual(config.ok ? [] : config.error, []);
  }
});

test('the seeds cover one to four hosts, and every value of every setting', () => {
  assert.deepEqual(new Set(PLANS.map(([first]) => first?.target)), new Set('1234'));
  const tables = {
    hosts: CLUSTER_SETTINGS,
    config: CONFIG_SETTINGS,
    node: NODE_SETTINGS,
    service: SERVICE_SETTINGS,
  };
  const steps = PLANS.flat();
  for (const [verb, table] of Object.entries(tables))
    for (const [key, { values }] of Object.entries(table))
      for (const value of values.filter(Boolean))
        assert.ok(
          steps.some((step) => step.verb === verb && step.settings[key] === value),
          `${verb} ${key}=${value}`,
        );
});

test('most clusters begin with Local Services that share an active-active VIP and have no node in common', () => {
  const models = PLANS.map((plan) =>
    modelAfter(
      plan.slice(
        0,
        plan.findIndex(({ verb }) => verb === 'check'),
      ),
    ),
  ).filter(({ hosts }) => hosts.length > 1);
  const apart = models.filter((model) => {
    const sharers = [...model.services].filter(
      ([, { key, policy, spread }]) => key === 'd' && policy && spread,
    );
    return !model.hosts.some((host) => sharers.every(([name]) => model.backends(name).includes(host.name)));
  });
  assert.ok(apart.length > models.length / 2, `${apart.length} of ${models.length}`);
});

test('a new setting is not drawn while a host runs the last release', () => {
  const tables: readonly SettingTable[] = [CONFIG_SETTINGS, NODE_SETTINGS, SERVICE_SETTINGS];
  const isNew = (key: string) => tables.some((table) => table[key]?.isNew);
  for (const plan of PLANS.filter(([first]) => first?.settings['released'])) {
    const step = plan.find(({ verb, settings }) => verb === 'upgrade' || Object.keys(settings).some(isNew));
    assert.equal(step?.verb ?? 'upgrade', 'upgrade');
  }
});

const startsPair = (plan: readonly Step[], at: number) =>
  plan[at]?.verb === 'break' && plan[at + 1]?.verb === 'wait';

test('each fault of a node is drawn alone, with pods on that node and a short check', () => {
  const faults = PLANS.flatMap((plan) =>
    plan.flatMap(({ verb, target, detail }, at) => {
      const next = plan[at + 1];
      if (!['no-forward', 'break'].includes(verb) || next?.verb !== 'check' || next.target === '') return [];
      const model = modelAfter(plan.slice(0, at));
      assert.ok(
        [...model.services.keys()].some((name) => model.pods(name).some(({ host }) => host === target)),
      );
      return detail;
    }),
  );
  assert.deepEqual(new Set(faults), new Set([...FORWARDING_FAULTS, 'tunnel']));
});

test('every routine operation is drawn beside every silent fault, and a check judges each pair', () => {
  const pairs = new Set<string>();
  for (const plan of Array.from({ length: 64 }, (_, seed) => drawn(seed)))
    for (const [index, { target, detail }] of plan.entries()) {
      if (!startsPair(plan, index)) continue;
      const operation = plan.slice(index + 1).find((step) => step.verb !== 'wait') ?? assert.fail();
      pairs.add(
        `${formatStep(operation).replace(target, 'broken').replace(/h\d/, 'other')} beside ${detail}`,
      );
      const end = plan.findIndex((step, at) => at > index && step.verb === 'heal');
      assert.equal(plan[end - 1]?.verb, 'check');
    }
  const operations = [
    'node other cordoned=true',
    'drain other',
    'rebalance broken',
    'undrain broken',
    'restart other',
    'power-off other',
  ];
  assert.deepEqual(
    pairs,
    new Set(operations.flatMap((each) => SILENT_FAULTS.map((fault) => `${each} beside ${fault}`))),
  );
});

test('twelve rounds have four pairs, except with a single host or the last release', () => {
  for (const seed of PLANS.keys()) {
    const plan = drawn(seed, 12);
    const model = modelAfter(plan);
    const pairs = plan.filter((_, at) => startsPair(plan, at)).length;
    if (model.hosts.length === 1 || model.hosts.some(({ isReleased }) => isReleased)) assert.equal(pairs, 0);
    else if (model.count(['upgrade']) === 0) assert.equal(pairs, 4);
  }
});

for (const [steps, scope] of Object.entries({
  'power-off h1': 'everything',
  'cable h1 eth0': 'nothing',
  'cable h1 eth0;power-off h1': 'everything',
  'stop h1;cable h2 eth1': 'nothing',
  'no-forward h1 routes': 'clients',
  'break h1 tunnel': 'everything',
  'check;break h1 tunnel;power-off h2;service s1 pods=h3': 'clients',
  'check;break h1 tunnel;cable h2 eth1': 'nothing',
  'check;break h1 kube-proxy;service s1 policy=Local': 'nothing',
  'service s1;api-cut': 'nothing',
  'service s1;check;api-cut;stop h1;heal hosts': 'clients',
}))
  test(`after "${steps}", a check judges ${scope}`, () =>
    assert.equal(modelAfter(planOf(`hosts 3;${steps}`)).scope, scope));
