import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Ip } from '../../../src/lib/ip.ts';
import { judgeAllocation } from '../../chaos/oracle/allocation.ts';
import { Continuity } from '../../chaos/oracle/continuity.ts';
import { judgeCrashes } from '../../chaos/oracle/crashes.ts';
import { judgeProbeWarning } from '../../chaos/oracle/false-alarms.ts';
import { judge } from '../../chaos/oracle/judge.ts';
import { judgeProblems } from '../../chaos/oracle/problems.ts';
import { settle } from '../../chaos/oracle/settle.ts';
import { differences, kernelLines } from '../../chaos/oracle/snapshot.ts';
import type { Complaint, Observation, Probes, Status, Vip } from '../../chaos/oracle/types.ts';
import { viewOf } from '../../chaos/oracle/view.ts';
import { DISRUPTIONS, Model } from '../../chaos/plan/model.ts';
import type { ServiceObject } from '../../support/lab/lab-api.ts';
import { modelAfter, planOf } from './plans.ts';

/** In all cases, h1 serves the only Service correctly, unless the case changes the plan or what is seen. */

const ip = '10.77.0.200' as Ip;
const SERVICE: ServiceObject = {
  metadata: { name: 's1', namespace: 'default' },
  spec: {},
  status: {
    loadBalancer: { ingress: [{ ip }] },
    conditions: ['Allocated', 'Announced'].map((reason) => ({
      type: `lbd.io/${reason}`,
      status: 'True',
      reason,
      message: 'h1',
    })),
  },
};
const STATUS: Status = {
  host: { name: 'h1', uptimeMs: 0 },
  kubernetes: { allocator: { self: true } },
  services: [{ name: 'default/s1', addresses: [ip], state: 'announced', reason: undefined }],
  pools: [{ blocked: [] }],
  problems: [],
};
const SEEN: Observation & Probes = {
  nowMs: 0,
  services: [SERVICE],
  statuses: [STATUS],
  failbacks: [],
  addresses: [{ ip, host: 'h1' }],
  routes: [],
  published: [{ ip, services: [], mode: 'layer2', state: 'announced', owner: 'h1' }],
  client: async () => ({ server: '10.244.2.11', peer: '10.77.0.11' }),
  answering: async () => ['h1'],
  sourceOfPod: async () => undefined,
  sourceOfHost: async () => ip,
};
const routedIp = '192.0.2.128' as Ip;
const ROUTED_ON_H1: Observation = {
  ...SEEN,
  services: [{ ...SERVICE, status: { loadBalancer: { ingress: [{ ip: routedIp }] } } }],
  addresses: [{ ip: routedIp, host: 'h1' }],
};
const TIMES_OUT = { client: async () => ({ error: 'timeout' }) };
const ADVERTISED = { routes: [{ prefix: `${ip}/32`, host: 'h1', communities: [] }] };
const DRAIN_REPORTED = {
  statuses: [{ ...STATUS, problems: [{ severity: 'warning', code: 'drained', text: '' }] }],
} as const;
const GATEWAY_BLOCKED = {
  statuses: [{ ...STATUS, pools: [{ blocked: [{ ip: '10.77.0.219' as Ip, reason: '' }] }] }],
};
const h2Damped = (nowMs: number, uptimeMs = 3_600_000): Partial<Observation> => ({
  nowMs,
  statuses: [
    {
      ...STATUS,
      host: { name: 'h2', uptimeMs },
      election: {
        owners: [{ ip, state: 'theirs', owner: 'h1' }],
        members: [
          { name: 'h1', state: 'alive', drained: false },
          { name: 'h2', state: 'alive', drained: false, facts: { forwardingV4: 'had-no-pods' } },
        ],
      },
    },
  ],
});
const h2Booting = (nowMs: number) => ({
  nowMs,
  statuses: [{ ...STATUS, host: { name: 'h2', uptimeMs: 0, waitsFor: 'its Node to become ready' } }],
});
const h1Waits = (flaps: number, remainingMs: number) => ({
  failbacks: [{ ip, host: 'h1', flaps, remainingMs }],
});
const PREFER = 'config prefer=lan;node h2 fast=true;';
const KILLS = 'kill h2;kill h2;kill h2';
const REBOOT = 'drain h1;power-off h2;heal;';
const FLAP = 'no-forward h2 routes;heal;';

