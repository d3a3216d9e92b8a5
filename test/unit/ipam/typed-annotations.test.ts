/** Annotations as people type them. Each Service goes through the parser of API objects, which drops what lbd does not need. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeChoice } from '../../../src/daemon/plan/node-choices.ts';
import { serviceItem } from '../../../src/kube/objects.ts';
import type { Service } from '../../../src/kube/types.ts';
import { cacheText, parseCache } from '../../../src/kube/watch/service-cache.ts';
import { ANNOTATION_NAMES } from '../../../src/lib/annotations.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { allocationOf, brief, pool, run } from './fixtures.ts';

type Texts = Readonly<Record<string, string>>;
type Metadata = { readonly annotations?: Texts; readonly labels?: Texts };

const VIP = '10.0.0.210';
const POOLS = [pool('default', ['10.0.0.200-10.0.0.220']), pool('manual', ['10.0.0.48/28'], false)];

function typed(metadata: Metadata, vip?: string): Service {
  const item = serviceItem({
    metadata: { namespace: 'default', name: 'web', uid: 'web', resourceVersion: '1', ...metadata },
    spec: { type: 'LoadBalancer', ipFamilies: ['IPv4'], ports: [{ port: 80 }] },
    status: { loadBalancer: { ingress: vip === undefined ? [] : [{ ip: vip, ipMode: 'VIP' }] } },
  });
  return item?.value ?? assert.fail();
}

/** The allocation in one line, and its message. */
function outcome(service: Service, pools = POOLS): readonly [string, string] {
  const allocation = allocationOf(run(pools, [service]), 'web');
  const refusal = allocation.kind === 'refused' ? allocation : 'unmet' in allocation && allocation.unmet;
  return [brief(allocation), refusal ? refusal.reason : ''];
}

const annotated = (name: string, value: string, vip?: string) =>
  typed({ annotations: { [name]: value } }, vip);

test('a wrong prefix, or a label that would choose the VIP, blocks the first allocation, and only warns a Service that has a VIP', () => {
  const prefixes = [
    'lbd/',
    'lbd.io.',
    'lbd.io-',
    'lbd.',
    'lbd-io/',
    'lbd.com/',
    'ldb.io/',
    'io.lbd.',
    'LBD/',
  ];
  for (const meant of ANNOTATION_NAMES) {
    const misspelt = prefixes.map((prefix) => meant.replace('lbd.io/', prefix));
    const cases = [
      ...[...misspelt, `${misspelt[0]}x`].map((name) => ({
        metadata: { annotations: { [name]: 'manual' } },
        message: `unknown annotation "${name}": did you mean ${meant}?`,
        blocks: true,
      })),
      ...[meant, `${meant}x`, ...misspelt].map((name) => ({
        metadata: { labels: { [name]: 'manual' } },
        message: `"${name}" is a label: did you mean the annotation ${meant}?`,
        blocks: ['lbd.io/pool', 'lbd.io/addresses', 'lbd.io/sharing-key', 'lbd.io/multi'].includes(meant),
      })),
    ];
    for (const { metadata, message, blocks } of cases) {
      const first = blocks ? 'refused annotation-misspelt' : 'assign 10.0.0.200 !annotation-ignored';
      assert.deepEqual(outcome(typed(metadata)), [first, message]);
      assert.deepEqual(outcome(typed(metadata, VIP)), [`settled ${VIP} !annotation-ignored`, message]);
    }
  }
});

test('a Service with a VIP and a misplaced annotation can still request another VIP', () => {
  const metadata = { annotations: { 'lbd.io/addresses': '10.0.0.205' }, labels: { 'lbd.io/pool': 'manual' } };
  assert.equal(outcome(typed(metadata, VIP))[0], 'assign 10.0.0.205 !annotation-ignored');
});

test('the keys of other tools and of users are neither stored as annotations nor reported', () => {
  const names = [
    ...[
      'pool',
      'addresses',
      'example.com/pool',
      'lbd.example.com/pool',
      'lxd.io/pool',
      'rbd/pool',
      'lb.io/pool',
    ],
    ...['linkerd.io/egress', 'cloud.google.com/gke-nodepool', 'lbdx/pool', 'lbd', 'lbd-ingress', 'lbd/team'],
  ];
  const keys = Object.fromEntries(names.map((name) => [name, 'x']));
  const service = typed({
    annotations: keys,
    labels: { ...keys, 'lbd.io/advertise': 'x', 'lbd.io/ingress': 'x', 'lbd-pool': 'x', lbd_spread: 'x' },
  });
  assert.deepEqual(service.annotations, {});
  assert.deepEqual(outcome(service), ['assign 10.0.0.200', '']);
});

