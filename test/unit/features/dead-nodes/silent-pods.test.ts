import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PodSighting } from '../../../../src/features/common/observer.ts';
import { type PortPods, podPortKey } from '../../../../src/features/dead-nodes/port-pods.ts';
import {
  MAX_TESTS,
  MAX_TESTS_PER_NAMESPACE,
  MEMORY_MS,
  MIN_WAIT_MS,
  PROXY_LAG_MS,
  SilentPods,
  type TestResult,
} from '../../../../src/features/dead-nodes/silent-pods.ts';
import type { NodeName } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

const PORT = 8080;

/** Each namespace has one Service, whose VIP is its name. A pod's IP is its name, which begins with the letter of its node. */
function host(services: Record<string, readonly string[]>) {
  const machine = new SilentPods();
  const world = { services, nowMs: 100_000, deadNode: '', results: {} as Record<string, TestResult> };
  const portsOf = (vip: string): readonly PortPods[] => {
    const pods =
      world.services[vip]?.map((ip) => ({ ip: ip as Ip, node: ip[0] as NodeName, port: PORT })) ?? [];
    return [{ id: vip, namespace: vip, pods: new Map(pods.map((pod) => [podPortKey(pod), pod])) }];
  };
  const seen = (vip: string, ips: readonly string[], ageMs: number) =>
    ips.map((ip) => ({ vip, ip, port: PORT, at: instant(world.nowMs - ageMs) }) as PodSighting);
  /** One step, whose tests end at once. Returns the tested pods. */
  const step = (waiting: readonly PodSighting[] = [], accepting: readonly PodSighting[] = []) => {
    const isOnDeadNode = ({ node }: { node?: string | undefined }) => node === world.deadNode;
    const now = instant(world.nowMs);
    const known = new Map<string, readonly PortPods[]>();
    const portsAt = (vip: string) => known.getOrInsertComputed(vip, portsOf);
    const tests = runAllSteps(machine.step({ waiting, accepting, portsAt, isOnDeadNode }, now));
    for (const { pod, finish } of tests) finish(world.results[pod.ip] ?? 'accepted', now);
    return tests.map(({ pod }) => String(pod.ip));
  };
  /** Steps until nothing more happens at this time, and then lets a second pass. */
  const second = (waiting: readonly string[] = [], accepting: readonly string[] = [], vip = 'web') => {
    const tested: string[] = [];
    for (let more = true; more;) {
      const now = step(seen(vip, waiting, MIN_WAIT_MS), seen(vip, accepting, 0));
      tested.push(...now);
      more = now.length > 0;
    }
    world.nowMs += 1_000;
    return tested;
  };
  const fail = (...ips: readonly string[]) => {
    world.results = Object.fromEntries(ips.map((ip) => [ip, 'lost'] as const));
  };
  return { machine, world, seen, step, second, fail, avoided: () => [...machine.avoided.keys()].sort() };
}

test('a pod is tested only after a SYN has waited, and avoided from a failed test until a successful one', () => {
  const { machine, world, seen, step, second, fail, avoided } = host({ web: ['a1', 'b1'] });
  fail('b1');
  assert.deepEqual(second([], ['a1', 'b1']), []);
  assert.equal(machine.deadline, NEVER);
  world.nowMs += MIN_WAIT_MS;
  assert.deepEqual(step(seen('web', ['b1'], MIN_WAIT_MS - 100)), []);
  assert.equal(machine.deadline, world.nowMs + 100);
  assert.deepEqual(second(['b1'], ['a1']), ['b1', 'a1'], 'a1 is the control');
  assert.deepEqual(avoided(), ['web b1']);
  for (let seconds = 0; seconds < 60; seconds++) assert.deepEqual(second(), ['b1']);
  assert.deepEqual(avoided(), ['web b1']);
  fail();
  second();
  assert.deepEqual([avoided(), machine.isIdle], [[], true]);
});

test('a pod at its limit, which fails the test but accepts a client meanwhile, is not avoided', () => {
  const { machine, seen, step, fail, avoided } = host({ web: ['a1', 'b1'] });
  fail('b1');
  assert.deepEqual(step(seen('web', ['b1'], MIN_WAIT_MS)), ['b1']);
  assert.equal(machine.needsAnswers, true);
  step([], seen('web', ['a1', 'b1'], 100));
  assert.deepEqual([avoided(), machine.isIdle], [[], true]);
});

test('a SYN causes one test if that succeeds, and no verdict if this host blocks it', () => {
  const { world, seen, step, second, avoided } = host({ web: ['a1', 'b1'] });
  const waiting = seen('web', ['b1'], MIN_WAIT_MS);
  assert.deepEqual(step(waiting), ['b1']);
  world.nowMs += 1_000;
  assert.deepEqual(step(waiting), []);
  world.nowMs += 1_000;
  world.results = { b1: 'unknown' };
  for (let seconds = 0; seconds < 10; seconds++) second(['b1'], ['a1']);
  assert.deepEqual(avoided(), []);
});