const modelOf = (steps: string) => modelAfter(planOf(`hosts 2;service s1 pods=h2;check;${steps}`));
const kindsOf = (complaints: readonly Complaint[]) => [...new Set(complaints.map(({ kind }) => kind))].join();

const CASES: readonly (readonly [
  title: string,
  kinds: string,
  steps: string,
  seen?: Partial<typeof SEEN>,
])[] = [
  ['a healthy cluster', '', ''],
  ['a drained owner', 'placement', 'drain h1'],
  ['a drained last resort', '', 'drain h1;stop h2', DRAIN_REPORTED],
  ['an owner without a local pod', 'placement', 'service s1 policy=Local'],
  ['an owner that is not selected', 'placement', 'config select=lan;node h1 edge='],
  ['a missing failback', 'placement', 'config prefer=lan;node h2 fast=true'],
  ['a missing failback after failures', 'placement', PREFER + KILLS],
  ['a failback that waits 90 s after three failures', '', PREFER + KILLS, h1Waits(3, 90_000)],
  ['a failback at the end of such a delay', '', PREFER + KILLS, h1Waits(3, 1_000)],
  ['a failback that waits longer', 'placement', PREFER + KILLS, h1Waits(3, 91_000)],
  ['a failback whose delay a check can wait for', 'placement', PREFER + KILLS, h1Waits(2, 30_000)],
  [
    "a failback that waits for another host's failures",
    'placement',
    PREFER + KILLS.replaceAll('h2', 'h1'),
    h1Waits(3, 90_000),
  ],
  [
    'a failback that waits an hour after a silence',
    '',
    `${PREFER}silence h2 eth0;heal`,
    h1Waits(1, 3_600_000),
  ],
  ['a cordoned owner after failures', 'placement', `node h1 cordoned=true;${KILLS}`],
  ['a cordoned owner that waits for its delay', '', `node h1 cordoned=true;${KILLS}`, h1Waits(3, 90_000)],
  ['a cordoned owner beside a NotReady node', '', 'node h1 cordoned=true;node h2 notReady=true'],
  ['a labelled owner beside a NotReady node', '', 'node h1 excluded=true;node h2 notReady=true'],
  ['no failback to a NotReady node', '', 'service s1 prefer=fast;node h2 fast=true notReady=true'],
  [
    'no failback between two NotReady nodes',
    'placement',
    'service s1 prefer=fast;node h1 notReady=true;node h2 fast=true notReady=true',
  ],
  ['a NotReady owner', '', 'node h1 notReady=true'],
  ['a NotReady Node that has recovered', '', 'break h1 not-ready;heal;config excludeNotReady=true'],
  ['an excluded NotReady owner', 'placement', 'node h1 notReady=true;config excludeNotReady=true'],
  ['damping after one failure', 'placement', `node h1 excluded=true;${FLAP}`, h2Damped(0)],
  ['damping after two failures', '', `node h1 excluded=true;${FLAP.repeat(2)}`, h2Damped(59_000)],
  ['damping beyond its delay', 'placement', `node h1 excluded=true;${FLAP.repeat(2)}`, h2Damped(61_000)],
  ['longer damping after three failures', '', `node h1 excluded=true;${FLAP.repeat(3)}`, h2Damped(119_000)],
  [
    'damping that a restart has renewed',
    '',
    `node h1 excluded=true;${FLAP.repeat(2)}`,
    h2Damped(100_000, 50_000),
  ],
  ['a boot that waits for a NotReady Node', '', `node h2 notReady=true;${REBOOT}`, h2Booting(60_000)],
  ['a boot that waits for a Ready Node', 'placement', REBOOT, h2Booting(60_000)],
  ['a boot that exceeds its limit', 'placement', `node h2 notReady=true;${REBOOT}`, h2Booting(130_000)],
  ['a missing [[address]]', 'placement,status-map', 'config address=all'],
  ['a VIP of a deleted Service', 'stray-address,status-map', 'delete s1', { services: [] }],
  ['a VIP from the wrong pool', 'allocation', 'service s1 pool=dmz'],
  ['a gateway that a Service could get', 'gateway', 'add-route h2'],
  ['a blocked gateway', '', 'add-route h2', GATEWAY_BLOCKED],
  ['a gateway outside the pool', '', 'add-route h2;config lanRange=low'],
  ['a gateway that stays blocked', 'gateway', 'add-route h2;delete-route h2', GATEWAY_BLOCKED],
  ['a missing route', 'route', 'config advertiseLan=true'],
  ['a needed route', '', 'config advertiseLan=true', ADVERTISED],
  ['a stale route', 'route', '', ADVERTISED],
  ['a missing community', 'route', 'config advertiseLan=true community=100', ADVERTISED],
  ['an orphan that is reported as announced', 'placement,condition,status,status-map', '', { addresses: [] }],
  ['a problem without a cause', 'problem drained', '', DRAIN_REPORTED],
  ['two ARP replies', 'duplicate-owners', '', { answering: async () => ['h1', 'h2'] }],
  ['an outage without the API server', 'traffic', 'api-cut', TIMES_OUT],
  ['an outage on a node that cannot forward', 'traffic', 'no-forward h1 routes', TIMES_OUT],
  ...['sysctl', 'chain', 'bridge', 'refuse'].flatMap((fault): typeof CASES => [
    [
      `an outage beside "${fault}" on one of two nodes with pods`,
      'traffic',
      `service s1 pods=h1,h2;no-forward h2 ${fault}`,
      TIMES_OUT,
    ],
    [`an outage beside "${fault}" on the node with the only pod`, '', `no-forward h2 ${fault}`, TIMES_OUT],
  ]),
  ['an outage on an owner with a blocked forward chain', 'traffic', 'no-forward h1 chain', TIMES_OUT],
  [
    'an outage of a Local Service whose owner has no pod that answers',
    '',
    'service s1 pods=h1,h2 policy=Local;no-forward h1 refuse',
    TIMES_OUT,
  ],
  ['an outage without a live pod', '', 'power-off h2', TIMES_OUT],
  [
    'an ignored source range',
    'source,source-ranges',
    'service s1 ranges=hosts',
    { sourceOfHost: async () => '203.0.113.2' },
  ],
  ['active-active on one of two hosts', 'spread', 'config spread=true'],
  ['active-active UDP on one of two hosts', '', 'service s1 spread=true protocols=UDP'],
  ['a pod without its egress IP', 'egress', 'service s1 egress=true'],
];