test('a label is deliberate if the Service also has the annotation, or if a pool selects by it', () => {
  const labels = { 'lbd.io/pool': 'manual' };
  const both = typed({ labels, annotations: { ...labels, 'lbd/pool': 'manual' } });
  assert.deepEqual(outcome(both), ['assign 10.0.0.48', '']);
  const selecting = pool('manual', ['10.0.0.48/28'], true, { serviceSelector: ['lbd.io/pool=manual'] });
  assert.deepEqual(outcome(typed({ labels }), [selecting]), ['assign 10.0.0.48', '']);
});

test('a label is deliberate if the Service has the same annotation of another load balancer, with compat', () => {
  const web = typed({ labels: { 'lbd.io/pool': 'x' }, annotations: { 'metallb.io/address-pool': 'manual' } });
  assert.equal(brief(allocationOf(run(POOLS, [web], { compat: ['metallb'] }), 'web')), 'assign 10.0.0.48');
  assert.equal(outcome(web)[0], 'refused annotation-misspelt');
});

test('lbd stores only the name of an unknown annotation', () => {
  assert.deepEqual(annotated('lbd/pool', 'x'.repeat(5_000)), annotated('lbd/pool', ''));
});

test('every list accepts a trailing comma', () => {
  assert.deepEqual(outcome(annotated('lbd.io/pool', 'manual,')), ['assign 10.0.0.48', '']);
  assert.deepEqual(outcome(annotated('lbd.io/addresses', '10.0.0.205, ')), ['assign 10.0.0.205', '']);
  for (const [name, text, clean] of [
    ['lbd.io/node-selector', 'edge=yes,', 'edge=yes'],
    ['lbd.io/node-selector', 'edge=yes;', 'edge=yes'],
    ['lbd.io/node-selector', ',edge=yes,,rack in (1,2) , \n', 'edge=yes,rack in (1,2)'],
    ['lbd.io/prefer-nodes', 'edge=yes,', 'edge=yes'],
    ['lbd.io/prefer-nodes', 'zone=a,; zone=b,;', 'zone=a;zone=b'],
  ] as const) {
    const service = annotated(name, text, VIP);
    assert.deepEqual(outcome(service), [`settled ${VIP}`, '']);
    assert.deepEqual(
      nodeChoice(undefined, [service]),
      nodeChoice(undefined, [annotated(name, clean)]) ?? 'none',
    );
  }
});

test('a comma alone is not a selector, and a valid selector keeps the text by which hosts compare it', () => {
  assert.match(outcome(annotated('lbd.io/node-selector', ','))[1], /expected labels as for/);
  const text = 'edge = yes , rack in (1, 2,)';
  assert.ok(nodeChoice(undefined, [annotated('lbd.io/node-selector', text)])?.key.includes(`"${text}"`));
});

test('addresses in another form get a message with the cause, and never move a VIP', () => {
  const commas = 'expected IP addresses separated by commas';
  const noLength = 'expected IP addresses without a prefix length';
  const noRange = 'expected single IP addresses, got the range';
  const usePool = 'to get any address of a pool, use lbd.io/pool';
  const both = 'did you mean 10.0.0.205,2001:db8::1?';
  for (const [text, message] of [
    ['10.0.0.205/32', `${noLength}, got "10.0.0.205/32"; did you mean 10.0.0.205?`],
    ['10.0.0.205/24', `${noLength}, got "10.0.0.205/24"; did you mean 10.0.0.205?`],
    ['10.0.0.205,2001:db8::1/128', `${noLength}, got "2001:db8::1/128"; ${both}`],
    ['["10.0.0.205"]', `${commas}, not a JSON list, got "[\\"10.0.0.205\\"]"; did you mean 10.0.0.205?`],
    ['[10.0.0.205, 2001:db8::1]', `${commas}, not a JSON list, got "[10.0.0.205, 2001:db8::1]"; ${both}`],
    [
      '["10.0.0.205", "2001:db8::1"]',
      `${commas}, not a JSON list, got "[\\"10.0.0.205\\", \\"2001:db8::1\\"]"; ${both}`,
    ],
    ['10.0.0.205 2001:db8::1', `${commas}, not by spaces, got "10.0.0.205 2001:db8::1"; ${both}`],
    ['10.0.0.205;2001:db8::1', `${commas}, not by semicolons, got "10.0.0.205;2001:db8::1"; ${both}`],
    ['10.0.0.205\n2001:db8::1\n', `${commas}, not by line breaks, got "10.0.0.205\\n2001:db8::1"; ${both}`],
    [
      '- 10.0.0.205\n- 2001:db8::1',
      `${commas}, not a YAML list, got "- 10.0.0.205\\n- 2001:db8::1"; ${both}`,
    ],
    ['10.0.0.48/28', `${noRange} "10.0.0.48/28"; ${usePool}`],
    ['10.0.0.205 - 10.0.0.207', `${noRange} "10.0.0.205 - 10.0.0.207"; ${usePool}`],
    ['my address', `${commas}, got "my address"`],
  ] as const) {
    const reason = `lbd.io/addresses: ${message}`;
    assert.deepEqual(outcome(annotated('lbd.io/addresses', text)), ['refused address-invalid', reason]);
    assert.deepEqual(outcome(annotated('lbd.io/addresses', text, VIP)), [
      `settled ${VIP} !address-invalid`,
      reason,
    ]);
  }
});

