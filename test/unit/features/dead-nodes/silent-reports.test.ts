import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  describeSilentPods,
  MAX_NAMED_PODS,
  silentPodMetric,
  silentProblem,
  withNewPods,
} from '../../../../src/features/dead-nodes/silent-reports.ts';
import type { SilentPod } from '../../../../src/features/dead-nodes/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';

const WEB = 'shop/web' as ServiceKey;
const pod = (last: number, node: string, name?: string) =>
  ({ ip: `10.1.0.${last}`, node, silentPort: 8080, ...(name && { name }) }) as SilentPod;

test('the problem names the pods, by IP if they have no name, and their node only if they share one', () => {
  const textOf = (...pods: SilentPod[]) => silentProblem(WEB, pods, 'h1').text;
  assert.match(textOf(pod(1, 'n1', 'web-a'), pod(2, 'n1')), /avoid 10\.1\.0\.2, web-a on n1: .* port 8080$/);
  assert.match(textOf(pod(1, 'n1', 'web-a'), pod(2, 'n2', 'web-b')), /avoid web-a, web-b: /);
});

test('only a further pod is news', () => {
  const avoided = (...pods: SilentPod[]) => new Map([[WEB, pods]]);
  const [first, second] = [pod(1, 'n1'), pod(2, 'n1')];
  assert.deepEqual(withNewPods(avoided(first), avoided(first, second)), [WEB]);
  assert.deepEqual(withNewPods(avoided(first, second), avoided(second)), []);
});

test('explain and the metric list a limited number of pods, and each namespace has its share', () => {
  const many = Array.from({ length: 250 }, (_, last) => pod(last, 'n1'));
  const { count, pods } = describeSilentPods(many);
  assert.deepEqual([count, pods.length], [250, MAX_NAMED_PODS]);
  const { samples } = silentPodMetric(
    new Map([
      ['greedy/all' as ServiceKey, many],
      [WEB, [pod(1, 'n2', 'web-a')]],
    ]),
  );
  assert.equal(samples.length, MAX_NAMED_PODS);
  assert.deepEqual(samples[1], { labels: { name: WEB, backend: 'web-a', backend_node: 'n2' }, value: 1 });
});