for (const [title, kinds, steps, changes] of CASES)
  test(`the oracle ${kinds === '' ? 'accepts' : 'reports'} ${title}`, async () => {
    const seen = { ...SEEN, ...changes };
    assert.equal(kindsOf(await judge(viewOf(modelOf(steps), seen), seen)), kinds);
  });

test('a NotReady host must add a routed VIP only if that has no node preference', () => {
  const required = (steps: string) =>
    viewOf(modelOf(`service s1 pool=routed;node h2 notReady=true;${steps}`), ROUTED_ON_H1).vips[0]?.required;
  assert.deepEqual(required('check'), ['h1', 'h2']);
  assert.deepEqual(required('config prefer=routed'), ['h1']);
});

test('a change of [bgp] counts as a failure of the preferred host of a routed VIP', () => {
  const seen = { ...ROUTED_ON_H1, failbacks: [{ ip: routedIp, host: 'h1', flaps: 3, remainingMs: 90_000 }] };
  const plan = 'service s1 pool=routed prefer=fast;node h2 fast=true;kill h2';
  const delayedBy = (steps: string) => viewOf(modelOf(`${plan};${steps}`), seen).vips[0]?.delayedBy;
  assert.deepEqual(delayedBy('config noBgp=true;config noBgp='), ['h1']);
  assert.deepEqual(delayedBy('config noKeep=true;config noKeep='), []);
});

test('a layer 2 VIP need not fail back to a preferred host that is drained', () => {
  const allowed = (steps: string) =>
    viewOf(modelOf(`service s1 prefer=fast;node h2 fast=true;${steps}`), SEEN).vips[0]?.allowed;
  assert.deepEqual(allowed('check'), ['h2']);
  assert.deepEqual(allowed('drain h1;drain h2'), ['h1', 'h2']);
});