test("a silent pod's neighbours on its node are tested without a client, unless they accept some", () => {
  const { second, fail, avoided } = host({ web: ['a1', 'a2', 'b1', 'b2', 'b3', 'b4'] });
  fail('b1', 'b2', 'b4');
  assert.deepEqual(second(['b1'], ['a1', 'b4']), ['b1', 'b2', 'b3', 'a1']);
  assert.deepEqual(avoided(), ['web b1', 'web b2']);
});

test('the search for a control widens while its tests fail', () => {
  const { second, fail, avoided } = host({ web: ['a1', 'b1', 'c1', 'd1'] });
  fail('a1', 'd1');
  assert.deepEqual(second(['d1']), ['d1', 'a1', 'b1', 'c1']);
  assert.deepEqual(avoided(), ['web a1', 'web d1']);
});

test('a port on which no pod answers has no avoided pod, and its tests end soon after its last client', () => {
  const { machine, world, second, fail, avoided } = host({ web: ['a1', 'b1', 'c1'] });
  fail('a1', 'b1', 'c1');
  second(['a1']);
  assert.deepEqual(avoided(), []);
  world.nowMs += MEMORY_MS;
  assert.deepEqual([second(), machine.isIdle], [[], true]);
});

test('when the last pod falls silent too, none is avoided until one answers', () => {
  const { world, second, fail, avoided } = host({ web: ['a1', 'b1'] });
  fail('b1');
  second(['b1'], ['a1']);
  world.nowMs += MIN_WAIT_MS;
  fail('a1', 'b1');
  second(['a1']);
  assert.deepEqual(avoided(), []);
  fail('a1');
  second(['a1']);
  assert.deepEqual(avoided(), ['web a1']);
});

test('the only pod, an unlisted one and one on a dead node are not tested', () => {
  const { world, second } = host({ web: ['a1', 'b1'], single: ['c1'] });
  world.deadNode = 'b';
  assert.deepEqual([second(['b1', 'x1']), second(['c1'], [], 'single')], [[], []]);
});

test('a verdict holds only in the namespace whose clients caused it', () => {
  const { second, fail, avoided } = host({ web: ['a1', 'b1'], other: ['a1', 'b1'] });
  fail('b1');
  second(['b1'], ['a1'], 'other');
  assert.deepEqual(avoided(), ['other b1']);
});

test('a removed pod is no longer tested, and stays avoided while kube-proxy may lag', () => {
  const { world, second, fail, avoided } = host({ web: ['a1', 'b1'] });
  fail('b1');
  second(['b1'], ['a1']);
  world.services = { web: ['a1'] };
  assert.deepEqual([second(), avoided()], [[], ['web b1']]);
  world.nowMs += PROXY_LAG_MS;
  second();
  assert.deepEqual(avoided(), []);
});

test('a pod that flaps must fail more and more tests, while one long outage after another does not count', () => {
  const { world, second, fail, avoided } = host({ web: ['a1', 'b1'] });
  const secondsToVerdict = (outageS: number) => {
    fail('b1');
    let seconds = 0;
    while (avoided().length === 0) [seconds] = [seconds + 1, second(['b1'], ['a1'])];
    for (let more = 0; more < outageS; more++) second();
    fail();
    second();
    return seconds;
  };
  assert.deepEqual([8, 8, 8].map(secondsToVerdict), [1, 1, 1]);
  assert.deepEqual([1, 1, 1, 1, 1, 1].map(secondsToVerdict), [1, 1, 2, 4, 8, 8]);
  world.nowMs += 60_000;
  assert.equal(secondsToVerdict(1), 1);
});

test('namespaces with thousands of silent pods leave room for the test of another one', () => {
  const many = (node: string) => Array.from({ length: 2_000 }, (_, index) => `${node}${index}`);
  const large = ['p', 'q', 'r', 's', 't'];
  const { world, seen, step } = host({
    ...Object.fromEntries(large.map((name) => [name, many(name)])),
    web: ['a1', 'b1'],
  });
  const waitingIn = (names: readonly string[]) =>
    names.flatMap((name) => seen(name, many(name), MIN_WAIT_MS));
  world.results = new Proxy({}, { get: () => 'unknown' });
  assert.equal(step(waitingIn(['p'])).length, MAX_TESTS_PER_NAMESPACE);
  assert.deepEqual(step(seen('web', ['b1'], MIN_WAIT_MS)), ['b1']);
  world.nowMs += 1_000;
  const tested = step(waitingIn(large));
  assert.deepEqual([tested.length, tested.includes('b1'), tested.includes('p0')], [MAX_TESTS, true, false]);
});

test('a stranger takes no pod out where all pods accept their clients, but refuse tests', () => {
  const { second, fail, avoided } = host({ web: ['a1', 'b1', 'c1'] });
  fail('a1', 'b1', 'c1');
  assert.deepEqual(second(['b1'], ['c1']), ['b1', 'c1']);
  for (let seconds = 0; seconds < 10; seconds++) {
    assert.deepEqual(avoided(), []);
    assert.ok(second([], ['c1']).length <= 2);
  }
  assert.deepEqual(second([], ['c1']), []);
});