test('pools in another form get a message with the cause', () => {
  for (const [text, cause] of [
    ['manual default', 'not by spaces'],
    ['manual;default', 'not by semicolons'],
    ['["manual", "default"]', 'not a JSON list'],
  ] as const) {
    const [, reason] = outcome(annotated('lbd.io/pool', text));
    assert.ok(reason.includes(`; expected names separated by commas, ${cause};`), reason);
  }
});

test('an annotation that is too long gets a message with its length and the limit', () => {
  for (const name of ANNOTATION_NAMES) {
    const limit = /node/.test(name) ? 1_000 : 1_024;
    for (const length of [limit + 1, 200_000]) {
      const [, reason] = outcome(annotated(name, 'x'.repeat(length)));
      assert.equal(reason.split(';')[0], `${name}: expected at most ${limit} characters, got ${length}`);
    }
    assert.doesNotMatch(outcome(annotated(name, 'x'.repeat(limit)))[1], /characters/);
  }
});

test('the beginning of a long list of pools still applies', () => {
  assert.deepEqual(outcome(annotated('lbd.io/pool', 'manual,'.repeat(200))), [
    'assign 10.0.0.48 !annotation-ignored',
    'lbd.io/pool: expected at most 1024 characters, got 1400; lbd ignores the rest',
  ]);
});

test('the messages are the same after a restart from the Service cache', () => {
  const cluster = { server: 'https://api', authorities: [], uid: undefined };
  const service = typed(
    { annotations: { 'lbd.io/sharing-key': 'x'.repeat(2_000), 'lbd/pool': 'manual' } },
    VIP,
  );
  const cached = parseCache(runAllSteps(cacheText([service], cluster)).text, cluster);
  assert.ok(cached.ok);
  assert.deepEqual(cached.value.services[0]?.value, service);
});

test("lbd's prefix with another project's word blocks the first allocation", () => {
  for (const [name, meant] of [
    ['lbd.io/loadBalancerIPs', 'lbd.io/addresses'],
    ['lbd.io/allow-shared-ip', 'lbd.io/sharing-key'],
    ['lbd.io/address-pool', 'lbd.io/pool'],
  ] as const) {
    const metadata = { annotations: { [name]: 'x' } };
    assert.deepEqual(outcome(typed(metadata)), [
      'refused annotation-misspelt',
      `unknown annotation "${name}": did you mean ${meant}?`,
    ]);
    assert.equal(outcome(typed(metadata, VIP))[0], `settled ${VIP} !annotation-ignored`);
  }
});

test("another project's prefix with the wrong word is a warning, and that project's own records are not", () => {
  for (const [name, meant] of [
    ['metallb.io/sharing-key', 'metallb.io/allow-shared-ip'],
    ['metallb.universe.tf/loadbalancerIPs', 'metallb.universe.tf/loadBalancerIPs'],
    ['kube-vip.io/allow-shared-ip', 'lbd.io/sharing-key'],
  ] as const)
    assert.deepEqual(outcome(annotated(name, 'x')), [
      'assign 10.0.0.200 !annotation-ignored',
      `lbd ignores the unknown annotation "${name}": did you mean ${meant}?`,
    ]);
  assert.deepEqual(outcome(annotated('metallb.io/ip-allocated-from-pool', 'x')), ['assign 10.0.0.200', '']);
});

test('a misspelt pool in a list keeps a Service from getting a VIP of the next pool', () => {
  const listing = (first: string, vip?: string) =>
    outcome(typed({ annotations: { 'lbd.io/pool': `${first},default` } }, vip))[0];
  assert.equal(listing('manul'), 'refused unknown-pool');
  assert.equal(listing('manul', '10.0.0.49'), 'settled 10.0.0.49 !unknown-pool');
  assert.equal(listing('manul', '10.0.0.201'), 'settled 10.0.0.201 !annotation-ignored');
  assert.equal(listing('elsewhere'), 'assign 10.0.0.200 !annotation-ignored');
});