test('while all hosts are drained, active-active traffic stays with the hosts that rank like the owner', () => {
  const required = (steps: string, seen: Observation = SEEN) =>
    viewOf(modelOf(`service s1 prefer=fast spread=true;drain h1;drain h2;${steps}`), seen).vips[0]?.required;
  assert.deepEqual(required('node h2 fast=true'), ['h1']);
  assert.deepEqual(required('node h1 fast=true'), ['h1']);
  assert.deepEqual(required('check'), ['h1', 'h2']);
  assert.deepEqual(required('service s1 pool=routed;node h2 fast=true', ROUTED_ON_H1), ['h2']);
});

const MOVE = 'service s1 pods=h3';

// Before h2 breaks, the VIP is on h1 unless the case says otherwise. Afterwards it is on h2, and dead.
for (const [title, isReported, steps, { hosts = 3, setup = '', was = 'h1' }] of [
  ['after a cordon', true, `not-ready;node h1 cordoned=true;${MOVE}`, {}],
  ['after a drain', true, 'tunnel;drain h1', {}],
  ['after a drain that had no other host', false, 'tunnel;drain h1', { hosts: 2 }],
  ['after a rebalance', true, 'tunnel;rebalance h2', { hosts: 2 }],
  [
    'after a failback',
    true,
    'tunnel;undrain h2',
    { setup: 'service s1 spread=true prefer=fast;node h2 fast=true;drain h2' },
  ],
  [
    'after an undrain that adds an equal host',
    false,
    'tunnel;undrain h2',
    { setup: 'service s1 spread=true;drain h2' },
  ],
  ['after a failover with a witness', true, `tunnel;power-off h1;${MOVE}`, { hosts: 4 }],
  ['after a failover without a witness', false, `tunnel;power-off h1;${MOVE}`, {}],
  ['after a failover to a dead kube-proxy', true, `kube-proxy;power-off h1;${MOVE}`, {}],
  ['after a failover to a NotReady node', false, `not-ready;power-off h1;${MOVE}`, {}],
  ['after a failover to the last host', false, 'kube-proxy;power-off h1;service s1 pods=h2', { hosts: 2 }],
  ['that was there before the tunnel dropped', false, 'tunnel;restart h1', { was: 'h2' }],
  ['that was there before kube-proxy exited', true, `kube-proxy;${MOVE}`, { was: 'h2' }],
  ['whose rules are not stale', true, 'not-ready', { was: 'h2' }],
  ['with a pod at each end of the tunnel', true, 'tunnel', { setup: 'service s1 pods=h1,h2', was: 'h2' }],
  [
    'with only UDP and a pod behind the tunnel',
    false,
    'tunnel',
    { setup: 'service s1 pods=h1,h2 protocols=UDP' },
  ],
  ['whose only pod is behind the tunnel', false, 'tunnel', { setup: 'service s1 pods=h2' }],
  ['that needs no tunnel', true, 'tunnel', { setup: 'service s1 pods=h2 policy=Local', was: 'h2' }],
] satisfies [string, boolean, string, { hosts?: number; setup?: string; was?: string }][])
  test(`beside a silent fault, the oracle ${isReported ? 'reports' : 'accepts'} a dead VIP ${title}`, async () => {
    const viewAfter = (more: string, host: string, before?: readonly Vip[]) => {
      const model = modelAfter(planOf(`hosts ${hosts};service s1 pods=h1;${setup};check;${more}`));
      return viewOf(model, { ...SEEN, addresses: [{ ip, host }] }, before);
    };
    const view = viewAfter(`break h2 ${steps}`, 'h2', viewAfter('', was).vips);
    const complaints = await judge(view, { ...SEEN, ...TIMES_OUT, answering: async () => ['h2'] });
    assert.equal(kindsOf(complaints), isReported ? 'traffic' : '');
  });

const SHARER = 'policy=Local key=a spread=true';
const FORWARDED = { server: '10.244.2.12', peer: '10.77.0.100' };

