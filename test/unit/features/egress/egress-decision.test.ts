import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlannedVip } from '../../../../src/daemon/plan/vip-plan.ts';
import { PORT_BLOCKS } from '../../../../src/election/ownership/port-blocks.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import { type ConnectivityState, pathKey } from '../../../../src/features/common/connectivity-test-owners.ts';
import {
  decideEgress,
  detoursOf,
  type EgressInputs,
  MAX_AVOIDED_BLOCKS,
  mayKeepSourceIp,
  ownersToTest,
  pathStateOf,
  portBlockInputs,
  snatPodsOf,
} from '../../../../src/features/egress/egress-decision.ts';
import type { EgressNeighbour, EgressPath } from '../../../../src/features/egress/egress-plan.ts';
import type { EgressPods } from '../../../../src/features/egress/egress-pods.ts';
import { portUsageOf } from '../../../../src/features/egress/io/egress-conntrack.ts';
import type { HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { type Ip, type Prefix, parsePrefix } from '../../../../src/lib/ip.ts';

const [NIC, OTHER_NIC] = [2 as IfIndex, 3 as IfIndex];
const ADDRESS = '10.0.0.200' as Ip;
const POD = '10.244.1.2' as Ip;
const WEB = 'default/web' as ServiceKey;
const BLOCK = 40_960;
const PLACE: EgressPath = { replyNics: [NIC], exitNics: [NIC], refusal: undefined, limitation: undefined };
const PLACES = new Map([[ADDRESS, PLACE]]);

function prefix(text: string): Prefix {
  const parsed = parsePrefix(text);
  return parsed.ok ? parsed.value : assert.fail(parsed.error);
}

const HOST = {
  nics: [
    { ifIndex: NIC, name: 'eth0', up: true, subnets: [prefix('10.0.0.0/24')] },
    { ifIndex: OTHER_NIC, name: 'eth1', up: true, subnets: [prefix('10.1.0.0/24')] },
  ],
  selected: { v4: new Set([NIC, OTHER_NIC]), v6: new Set() },
  ownAddresses: new Map([
    ['10.0.0.1', 'eth0'],
    ['10.1.0.1', 'eth1'],
  ]),
  gateways: new Set(['10.0.0.254', '10.1.0.254']),
} as unknown as HostView;

function found(ip = ADDRESS, kind = 'local', pod = POD, service: string = WEB): EgressPods {
  const address = { ip, kind, services: [service] } as unknown as PlannedVip;
  return { pods: new Map([[pod, { service: service as ServiceKey, address }]]), refused: new Map() };
}

function neighbour(name: string, ip: string, isRunning = true): EgressNeighbour {
  const nextHops = [{ ifIndex: NIC, ip: ip as Ip }];
  return { name: name as MemberName, isRunning, egressState: undefined, port: 7_946, nextHops };
}

const BLOCKS = { openBlocks: [BLOCK], isAcked: () => true, unackedBy: () => [] };
const FACTS: EgressInputs = {
  paths: PLACES,
  proxy: undefined,
  blocks: BLOCKS,
  wasUsedBeforeRestart: () => false,
  excludedBlocks: [],
  pathRefusal: () => undefined,
};

test('pods use the egress IP unless something prevents it, and their Service reports the reason', () => {
  const decide = (facts: Partial<EgressInputs>) => {
    const { pods, refused } = decideEgress(found(), { ...FACTS, ...facts });
    return [pods.get(POD), refused.get(WEB)?.why];
  };
  const notAgreed = { ...BLOCKS, isAcked: () => false };
  const cases: readonly (readonly [Partial<EgressInputs>, string | undefined])[] = [
    [{}, undefined],
    [{ paths: new Map([[ADDRESS, { ...PLACE, refusal: { why: 'other-subnet' } }]]) }, 'other-subnet'],
    [{ proxy: 'cilium' }, 'cilium'],
    // The other 60 hosts have the blocks.
    [{ blocks: { ...BLOCKS, openBlocks: [] } }, 'no-block'],
    [{ blocks: notAgreed }, 'not-agreed'],
    [{ blocks: notAgreed, wasUsedBeforeRestart: () => true }, undefined],
    [{ excludedBlocks: [{ ip: ADDRESS, block: BLOCK }] }, 'service-port'],
    [{ excludedBlocks: [{ ip: '10.0.0.201' as Ip, block: BLOCK }] }, undefined],
    [{ excludedBlocks: [{ ip: ADDRESS, block: 1_024 }] }, undefined],
    [{ pathRefusal: () => ({ why: 'untried' }) }, 'untried'],
  ];
  for (const [facts, why] of cases)
    assert.deepEqual(decide(facts), why === undefined ? [ADDRESS, undefined] : [undefined, why]);
  const limited = new Map([[ADDRESS, { ...PLACE, limitation: { why: 'other-nic' } as const }]]);
  assert.deepEqual(decide({ paths: limited }), [ADDRESS, 'other-nic'], 'only some connections have it');
});

const [SECOND, OTHER_POD] = ['10.0.0.201' as Ip, '10.244.1.3' as Ip];
const THREE = [BLOCK, BLOCK + 1_024, BLOCK + 2_048] as const;
const BOTH = {
  pods: new Map([...found().pods, ...found(SECOND, 'local', OTHER_POD, 'tenant/x').pods]),
  refused: new Map(),
};

function decideBoth(facts: Partial<EgressInputs>, isAcked = (_ip: Ip, _block: number) => true) {
  return decideEgress(BOTH, { ...FACTS, ...facts, blocks: { ...BLOCKS, openBlocks: THREE, isAcked } });
}

test('pods use all port blocks of their host that are usable with their egress IP', () => {
  const decide = (...parameters: Parameters<typeof decideBoth>) => {
    const decision = decideBoth(...parameters);
    return [decision.activeBlocks, [...decision.pods.values()].sort(), detoursOf(decision, new Map())];
  };
  assert.deepEqual(decide({}), [THREE, [ADDRESS, SECOND], []]);
  const detour = { pod: OTHER_POD, block: BLOCK, toBlock: THREE[1] };
  assert.deepEqual(decide({ excludedBlocks: [{ ip: SECOND, block: BLOCK }] }), [
    THREE,
    [ADDRESS, SECOND],
    [detour],
  ]);
  // Other hosts do not know the last block yet.
  const isKnown = (_ip: Ip, block: number) => block < BLOCK + 2_048;
  assert.deepEqual(decide({}, isKnown), [THREE.slice(0, 2), [ADDRESS, SECOND], []]);
  // A host does not know the second address.
  assert.deepEqual(
    decide({}, (ip) => ip === ADDRESS),
    [THREE, [ADDRESS], []],
  );
});

test('a block that is nearly full for one server gets no more connections from that VIP while another block has room', () => {
  const detours = (...most: readonly number[]) => {
    const counts = new Map(THREE.map((block, index) => [block, most[index] ?? 0]));
    return detoursOf(
      decideBoth({}),
      portUsageOf(new Map([[SECOND, new Map([['198.51.100.1 80 6', counts]])]])).addresses,
    );
  };
  assert.deepEqual(detours(960, 959), [{ pod: OTHER_POD, block: BLOCK, toBlock: THREE[1] }]);
  assert.deepEqual(detours(1_000, 960, 960), []);
});

test('a namespace with ports in very many blocks does not influence which blocks the host claims', () => {
  const avoided = (count: number) => {
    const excludedBlocks = [
      { ip: ADDRESS, block: BLOCK },
      ...PORT_BLOCKS.slice(0, count).map((block) => ({ ip: SECOND, block })),
    ];
    return portBlockInputs('h1' as MemberName, [], () => true, BOTH, { ...FACTS, excludedBlocks }).excluded
      .size;
  };
  assert.deepEqual(
    [avoided(MAX_AVOIDED_BLOCKS), avoided(MAX_AVOIDED_BLOCKS + 1)],
    [MAX_AVOIDED_BLOCKS + 1, 1],
  );
});

test('a failed connectivity test counts only for its namespace, and a passed one for all', () => {
  const hosts = [neighbour('h2', '10.0.0.2'), neighbour('h3', '10.0.0.3')];
  const keys = [...ownersToTest(BOTH, FACTS, () => 'h2' as MemberName, hosts, HOST, []).keys()];
  const way = pathKey(prefix('10.0.0.0/24'), 'h2' as MemberName);
  const states = (...tried: readonly ConnectivityState[]) =>
    [...BOTH.pods.values()].map(({ address }) =>
      pathStateOf(way, address, keys, (key) => tried[keys.indexOf(key)] ?? assert.fail(key)),
    );
  assert.deepEqual(states('untried', 'blocked'), ['untried', 'blocked']);
  assert.deepEqual(states('works', 'untried'), ['works', 'works']);
});

test('pods use the egress IP only on NICs that have a return path', () => {
  const pods = new Map([[POD, ADDRESS]]);
  assert.deepEqual(snatPodsOf(pods, PLACES), [{ pod: POD, address: ADDRESS, ifIndex: NIC }]);
  const isRight = (address: string, server = '198.51.100.1') =>
    mayKeepSourceIp(
      { pod: POD, address: address as Ip, server: server as Ip },
      pods,
      PLACES,
      new Set(['10.0.0.202' as Ip]),
      [prefix('10.244.0.0/16')],
      HOST,
    );
  assert.equal(isRight('10.0.0.1'), false, 'it left by that NIC before lbd knew the pod');
  assert.equal(isRight('10.0.0.201'), false, 'no Service has it any more');
  assert.equal(isRight('10.0.0.202'), true, 'it is an earlier first address of a Service');
  assert.equal(isRight('10.1.0.1'), true, 'it leaves by the other NIC');
  assert.equal(isRight(POD, '10.244.2.2'), true, 'it stays in the cluster');
});

test('a host tests the paths through other owners from the last ports of its block, against another host or the gateway', () => {
  const [owner, third] = [neighbour('h2', '10.0.0.2'), neighbour('h3', '10.0.0.3')];
  const tried = (neighbours: readonly EgressNeighbour[], pods = found(), references: readonly Ip[] = []) =>
    [...ownersToTest(pods, FACTS, () => 'h2' as MemberName, neighbours, HOST, references).values()].map(
      ({ name, localIp, ports, targets }) => [
        name,
        localIp,
        ports[0],
        ports.length,
        targets.map(({ ip }) => ip).join(),
      ],
    );
  const expected = ['h2', '10.0.0.1', BLOCK + 1_023, 8];
  assert.deepEqual(tried([owner, third]), [[...expected, '10.0.0.3']]);
  assert.deepEqual(tried([owner, neighbour('h3', '10.0.0.3', false)]), [[...expected, '10.0.0.254']]);
  assert.deepEqual(tried([owner], found(), ['10.0.0.9' as Ip]), [[...expected, '10.0.0.254,10.0.0.9']]);
  assert.deepEqual(tried([owner], found('203.0.113.9' as Ip, 'virtual')), []);
  assert.deepEqual(
    [...ownersToTest(found(), FACTS, () => undefined, [owner], HOST, [])],
    [],
    'this host has it',
  );
});

test('a host needs a block for pods that could use an egress IP, and another host keeps its block while it is reachable', () => {
  const view = (facts: Partial<EgressInputs> = {}, pods = found()) => {
    const [running, ended] = [neighbour('h2', '10.0.0.2'), neighbour('h3', '10.0.0.3', false)];
    const off = neighbour('h4', '10.0.0.4', false);
    const answers = (ip: Ip) => ip === '10.0.0.3';
    return portBlockInputs('h1' as MemberName, [running, ended, off], answers, pods, { ...FACTS, ...facts });
  };
  const gone = ['h1', 'h2', 'h3', 'h4', 'h5'].filter((name) => view().isOwnerDown(name as MemberName));
  assert.deepEqual(gone, ['h4', 'h5']);
  assert.equal(view().hasEgressPods, true);
  const excludedBlocks = [
    { ip: ADDRESS, block: BLOCK },
    { ip: '10.0.0.201' as Ip, block: 1_024 },
  ];
  assert.deepEqual(
    view({ excludedBlocks }).excluded,
    new Set([BLOCK]),
    'only for the addresses of pods here',
  );
  assert.equal(view({}, { pods: new Map(), refused: new Map() }).hasEgressPods, false);
  assert.equal(view({ proxy: 'calico' }).hasEgressPods, false);
  const elsewhere = new Map([[ADDRESS, { ...PLACE, refusal: { why: 'other-subnet' } as const }]]);
  assert.equal(view({ paths: elsewhere }).hasEgressPods, false);
});
