import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AgentSettings } from '../../../../src/features/ebpf/agent-settings.ts';
import { MAX_PORTS } from '../../../../src/features/ebpf/gate-maps.ts';
import { requestSchema } from '../../../../src/features/ebpf/protocol.ts';
import {
  mayRedirectToLocalPods,
  planTracking,
  whyNotRedirected,
} from '../../../../src/features/ebpf/service-rules.ts';
import { serviceItem } from '../../../../src/kube/objects.ts';
import type { Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { DEFAULT_AGENT_SETTINGS } from '../../../support/stand-ins/cilium-agent.ts';

const VIPS = ['192.0.2.1', '2001:db8::1'] as Ip[];
const ANNOTATED = { 'service.cilium.io/forwarding-mode': 'DSR', 'service.cilium.io/lb-algorithm': 'maglev' };
const PER_SERVICE = { allowsModeAnnotation: true, allowsAlgorithmAnnotation: true };
const DSR_MAGLEV = { usesDsr: true, usesMaglev: true };

function web(annotations = {}, spec = {}, namespace = 'shop'): Service {
  const metadata = { namespace, name: 'web', uid: 'u', resourceVersion: '1', annotations };
  const ports = [{ port: 80 }, { port: 53, protocol: 'UDP' }];
  return serviceItem({ metadata, spec: { type: 'LoadBalancer', ports, ...spec } })?.value ?? assert.fail();
}

function track(services: readonly Service[], agent = DEFAULT_AGENT_SETTINGS) {
  return runAllSteps(
    planTracking({
      addresses: VIPS.map((ip) => ({ ip, services: services.map(({ key }) => key) })),
      services: new Map(services.map((service) => [service.key, service])),
      agent,
      placeOf: () => ({ isHeld: false }),
    }),
  );
}

const CASES: readonly (readonly [
  string,
  Service,
  Partial<AgentSettings>,
  isTracked: boolean,
  whyNotRedirected?: RegExp,
])[] = [
  ['the defaults', web({ 'lbipam.cilium.io/ips': '192.0.2.1' }), {}, true],
  ['Maglev alone', web(), { usesMaglev: true }, true],
  ['DSR alone', web(), { usesDsr: true }, true, /DSR/],
  ['DSR and Maglev', web(), DSR_MAGLEV, false, /DSR/],
  ['DSR and Maglev, but policy Local', web({}, { externalTrafficPolicy: 'Local' }), DSR_MAGLEV, true, /DSR/],
  ['DSR and Maglev, but Envoy', web(), { ...DSR_MAGLEV, envoyServices: ['shop/web'] }, true, /DSR/],
  ['DSR and Maglev by annotation', web(ANNOTATED), PER_SERVICE, false, /DSR/],
  ['annotations that the agent ignores', web(ANNOTATED), {}, true],
  [
    'SNAT by annotation',
    web({ 'service.cilium.io/forwarding-mode': 'snat' }),
    { ...DSR_MAGLEV, ...PER_SERVICE },
    true,
  ],
  ['Envoy', web(), { envoyServices: ['shop/web'] }, true, /hands the Service to Envoy/],
  ['Envoy for another Service', web(), { envoyServices: ['other/web'] }, true],
  ['an agent that may use Envoy', web(), { envoyServices: 'unknown' }, true, /does not say/],
  ['no conntrack for pods', web(), { skipsConntrack: true }, true, /NoConntrack/],
  ['a deny list', web({ 'service.cilium.io/src-ranges-policy': 'deny' }), {}, true, /src-ranges-policy$/],
  ['a future annotation', web({ 'service.cilium.io/new': '' }), {}, true, /cilium.io\/new$/],
];

for (const [name, service, settings, isTracked, why] of CASES)
  test(`with ${name}, connections are ${isTracked ? '' : 'not '}tracked and ${why ? 'not ' : ''}redirected`, () => {
    const agent = { ...DEFAULT_AGENT_SETTINGS, ...settings };
    assert.deepEqual(
      track([service], agent).services.flatMap(({ ports }) => ports),
      isTracked ? [80, 80] : [],
    );
    assert.match(whyNotRedirected(service, agent) ?? '', why ?? /^$/);
  });

test('source ranges admit no client of another family, and none at all if they are a deny list or unreadable', () => {
  const counts = (ranges: readonly string[], annotations = {}) =>
    track([web(annotations, { loadBalancerSourceRanges: ranges })]).services.map(
      ({ sources }) => sources?.length,
    );
  assert.deepEqual(counts([]), [undefined, undefined]);
  assert.deepEqual(counts(['10.0.0.0/8']), [1, 0]);
  assert.deepEqual(counts(['10.0.0.0/8', 'x']), [0, 0]);
  assert.deepEqual(counts(['10.0.0.0/8'], { 'service.cilium.io/src-ranges-policy': 'Deny' }), [0, 0]);
});

test("a namespace that would fill the maps takes no other namespace's ports", () => {
  const ports = Array.from({ length: MAX_PORTS / 2 }, (_, at) => ({ port: at + 1 }));
  const greedy = web({}, { ports }, 'greedy');
  const { services, omitted } = track([greedy]);
  assert.equal(omitted.size, 0);
  assert.ok(requestSchema().safeParse({ tracked: { services, isComplete: true } }).success);
  assert.deepEqual([...track([greedy, web()]).omitted], ['greedy/web']);
});

test('local pods are ruled out by BPF host routing and by the host firewall', () => {
  const variants = [{}, { usesBpfHostRouting: true }, { hasHostFirewall: true }];
  assert.deepEqual(
    variants.map((each) => mayRedirectToLocalPods({ ...DEFAULT_AGENT_SETTINGS, ...each })),
    [true, false, false],
  );
});