for (const [title, kinds, { steps = '', reply = FORWARDED, isAnnounced = true }] of [
  ['is served on its own node', '', {}],
  ['gets no traffic', 'traffic', { reply: { error: 'timeout' } }],
  ["loses the client's IP", 'client-ip', { reply: { ...FORWARDED, peer: '10.77.0.12' } }],
  ['is reported as unserved', 'condition,status', { isAnnounced: false }],
  ['has taken the VIP to its node', 'placement', { steps: 'service s1 pods=h2;service s2 pods=h1' }],
  ['is announced on a dead node', 'condition,status', { steps: 'power-off h2' }],
] satisfies [string, string, { steps?: string; reply?: object; isAnnounced?: boolean }][])
  test(`the oracle ${kinds === '' ? 'accepts' : 'reports'} a newer Service on a shared VIP that ${title}`, async () => {
    const model = modelOf(`service s1 pods=h1 ${SHARER};service s2 pods=h2 ${SHARER};${steps}`);
    const conditions = (SERVICE.status?.conditions ?? []).filter(
      ({ reason }) => isAnnounced || reason !== 'Announced',
    );
    const newer = {
      ...SERVICE,
      metadata: { name: 's2', namespace: 'default' },
      status: { ...SERVICE.status, conditions },
    };
    const state = isAnnounced ? 'announced' : 'allocated';
    const seen: typeof SEEN = {
      ...SEEN,
      services: [newer, SERVICE],
      statuses: [
        {
          ...STATUS,
          services: [...STATUS.services, { name: 'default/s2', addresses: [ip], state, reason: undefined }],
        },
      ],
      client: async (call) =>
        call.kind === 'connect' && call.port === 1002 ? reply : { ...FORWARDED, server: '10.244.1.11' },
    };
    assert.equal(kindsOf(await judge(viewOf(model, seen), seen)), kinds);
  });

for (const [code, text, isExcused] of [
  ['address-unowned', '203.0.113.2 has no owner', true],
  ['address-unowned', '203.0.113.20 has no owner', false],
  ['service-unserved', '203.0.113.2 does not serve default/s1', true],
  ['service-unserved', '203.0.113.2 does not serve default/s2', false],
] as const)
  test(`s1 without pods at 203.0.113.2 ${isExcused ? 'excuses' : 'does not excuse'} "${text}"`, () => {
    const view = viewOf(modelOf('service s1 policy=Local pods=;service s2;delete s2'), {
      ...SEEN,
      services: [{ ...SERVICE, status: { loadBalancer: { ingress: [{ ip: '203.0.113.2' }] } } }],
      statuses: [{ ...STATUS, problems: [{ severity: 'warning', code, text }] }],
    });
    assert.equal(kindsOf([...judgeProblems(view)]), isExcused ? '' : `problem ${code}`);
  });

test('a delay counts from the end of a fault', () => {
  const [first = assert.fail(), ...steps] = planOf('hosts 2;power-off h2;wait 1;heal;flush h1 rules');
  const model = new Model(first);
  for (const [index, step] of steps.entries()) model.apply(step, index);
  assert.deepEqual([model.endedAtMs(DISRUPTIONS, 'h2'), model.endedAtMs(DISRUPTIONS, 'h1')], [2, 3]);
});

test('a logged crash is a complaint, even if lbd has started again', () => {
  assert.deepEqual(
    judgeCrashes('h1', [{ event: 'daemon.crashed', error: 'bug' }, { event: 'daemon.ready' }]),
    [{ kind: 'crash', text: 'lbd on h1 crashed: bug' }],
  );
});

test('not even a refused Service may keep the VIP of a removed IP family', () => {
  const status = {
    loadBalancer: { ingress: [{ ip }, { ip: 'fd77::200' }] },
    conditions: [{ type: 'lbd.io/Allocated', status: 'True', reason: 'Refused', message: '' }],
  };
  const viewAfter = (steps: string) =>
    viewOf(modelOf(steps), { ...SEEN, services: [{ ...SERVICE, status }] });
  const refused = viewAfter('config dmzRange=high;service s1 ip=203.0.113.3');
  assert.equal(kindsOf([...judgeAllocation(refused)]), 'allocation');
  assert.equal(kindsOf([...judgeAllocation(viewAfter(''))]), 'allocation');
});

