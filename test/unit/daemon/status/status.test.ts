import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nicProblem } from '../../../../src/daemon/messages/nic-problems.ts';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import { planAllocation } from '../../../../src/daemon/plan/allocation-plan.ts';
import { findProblems, type ProblemSources, serviceStatuses } from '../../../../src/daemon/status/status.ts';
import { unservedVips } from '../../../../src/daemon/status/vip-location.ts';
import type { ServiceStatus } from '../../../../src/daemon/types.ts';
import type { AddressStatus, IfIndex } from '../../../../src/iface/types.ts';
import type { Allocation } from '../../../../src/ipam/types.ts';
import type { ReflectorStatus, ServiceKey } from '../../../../src/kube/types.ts';
import type { Family, Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { electionStatus, member, owner } from '../../cli/support/election-status.ts';
import { service } from '../../ipam/fixtures.ts';
import { toldProblems } from '../support/status-problems.ts';

const X = '192.0.2.10' as Ip;
const Y = '2001:db8::10' as Ip;
const KEY = 'default/a' as ServiceKey;
const NOWHERE = {
  host: 'host',
  planned: new Map(),
  addresses: new Map<Ip, AddressStatus>(),
  owners: undefined,
  unserved: [],
};

function address(ip: Ip, state: AddressStatus['state'], reason?: string): AddressStatus {
  return {
    ip,
    services: [KEY],
    state,
    interface: 'eth0',
    prefixLength: 32,
    lifetimeLeftMs: undefined,
    heldSinceMs: undefined,
    kind: 'local',
    announcements: 0,
    unsentFrames: 0,
    repairs: 0,
    reason,
  };
}

const settled = (addresses: readonly Ip[], unmet?: string): Allocation => ({
  kind: 'settled',
  service: KEY,
  addresses,
  foreign: [],
  unmet: unmet === undefined ? undefined : { code: 'unknown-pool', reason: unmet },
  explain: '',
});
const common = { service: KEY, addresses: [X], current: [], pool: 'p', explain: '' };
const assigned: Allocation = { kind: 'assign', unmet: undefined, ...common };
const probed: Allocation = { kind: 'probing', unprobed: [X], ...common };
const refused: Allocation = {
  kind: 'refused',
  service: KEY,
  code: 'pool-exhausted',
  reason: 'no free address',
  stale: [],
};

const STATUSES: readonly (readonly [
  what: string,
  status: readonly string[],
  allocation: Allocation,
  addresses: readonly AddressStatus[],
  expected: readonly [
    state: string,
    addresses: readonly Ip[],
    reason: string | undefined,
    reasons?: Readonly<Record<Ip, string>>,
  ],
])[] = [
  ['with a held address', [X], settled([X]), [address(X, 'held')], ['announced', [X], undefined]],
  [
    'with another address than it requests',
    [X],
    settled([X], 'no pool q'),
    [address(X, 'held')],
    ['announced', [X], 'no pool q'],
  ],
  [
    'with a held address in one family of two',
    [X, Y],
    settled([X, Y]),
    [address(X, 'held'), address(Y, 'no-interface', 'no NIC has it')],
    ['partial', [X, Y], 'no NIC has it', { [Y]: 'no NIC has it' }],
  ],
  [
    'whose address is probed before it is held',
    [X],
    settled([X]),
    [address(X, 'probing')],
    ['allocated', [X], '192.0.2.10 is probing'],
  ],
  [
    'whose address another machine has',
    [X],
    settled([X]),
    [address(X, 'conflict', '02:00:00:00:00:99 answers')],
    ['allocated', [X], '02:00:00:00:00:99 answers'],
  ],
  ['whose status is not written yet', [], assigned, [], ['allocated', [X], 'its status is being written']],
  ['whose status is being written', [], settled([X]), [], ['allocated', [X], 'its status is being written']],
  [
    'whose address is probed before it is assigned',
    [],
    probed,
    [],
    ['probing', [X], 'probing whether the address is in use'],
  ],
  ['that is refused', [], refused, [], ['refused', [], 'no free address']],
  [
    'that is refused, with an address and rubbish in its status',
    [X, 'rubbish'],
    refused,
    [],
    ['refused', [X], 'no free address'],
  ],
];

test('serviceStatuses() remarks that an announced Service has no endpoint, in both families or in one', () => {
  const services = new Map([[KEY, service('a', { status: [X, Y] })]]);
  const addresses = new Map([X, Y].map((ip) => [ip, address(ip, 'held')]));
  const remark = (v4: number, v6: number, unmet?: string) => {
    const endpoints = (_: ServiceKey, family: Family) => ({ here: 0, anywhere: family === 'v4' ? v4 : v6 });
    const [given] = serviceStatuses(services, [settled([X, Y], unmet)], { ...NOWHERE, addresses, endpoints });
    return [given?.state, given?.reason, given?.reasons];
  };
  assert.deepEqual(remark(1, 2), ['announced', undefined, undefined]);
  assert.deepEqual(remark(0, 0), ['announced', 'no endpoint is ready, so connections fail', undefined]);
  const silent = 'no IPv6 endpoint is ready, so connections fail';
  assert.deepEqual(remark(1, 0), ['announced', silent, { [Y]: silent }]);
  assert.deepEqual(remark(1, 0, 'no pool q'), [
    'announced',
    `no pool q; ${silent}`,
    { [X]: 'no pool q', [Y]: silent },
  ]);
});

test('serviceStatuses() says why a status cannot be written', () => {
  const where = {
    ...NOWHERE,
    addresses: new Map(),
    unwritten: new Map([[KEY as string, 'denied by policy']]),
  };
  const [given] = serviceStatuses(new Map([[KEY, service('a', { status: [] })]]), [settled([X])], where);
  assert.equal(given?.reason, 'its status cannot be written: denied by policy');
});

test('serviceStatuses() says what an address waits for before this host has a plan', () => {
  const where = { ...NOWHERE, owners: new Map(), planned: undefined };
  const [given] = serviceStatuses(new Map([[KEY, service('a', { status: [X] })]]), [settled([X])], where);
  assert.match(given?.reason ?? '', /waiting for the API server to list the Services and Nodes/);
});

for (const [what, status, allocation, addresses, expected] of STATUSES) {
  test(`serviceStatuses() gives state and reason of a Service ${what}`, () => {
    const subject = service('a', { status });
    const known = new Map(addresses.map((each) => [each.ip, each]));
    const [given] = serviceStatuses(new Map([[KEY, subject]]), [allocation], {
      ...NOWHERE,
      addresses: known,
    });
    assert.deepEqual(given, {
      name: KEY,
      state: expected[0],
      addresses: expected[1],
      reason: expected[2],
      ...(expected[3] && { reasons: expected[3] }),
    });
  });
}

test('serviceStatuses() leaves out what is released and what is gone, and keeps the order', () => {
  const release: Allocation = { kind: 'release', service: KEY, addresses: [X], explain: '' };
  assert.deepEqual(serviceStatuses(new Map([[KEY, service('a')]]), [release], NOWHERE), []);
  assert.deepEqual(serviceStatuses(new Map(), [settled([X])], NOWHERE), []);
  const services = new Map([service('b'), service('a')].map((each) => [each.key, each]));
  const both = [refused, { ...refused, service: 'default/b' as ServiceKey }];
  assert.deepEqual(
    serviceStatuses(services, both, NOWHERE).map(({ name }) => name),
    ['default/a', 'default/b'],
  );
});

const REFLECTOR: ReflectorStatus = {
  resource: 'services',
  phase: 'watching',
  synced: true,
  objects: 20,
  resourceVersion: '9',
  silentMs: 10,
  relists: 0,
  error: undefined,
  doubt: undefined,
};

const WELL: ProblemSources = {
  kubernetes: {
    server: 'https://api:6443',
    reachable: true,
    fromCache: false,
    error: undefined,
    unwritten: [],
    reflectors: [REFLECTOR],
    allocator: { holder: 'host', self: true, error: undefined },
  },
  unwritten: [],
  overwrittenServices: [],
  pools: [],
  services: [{ name: KEY, addresses: [X], state: 'announced', reason: undefined }],
  unservedVips: [],
  addresses: [address(X, 'held')],
  sysctls: [],
  config: { file: '/etc/lbd.toml', digest: 'd', loadedMsAgo: 0, reloadProblems: [], warnings: [] },
  hostName: 'host',
  election: undefined,
};

/** The problems of addresses by their owners, and by what this host has. */
function silentOf(
  owners: Readonly<Record<string, Parameters<typeof owner>[1]>>,
  here: readonly AddressStatus[] = [],
) {
  const known = new Map(Object.entries(owners).map(([ip, fields]) => [ip as Ip, owner(ip, fields)]));
  const addresses = new Map(here.map((each) => [each.ip, each]));
  const ips = new Set([...known.keys(), ...addresses.keys()]);
  return unservedVips([...ips], { ...NOWHERE, addresses, owners: known });
}

function problems(change: Partial<ProblemSources>): readonly string[] {
  return toldProblems(findProblems({ ...WELL, ...change }));
}

test('findProblems() finds nothing on a healthy host', () => assert.deepEqual(problems({}), []));

test('findProblems() reminds of a drain also without gossip', () => {
  assert.deepEqual(problems({ isDrained: true }), [
    'warning: this host is drained: until "lbctl undrain" it serves only VIPs that no other host can take',
  ]);
});

test('findProblems() reports the problems of Kubernetes', () => {
  const { kubernetes } = WELL;
  assert.deepEqual(
    problems({
      kubernetes: {
        ...kubernetes,
        error: 'no route to host',
        fromCache: true,
        reflectors: [REFLECTOR, { ...REFLECTOR, doubt: { missing: 15, known: 20 } }],
        allocator: { holder: undefined, self: false, error: 'cannot get leases: 403' },
      },
      unwritten: [{ service: KEY, error: '403 (grant verb patch on services/status)' }],
    }),
    [
      'error: Kubernetes API: no route to host',
      'error: allocator: cannot get leases: 403',
      'error: the status of default/a is not written yet: 403 (grant verb patch on services/status)',
      'warning: the API server has not responded since lbd started: serving the last known Services',
      'warning: 15 of 20 services disappeared at once: lbd keeps them until a second list confirms it',
    ],
  );
});

test('watches that have not connected again after an outage are one problem, and no refusal', () => {
  const connectionError = 'connect ECONNREFUSED';
  const reflectors = ['services', 'nodes'].map((name) => ({
    ...REFLECTOR,
    error: `cannot watch ${name}: ${connectionError}`,
    connectionError,
  }));
  const problems = findProblems({ ...WELL, kubernetes: { ...WELL.kubernetes, reflectors } });
  assert.deepEqual(
    problems.map(({ code, text }) => [code, text]),
    [['api-unreachable', `Kubernetes API: ${connectionError}`]],
  );
});

test('findProblems() gives a refused reload its number', () => {
  const [refused] = findProblems({
    ...WELL,
    config: { ...WELL.config, reloadProblems: ['bad'] },
    reloadCount: 7,
  });
  assert.equal(refused?.args?.['attempt'], '7');
});

test('findProblems() reports the problems of the host, errors before warnings', () => {
  const sysctl = {
    interface: 'eth0',
    key: 'net.ipv4.conf.eth0.arp_ignore',
    expected: '1',
    current: '0',
    before: '0',
    drifts: 0,
    error: 'cannot write 1 to arp_ignore: EROFS',
  };
  const refusedService: ServiceStatus = {
    name: KEY,
    addresses: [],
    state: 'refused',
    reason: 'pool exhausted',
  };
  assert.deepEqual(
    problems({
      sysctls: [{ ...sysctl, error: undefined }, sysctl],
      services: [refusedService],
      unservedVips: silentOf({}, [
        address('192.0.2.1' as Ip, 'foreign', 'the gateway'),
        address('192.0.2.2' as Ip, 'no-interface', 'no NIC'),
      ]),
      addresses: [
        address('192.0.2.3' as Ip, 'failed', 'EPERM'),
        address('192.0.2.4' as Ip, 'conflict', 'a printer answers for it'),
        address('192.0.2.5' as Ip, 'probing'),
      ],
      pools: [
        {
          name: 'p',
          addresses: [],
          family: 'v4',
          size: '4',
          allocated: 1,
          blocked: [{ ip: X, reason: 'a printer' }],
        },
      ],
      config: { ...WELL.config, reloadProblems: ['lbd.toml:3: bad'] },
      otherProblems: [problem('config-warning', { variant: 'setting', reason: 'lifetime = 0' })],
    }),
    [
      'error: the new configuration is invalid, so the last reload was refused: lbd.toml:3: bad',
      'error: cannot write 1 to arp_ignore: EROFS',
      'error: 192.0.2.3: failed: EPERM',
      'error: 192.0.2.4: conflict: a printer answers for it',
      'warning: default/a has no VIP: pool exhausted',
      'warning: 192.0.2.1 is not announced here: the gateway',
      'warning: 192.0.2.2 is not announced here: no NIC',
      'warning: pool "p" skips 192.0.2.10: a printer',
      'warning: lifetime = 0',
    ],
  );
});

test('findProblems() cuts long lists and says how many are left out', () => {
  const many = Array.from({ length: 25 }, (_, index) => `192.0.2.${index}` as Ip);
  const blocked = many.map((ip) => ({ ip, reason: 'taken' }));
  const cut = problems({
    services: many.map((ip) => ({ name: ip, addresses: [], state: 'refused', reason: 'none' })),
    addresses: many.map((ip) => address(ip, 'failed', 'EPERM')),
    unwritten: many.map((ip) => ({ service: ip as string as ServiceKey, error: '403' })),
    pools: [{ name: 'p', addresses: [], family: 'v4', size: '256', allocated: 0, blocked }],
  });
  assert.equal(cut.length, 4 * 11);
  assert.equal(cut.filter((text) => text.endsWith('… and 15 more of the same kind')).length, 4);
});

test('serviceStatuses() counts an address that another host owns as announced', () => {
  const subject = service('a', { status: [X, Y] });
  const services = new Map([[KEY, subject]]);
  const cases: readonly (readonly [Parameters<typeof owner>[1], string, string | undefined])[] = [
    [{ state: 'theirs' }, 'announced', undefined],
    [{ state: 'nobody', reason: 'no host is eligible now' }, 'partial', 'no host is eligible now'],
    [{ state: 'free', owner: undefined, reason: 'edge-2 will take it' }, 'partial', 'edge-2 will take it'],
    [{ state: 'mine', reason: 'this host takes it' }, 'partial', 'this host takes it'],
  ];
  for (const [fields, state, reason] of cases) {
    const owners = new Map([[Y, owner(Y, fields)]]);
    const here = new Map([[X, address(X, 'held')]]);
    const [given] = serviceStatuses(services, [settled([X, Y])], { ...NOWHERE, addresses: here, owners });
    assert.deepEqual([given?.state, given?.reason], [state, reason]);
  }
  const [nowhere] = serviceStatuses(services, [settled([X])], { ...NOWHERE, owners: new Map() });
  assert.deepEqual([nowhere?.state, nowhere?.reason], ['allocated', 'this host does not know its owner yet']);
});

test('a Service that its shared address does not serve gets the reason, also on the host that holds the address', () => {
  const services = new Map([[KEY, service('a', { status: [X] })]]);
  const unserved = [{ ip: X, key: KEY, reason: 'no endpoint is there' }];
  const where = { ...NOWHERE, addresses: new Map([[X, address(X, 'held')]]), unserved };
  const [given] = serviceStatuses(services, [settled([X])], where);
  assert.deepEqual([given?.state, given?.reason], ['allocated', 'no endpoint is there']);
  assert.deepEqual(problems({ unservedServices: unserved }), [
    `warning: ${X} does not serve default/a: no endpoint is there`,
  ]);
});

test('findProblems() names the member that a conflict is with', () => {
  const conflicting = {
    ...address(X, 'conflict', '02:00:00:00:00:02 uses it too'),
    otherMac: '02:00:00:00:00:02',
  };
  const members = [member('host', { isSelf: true }), member('edge-2', { macs: ['02:00:00:00:00:02'] })];
  const election = electionStatus({ members, owners: [owner(X, { state: 'mine', owner: 'host' })] });
  assert.deepEqual(problems({ addresses: [conflicting], election }), [
    'error: 192.0.2.10: conflict: 02:00:00:00:00:02 uses it too (a NIC of edge-2)',
  ]);
});

test('findProblems() warns of an address that another member answers for too, which is served all the same', () => {
  const text = '02:00:00:00:00:02 answers for it too, for 3.0 s';
  const members = [member('host', { isSelf: true }), member('edge-2', { macs: ['02:00:00:00:00:02'] })];
  const election = electionStatus({ members, owners: [owner(X, { state: 'mine', owner: 'host' })] });
  const addresses = [{ ...address(X, 'held'), disputed: text, otherMac: '02:00:00:00:00:02' }];
  assert.deepEqual(problems({ ...NOWHERE, addresses, election }), [
    `warning: 192.0.2.10: ${text} (a NIC of edge-2)`,
  ]);
});

test('findProblems() asks for a NIC only for an address that the status of its Service has', () => {
  const election = electionStatus({ owners: [] });
  const refusal = { service: KEY, error: 'denied by policy' };
  const cases: readonly (readonly [Allocation, Partial<ProblemSources>, readonly string[]])[] = [
    [
      settled([X]),
      { unwritten: [refusal] },
      ['error: the status of default/a is not written yet: denied by policy'],
    ],
    [settled([X]), {}, []],
    [probed, {}, []],
  ];
  const found = (allocation: Allocation, status: readonly Ip[], change: Partial<ProblemSources>) => {
    const services = new Map([[KEY, service('a', { status })]]);
    const allocations = [allocation];
    const { desired: served } = runAllSteps(
      planAllocation({
        services,
        allocations,
        hasPendingWrite: () => status.length === 0,
        belongsTo: () => false,
        mayAllocate: true,
      }),
    );
    const where = { ...NOWHERE, owners: new Map(), whyNoSubnet: () => 'no host is in its subnet' };
    const statuses = serviceStatuses(services, allocations, where);
    const silent = unservedVips(
      served.map(({ ip }) => ip),
      where,
    );
    return problems({ services: statuses, unservedVips: silent, addresses: [], election, ...change });
  };
  for (const [allocation, change, expected] of cases)
    assert.deepEqual(found(allocation, [], change), expected);
  assert.deepEqual(found(settled([X]), [X], {}), [
    'warning: no host announces 192.0.2.10: no host is in its subnet',
  ]);
});

test('findProblems() says which addresses have no owner, and what a host that takes one over waits for', () => {
  const gone = 'edge-2: its lbd ended; edge-3 will take it';
  const answers = 'edge-2 still answers for it after 3.0 s; this host takes over when that ends';
  const unservedVips = silentOf(
    {
      '192.0.2.1': { state: 'orphaned', reason: gone },
      '192.0.2.2': { state: 'orphaned', reason: 'edge-2: its lbd ended; this host takes it' },
      '192.0.2.3': { state: 'nobody', reason: 'no host is eligible now' },
      '192.0.2.4': { state: 'mine', reason: 'this host takes it' },
    },
    [address('192.0.2.2' as Ip, 'probing', answers)],
  );
  assert.deepEqual(problems({ unservedVips }), [
    'error: 192.0.2.3 has no owner: no host is eligible now',
    `warning: 192.0.2.1: its owner is not confirmed: ${gone}`,
    `warning: 192.0.2.2: its owner is not confirmed: ${answers}`,
  ]);
});

test('findProblems() cuts the list of addresses without an owner', () => {
  const ips = Array.from({ length: 25 }, (_, index) => `192.0.2.${index}`);
  const unservedVips = silentOf(Object.fromEntries(ips.map((ip) => [ip, { state: 'nobody' }])));
  const cut = problems({ unservedVips });
  assert.equal(cut.length, 11);
  assert.equal(cut.at(-1), 'error: … and 15 more of the same kind');
});

test('findProblems() reports an unreachable API server once, and not for each request that fails', () => {
  const reflectors = ['services', 'nodes'].map((resource) => ({
    ...REFLECTOR,
    error: `cannot watch ${resource}`,
  }));
  const allocator = { holder: undefined, self: false, error: 'cannot get leases' };
  const kubernetes = { ...WELL.kubernetes, reflectors, allocator };
  const unwritten = [{ service: KEY, error: 'cannot patch services/status' }];
  assert.deepEqual(
    problems({ kubernetes: { ...kubernetes, reachable: false, error: 'no answer within 8 s' }, unwritten }),
    ['error: Kubernetes API: no answer within 8 s'],
  );
  assert.deepEqual(problems({ kubernetes: { ...kubernetes, reachable: true }, unwritten }), [
    'error: Kubernetes API: cannot watch services',
    'error: Kubernetes API: cannot watch nodes',
    'error: allocator: cannot get leases',
    'error: the status of default/a is not written yet: cannot patch services/status',
  ]);
});

test('findProblems() lists the state of a NIC before what follows from it', () => {
  const trouble = {
    kind: 'down',
    ifIndex: 2 as IfIndex,
    name: 'eth0',
    subnets: [{ network: '10.0.0.0' as Ip, length: 24 }],
  } as const;
  const kubernetes = { ...WELL.kubernetes, reachable: false, error: 'no route to host' };
  for (const [flags, text] of [
    [0, 'eth0 is down'],
    [1, 'eth0 has no carrier'],
  ] as const) {
    assert.deepEqual(problems({ nicProblems: [nicProblem(trouble, { flags })], kubernetes }), [
      `error: ${text}: this host cannot serve VIPs in 10.0.0.0/24`,
      'error: Kubernetes API: no route to host',
    ]);
  }
  const lost = { ...trouble, kind: 'no-address', lostAddress: '10.0.0.2/24' } as const;
  assert.equal(nicProblem(lost, undefined).remedy, 'ip address add 10.0.0.2/24 dev eth0');
});

test('findProblems() gives a refused Service the IP that it requests as an argument, not as a subject', () => {
  const [refused] = findProblems({
    ...WELL,
    services: [{ name: 'a/web', addresses: [], state: 'refused', reason: 'it is in use' }],
    requestOf: () => ({ kind: 'exact', source: 'lbd.io/addresses', addresses: ['192.0.2.7' as Ip] }),
  });
  assert.deepEqual([refused?.args?.['address'], refused?.subjects], ['192.0.2.7', { service: 'a/web' }]);
});