test('a VIP from the wrong pool may change at any time', async () => {
  const versions = [SERVICE];
  const continuity = new Continuity(SEEN.client, () => versions);
  const view = viewOf(modelOf('service s1 pool=dmz'), SEEN);
  await continuity.judge(view);
  versions.push({ ...SERVICE, status: {} });
  assert.deepEqual(await continuity.judge(view), []);
});

for (const [steps, kinds] of Object.entries({
  'restart h1': 'renumbered,connection',
  'power-off h1;heal': 'renumbered',
  'recreate s1': '',
}))
  test(`after "${steps}", a briefly lost VIP and a reset cause the complaints [${kinds}]`, async () => {
    const versions = [SERVICE];
    const continuity = new Continuity(
      async (call) => (call.kind === 'reuse' ? { error: 'ECONNRESET' } : SEEN.client(call)),
      () => versions,
    );
    await continuity.judge(viewOf(modelOf(''), SEEN));
    versions.push({ ...SERVICE, status: {} }, SERVICE);
    assert.equal(kindsOf(await continuity.judge(viewOf(modelOf(steps), SEEN))), kinds);
  });

test('a check waits for a transient complaint, and reports a lasting or flapping one', async () => {
  const settled = async (isWrong: (look: number) => boolean) => {
    let [nowMs, looks] = [0, 0];
    const clock = {
      nowMs: () => nowMs,
      sleep: async (ms: number) => {
        nowMs += ms;
      },
    };
    return kindsOf(
      await settle(async () => (isWrong(looks++) ? [{ kind: 'wrong', text: '' }] : []), 60_000, clock),
    );
  };
  assert.equal(await settled((look) => look < 10), '');
  assert.equal(await settled((look) => look > 0), 'wrong');
  assert.equal(await settled((look) => look % 2 === 0), 'wrong');
});

test('snapshots differ by a lost element, but not by order, lifetimes or interface indexes', () => {
  const snapshot = (ifindex: number, elements: string) => {
    const network = `eth0 inet ${ip}/32\\ valid_lft ${ifindex}sec\ndefault table 100000000${ifindex}`;
    const ruleset = `table inet lbd-filter  { # progname lbd\n\tset ports {\n\t\telements = { ${elements} }\n\t}\n}\n`;
    return new Map([['h1', kernelLines([{ ifindex, ifname: 'eth0' }], network, ruleset)]]);
  };
  assert.deepEqual(
    [...differences('restart', snapshot(2, '53, 80,\n\t\t443'), snapshot(7, '443, 53'))],
    [{ kind: 'restart', text: 'h1 has lost: nft inet lbd-filter set ports has 80' }],
  );
});

test('snapshots of the MTU relay differ by the hosts of a chain, but not by its number', () => {
  const lines = (chain: string, host: string) => {
    const map = `\tmap vips {\n\t\telements = { ${ip} : goto ${chain} }\n\t}\n`;
    const rules = `\tchain ${chain} {\n\t\tcounter dup to ${host} device iif\n\t}\n`;
    return kernelLines([], '', `table ip lbd-mtu {\n${map}${rules}}\n`);
  };
  assert.deepEqual(lines('hosts-3', '10.77.0.11'), lines('hosts-1', '10.77.0.11'));
  assert.notDeepEqual(lines('hosts-1', '10.77.0.11'), lines('hosts-1', '10.77.0.12'));
});

test('a warning of the Service probe needs a fault that keeps the owner from forwarding', () => {
  const line = { service: 'default/s1', ip, member: 'h1' };
  const isFalseAlarm = (steps: string, atMs = 0) =>
    judgeProbeWarning(modelAfter(planOf(`hosts 3; check; ${steps}`)), line, atMs).length > 0;
  for (const steps of ['drain h1', 'cable h1 eth0', 'break h2 kube-proxy'])
    assert.ok(isFalseAlarm(steps), steps);
  for (const steps of ['break h1 not-ready', 'break h2 tunnel', 'break h1 kube-proxy; heal'])
    assert.ok(!isFalseAlarm(steps), steps);
  assert.ok(isFalseAlarm('break h1 kube-proxy; heal', 60_000));
});
