import assert from 'node:assert/strict';
import { test } from 'node:test';
import { otherProblems } from '../../../../src/cli/doctor/doctor.ts';
import { renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseMembers } from '../../../../src/cli/doctor/members.ts';
import { diagnoseOwner } from '../../../../src/cli/doctor/path.ts';
import { renderExplanation } from '../../../../src/cli/render/render-explain.ts';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import { NO_SUBNET } from '../../../../src/daemon/status/election-status.ts';
import { PageContent } from '../../../../src/daemon/status/page-document.ts';
import { ALLOCATED, ANNOUNCED, type Conditions, type Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { service } from '../../ipam/fixtures.ts';
import { metricSources } from '../support/metric-sources.ts';
import { type Situation, type Told, tell } from '../support/status-cluster.ts';
import { toldProblems } from '../support/status-problems.ts';

/**
 * Checks that status, explain, doctor, conditions and Events agree, with one row per situation. `near` has a layer 2 VIP and `far` a
 * routed VIP, and both have worked until now.
 */

const NEAR = '10.0.0.10' as Ip;
const FAR = '192.0.2.10' as Ip;
const FAR6 = '2001:db8:1::1' as Ip;
/** The message of a condition that lbd leaves as it was. */
const BEFORE = 'as before';
const WORKED: Conditions = { [ANNOUNCED]: { status: 'True', reason: 'Announced', message: BEFORE } };
const NO_NETWORK = 'this host: its Node is NetworkUnavailable, and no test connection has reached a pod';
const SERVICES = [
  service('near', { status: [NEAR], conditions: WORKED }),
  service('far', { status: [FAR], conditions: WORKED }),
];
const LOCAL = SERVICES.map((each): Service => ({ ...each, externalTrafficPolicy: 'Local' }));
const ALL = ['h1', 'h2', 'h3'];
const WELL: Situation = {
  services: SERVICES,
  endpoints: { near: ALL, far: ALL },
  owners: { [NEAR]: 'h2' },
};
const BGP = '[bgp]\nasn = 65000\n[[bgp.peer]]\naddress = "10.0.0.254"\nasn = 65001\n';

/**
 * Which hosts answer for a VIP, or why none does. Without gossip, h1 knows only the `owner`. `idle`: the VIP is not advertised
 * because the Service has no endpoint, which is no fault. `early`: lbd on h1 does not know yet, and leaves the other hosts their
 * VIPs. `left`: h1 leaves the VIP to other hosts, and does not know whether they serve it.
 */
type Answer =
  | { readonly hosts: readonly string[]; readonly remark?: string; readonly owner?: string }
  | { readonly idle: string }
  | { readonly hosts: readonly string[]; readonly early: string }
  | { readonly left: string }
  | { readonly nobody: string };
type Row = {
  readonly situation: Situation;
  readonly near: Answer;
  readonly far: Answer;
  /** What status and doctor say of hosts; default: nothing. */
  readonly also?: readonly string[];
};

const EXCLUDED = `no host is eligible now: ${ALL.map((host) => `${host}: its node ${host} is excluded from load balancing`).join('; ')}`;
const OF_H2 = 'it is an address of h2; lbd uses it once that host no longer has it';
const EXCLUDED_HERE = 'this host: its node h1 is excluded from load balancing';
const ALONE = 'but no better host is available';
const LABEL = 'node.kubernetes.io/exclude-from-external-load-balancers';
const LABELLED = `has the label ${LABEL}, ${ALONE}`;
const withoutPod = (host: string) =>
  `${host}: its node ${host} has no ready endpoint (externalTrafficPolicy: Local)`;
const LAST = `this host: it is drained, ${ALONE}`;
const DRAINED =
  'WARNING this host is drained: until "lbctl undrain" it serves only VIPs that no other host can take';
const ON_H3 = 'its externalTrafficPolicy is Local, and it has endpoints only on other nodes: h3';
const NO_ENDPOINT = 'no endpoint is ready, so connections fail';
const WITHOUT_SLICE = 'it has no EndpointSlice';
const NO_SLICE = `${WITHOUT_SLICE}, so its route is not advertised`;
const NO_ADDRESS = 'this host has no IPv4 address yet, so its subnets are not known';
const NEEDED = `this host needs it: ${FAR} is a router`;
const NO_SESSION = 'none of its BGP sessions is up';
const NO_LINK = 'it cannot create its interface for routed VIPs';
const TO_NODES = 'other Nodes should serve it, but lbd cannot verify that without [gossip]';

const TABLE: Readonly<Record<string, Row>> = {
  'all is well': { situation: WELL, near: { hosts: ['h2'] }, far: { hosts: ALL } },
  'all hosts are excluded': {
    situation: { ...WELL, owners: {}, excluded: ALL },
    near: { nobody: EXCLUDED },
    far: { nobody: EXCLUDED },
  },
  'other hosts have the addresses as their own': {
    situation: { ...WELL, owners: {}, ofHosts: { [NEAR]: OF_H2, [FAR]: OF_H2 } },
    near: { nobody: OF_H2 },
    far: { nobody: OF_H2 },
  },
  'no host has a NIC in the subnet of the local address': {
    situation: { ...WELL, owners: {}, hasNoSubnet: true },
    near: { nobody: NO_SUBNET },
    far: { hosts: ALL },
  },
  'this host is excluded': {
    situation: { ...WELL, excluded: ['h1'] },
    near: { hosts: ['h2'] },
    far: { hosts: ['h2', 'h3'], remark: EXCLUDED_HERE },
  },
  'this Node is NetworkUnavailable, and there is no gossip': {
    situation: { ...WELL, excluded: ['h1'], isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { left: `${NO_NETWORK}, and another host is eligible; ${TO_NODES}` },
  },
  'all hosts are drained': {
    situation: { ...WELL, drained: ALL },
    near: { hosts: ['h2'], remark: `h2: it is drained, ${ALONE} (h1: it is drained; h3: it is drained)` },
    far: { hosts: ALL, remark: LAST },
    also: [DRAINED],
  },
  'all Nodes have the label of control plane nodes': {
    situation: { ...WELL, labelled: ALL },
    near: { hosts: ['h2'], remark: `h2: its node h2 ${LABELLED}` },
    far: { hosts: ALL, remark: `this host: its node h1 ${LABELLED}` },
  },
  'only this Node has that label, and there is no gossip': {
    situation: { ...WELL, labelled: ['h1'], isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { left: `this host: its node h1 has the label ${LABEL}, and another host is eligible; ${TO_NODES}` },
  },
  'all Nodes have that label, and there is no gossip': {
    situation: { ...WELL, labelled: ALL, isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [], remark: `this host: its node h1 ${LABELLED}` },
  },
  'only this Node has that label, there is no gossip, and no other Node has a pod': {
    situation: {
      ...WELL,
      services: LOCAL,
      endpoints: { near: ['h1'], far: ['h1'] },
      labelled: ['h1'],
      isAlone: true,
    },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [], remark: `this host: its node h1 ${LABELLED}` },
  },
  'all Nodes are NetworkUnavailable, and there is no gossip': {
    situation: { ...WELL, excluded: ALL, isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [], remark: `${NO_NETWORK}, but no better host is available` },
  },
  'there is no gossip': {
    situation: { ...WELL, isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [] },
  },
  'this host is drained, and there is no gossip': {
    situation: { ...WELL, drained: ['h1'], isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { left: `this host: it is drained; ${TO_NODES}` },
    also: [DRAINED],
  },
  'all hosts are drained, there is no gossip, and routers learn of addresses by BGP': {
    situation: { ...WELL, drained: ALL, isAlone: true, toml: BGP },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [] },
    also: [DRAINED],
  },
  'there is no gossip, and only another Node has a pod': {
    situation: { ...WELL, services: LOCAL, endpoints: { near: ['h1'], far: ['h3'] }, isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { left: `${ON_H3}; ${TO_NODES}` },
  },
  'this host is drained, there is no gossip, and no other Node has a pod': {
    situation: {
      ...WELL,
      services: LOCAL,
      endpoints: { near: ['h1'], far: ['h1'] },
      drained: ['h1'],
      isAlone: true,
    },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [], remark: LAST },
    also: [DRAINED],
  },
  'the only host with a pod is drained': {
    situation: {
      ...WELL,
      services: LOCAL,
      endpoints: { near: ['h3'], far: ['h3'] },
      owners: { [NEAR]: 'h3' },
      drained: ['h3'],
    },
    near: {
      hosts: ['h3'],
      remark: `h3: it is drained, ${ALONE} (${['h1', 'h2'].map(withoutPod).join('; ')})`,
    },
    far: { hosts: ['h3'], remark: ON_H3 },
  },
  'this host needs the routed address': {
    situation: { ...WELL, router: FAR },
    near: { hosts: ['h2'] },
    far: { hosts: ['h2', 'h3'], remark: NEEDED },
  },
  'this host needs the routed address, and no other host has a pod': {
    situation: { ...WELL, router: FAR, services: LOCAL, endpoints: { near: ALL, far: ['h1'] } },
    near: { hosts: ['h2'] },
    far: { nobody: NEEDED },
  },
  'this host needs the routed address, and the others leave it to this one': {
    situation: { ...WELL, router: FAR, owners: { [NEAR]: 'h1' }, labelled: ['h2', 'h3'] },
    near: { hosts: ['h1'] },
    far: { nobody: NEEDED },
  },
  'this host needs the routed address, and there is no gossip': {
    situation: { ...WELL, router: FAR, isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { left: `${NEEDED}; ${TO_NODES}` },
  },
  'this host needs the routed address, and is the only one': {
    situation: { ...WELL, router: FAR, isAlone: true, isOnlyNode: true },
    near: { hosts: [], owner: 'h1' },
    far: { nobody: NEEDED },
  },
  'this host has only link-local addresses': {
    situation: { ...WELL, ownAddresses: [['169.254.7.7' as Ip, 16]] },
    near: { hosts: ['h2'] },
    far: { hosts: ['h2', 'h3'], early: NO_ADDRESS },
  },
  'there is no EndpointSlice': {
    situation: { ...WELL, endpoints: {} },
    near: { hosts: ['h2'], remark: WITHOUT_SLICE },
    far: { hosts: ALL, remark: WITHOUT_SLICE },
  },
  'there is no EndpointSlice, and routers learn of addresses by BGP': {
    situation: { ...WELL, endpoints: {}, toml: BGP },
    near: { hosts: ['h2'], remark: WITHOUT_SLICE },
    far: { idle: NO_SLICE },
  },
  'no endpoint is ready': {
    situation: { ...WELL, endpoints: { near: [{ node: 'h1', ready: false }], far: [] } },
    near: { hosts: ['h2'], remark: NO_ENDPOINT },
    far: { hosts: ALL, remark: NO_ENDPOINT },
  },
  'no endpoint is ready, and routers learn of addresses by BGP': {
    situation: { ...WELL, endpoints: { near: [], far: [{ node: 'h1', ready: false }] }, toml: BGP },
    near: { hosts: ['h2'], remark: NO_ENDPOINT },
    far: { idle: 'no endpoint is ready, so its route is not advertised' },
  },
  'this host is excluded, no endpoint is ready, and routers learn of addresses by BGP': {
    situation: { ...WELL, excluded: ['h1'], endpoints: { near: ALL, far: [] }, toml: BGP },
    near: { hosts: ['h2'] },
    far: { idle: 'no endpoint is ready, so its route is not advertised' },
  },
  'one host has no BGP session': {
    situation: { ...WELL, outages: { h2: 'no-router' }, toml: BGP },
    near: { hosts: ['h2'] },
    far: { hosts: ['h1', 'h3'] },
  },
  'no host has a BGP session': {
    situation: { ...WELL, outages: { h1: 'no-router', h2: 'no-router', h3: 'no-router' }, toml: BGP },
    near: { hosts: ['h2'] },
    far: {
      nobody: `no eligible host can serve it: ${ALL.map((host) => `${host}: ${NO_SESSION}`).join('; ')}`,
    },
  },
  'no host has a BGP session, and no endpoint is ready': {
    situation: {
      ...WELL,
      endpoints: { near: ALL, far: [] },
      outages: { h1: 'no-router', h2: 'no-router', h3: 'no-router' },
      toml: BGP,
    },
    near: { hosts: ['h2'] },
    far: { idle: 'no endpoint is ready, so its route is not advertised' },
  },
  'the only host with a pod cannot make kube-lb0': {
    situation: {
      ...WELL,
      services: LOCAL,
      endpoints: { near: ALL, far: ['h3'] },
      outages: { h3: 'no-link' },
    },
    near: { hosts: ['h2'] },
    far: { nobody: `no eligible host can serve it: h3: ${NO_LINK}` },
  },
  'this host has no BGP session, and there is no gossip': {
    situation: { ...WELL, outages: { h1: 'no-router' }, toml: BGP, isAlone: true },
    near: { hosts: [], owner: 'h1' },
    far: { hosts: [] },
  },
  'the only host has no BGP session': {
    situation: { ...WELL, outages: { h1: 'no-router' }, toml: BGP, isAlone: true, isOnlyNode: true },
    near: { hosts: [], owner: 'h1' },
    far: { nobody: `no eligible host can serve it: h1: ${NO_SESSION}` },
  },
  'the owner is dead': {
    situation: { ...WELL, owners: { [NEAR]: 'h3' }, silent: { h3: 'silent' } },
    near: { hosts: ['h1'] },
    far: { hosts: ['h1', 'h2'] },
    also: ['WARNING h3 is dead: it sends no heartbeats'],
  },
  'the owner has another gossip key': {
    situation: { ...WELL, owners: { [NEAR]: 'h3' }, silent: { h3: 'process-gone' }, refusing: ['h3'] },
    near: { hosts: ['h1'] },
    far: { hosts: ['h1', 'h2'] },
    also: [`WARNING h3 refuses this host's key: compare "lbctl keys list" on both hosts`],
  },
};

for (const [name, row] of Object.entries(TABLE))
  test(`every text agrees when ${name}`, async (t) => {
    const told = await tell(t, row.situation);
    assert.deepEqual(answerOf(told, 'near', NEAR), expected(row.near, NEAR, 'on '));
    assert.deepEqual(answerOf(told, 'far', FAR), expected(row.far, FAR, 'by routing'));
    const nobodys = [row.near, row.far].filter((answer) => 'nobody' in answer).length;
    assert.equal(told.unplaced, row.situation.isAlone ? undefined : nobodys);
    assert.deepEqual(told.unready, [], '/readyz is about this host');
    const problems = told.status.problems.map(({ severity, text }) => `${severity.toUpperCase()} ${text}`);
    const ofHosts = problems.filter((text) => !text.includes(NEAR) && !text.includes(FAR));
    assert.deepEqual(ofHosts, row.also ?? []);
    const withCodes = told.status.problems.map(({ code }, index) => `${problems[index]} [${code}]`);
    assert.deepEqual(doctorsLines(told).toSorted(), withCodes.toSorted());
    const other = await tell(t, row.situation, 'h2');
    assert.deepEqual(other.status.services, told.status.services, 'also when another host is the allocator');
    // Without gossip, the other allocator is a problem of its own.
    const same = other.status.problems.filter(({ code }) => code !== 'gossip-missing');
    assert.deepEqual(same, told.status.problems);
  });

function expected(answer: Answer, ip: Ip, where: string) {
  const none = { isInEvent: false, isInDoctor: false, isInProblem: false };
  if ('nobody' in answer) {
    const condition = `No host announces ${ip}`;
    const whys = [answer.nobody];
    const all = { isInEvent: true, isInDoctor: true, isInProblem: true };
    return { states: ['allocated'], hosts: [], condition, ...all, whys };
  }
  if ('idle' in answer) {
    const condition = `No endpoint is ready for ${ip}`;
    return { states: ['allocated'], hosts: [], condition, ...none, whys: [answer.idle] };
  }
  if ('left' in answer) {
    return { states: ['allocated'], hosts: [], condition: `${ip} by routing`, ...none, whys: [answer.left] };
  }
  const { hosts } = answer;
  if ('early' in answer)
    return {
      states: ['allocated'],
      hosts,
      condition: BEFORE,
      ...none,
      isInProblem: true,
      whys: [answer.early],
    };
  const condition = `${ip} ${where}${where === 'on ' ? (answer.owner ?? hosts[0]) : ''}`;
  return { states: ['announced'], hosts, condition, ...none, whys: answer.remark ? [answer.remark] : [] };
}

/** What each text says of the address of a Service. Where they agree, a list has one entry. */
function answerOf(told: Told, name: string, ip: Ip) {
  const { status, conditions, events } = told;
  const explanation = told.explain(name);
  const { services, addresses } = explanation;
  const page = new PageContent(status, { latest: () => [] }).document([]).addresses.rows;
  const rows = [
    status.services.find((each) => each.name === `default/${name}`),
    services[0],
    page.find((each) => each.ip === ip),
  ];
  const problem = status.problems.find(({ text }) => text.includes(ip))?.text;
  const event = events.find(({ reason, note }) => reason === 'NoEligibleHost' && note.includes(ip))?.note;
  const texts = [...rows.map((row) => row?.reason), problem, event].filter((text) => text !== undefined);
  const [address = assert.fail()] = addresses;
  const line = renderStatus(status, plainPaint, { verbose: true })
    .split('\n')
    .find((each) => each.includes(` ${ip} `))
    ?.replace(/^((?:ERROR|WARNING) .*) \[[a-z-]+\]$/, '$1');
  const shown = rows[2]?.reason ?? '';
  assert.ok(line?.endsWith(shown), `lbctl status says ${line}, and the status page ${shown}`);
  if (problem !== undefined && shown !== '') {
    const lines = renderStatus(status, plainPaint).split('\n');
    const repeating = lines.filter((each) => each.includes(ip) && each.includes(shown));
    assert.equal(repeating.length, 1, `lbctl status gives the reason once: ${repeating.join('\n')}`);
  }
  const owners = address.members.filter(({ role }) => role === 'owner');
  return {
    states: [...new Set(rows.map((row) => row?.state))],
    hosts: owners.map((each) => each.name).sort(),
    condition: conditions[name]?.[ANNOUNCED]?.message,
    isInEvent: event !== undefined,
    isInDoctor: diagnoseOwner(address, explanation).findings.some(({ severity }) => severity !== 'unseen'),
    isInProblem: problem !== undefined,
    whys: [...new Set(texts.map((text) => text.replace(INTRODUCTION, '')))],
  };
}

/** What a problem or an Event says before the reason. */
const INTRODUCTION = /^(?:no host announces [\d.]+|[\d.]+ (?:has no owner|is not announced here)): /;

/** Doctor has the problems of status, with their severity. */
function doctorsLines({ status }: Told): readonly string[] {
  const members = diagnoseMembers(status.election, status.problems, []);
  const lines = renderDiagnoses([members, ...otherProblems(status.problems)], plainPaint).split('\n');
  return lines.flatMap((line) => /^(ERROR|WARNING) +\w+ +(.*)/.exec(line)?.slice(1).join(' ') ?? []);
}

test('every host gives the reason of the allocator when a Service gets no address', async (t) => {
  const blocked = { kind: 'blocked', reason: 'another machine answers' } as const;
  const verdict = (ip: Ip) => (ip === FAR ? ({ kind: 'usable' } as const) : blocked);
  const [, far] = SERVICES;
  assert.ok(far !== undefined);
  const situation = { ...WELL, services: [service('near'), far] };
  const allocator = await tell(t, { ...situation, verdict });
  const condition = allocator.conditions['near']?.[ALLOCATED];
  assert.equal(condition?.status, 'False');
  const conditions = { [ALLOCATED]: condition };
  // The other host has received no reply to its probe, and would choose the first address.
  const other = await tell(t, { ...situation, services: [service('near', { conditions }), far] }, 'h2');
  for (const told of [allocator, other]) {
    const [ofStatus] = told.status.services.filter(({ name }) => name === 'default/near');
    const [explained] = told.explain('near').services;
    assert.deepEqual([ofStatus?.state, explained?.state], ['refused', 'refused']);
    assert.deepEqual(told.allocations.toSorted(), ['refused', 'settled']);
    assert.deepEqual([ofStatus?.reason, explained?.allocation], [condition.message, condition.message]);
    assert.ok(
      told.status.problems.some(({ text }) => text === `default/near has no VIP: ${condition.message}`),
    );
  }
  assert.deepEqual(
    allocator.events.map(({ reason, note }) => [reason, note]),
    [['AllocationFailed', condition.message]],
  );
});

test('a Service that its shared VIP does not serve gets that reason, and not that no host answers', async (t) => {
  // The older one has the host.
  const services = ['near', 'far'].map((name, index) =>
    service(name, {
      status: [NEAR],
      externalTrafficPolicy: 'Local',
      annotations: { 'lbd.io/sharing-key': 'k' },
      ports: [{ protocol: 'TCP', port: 80 + index }],
      createdAt: index,
    }),
  );
  const told = await tell(t, { ...WELL, services, endpoints: { near: ['h2'], far: ['h3'] } });
  const condition = (name: string) => told.conditions[name]?.[ANNOUNCED];
  const why = told.status.services.find(({ name }) => name === 'default/far')?.reason;
  assert.deepEqual(
    [condition('near')?.message, condition('far')?.status, condition('far')?.message],
    [`${NEAR} on h2`, 'False', `This Service is not served at ${NEAR}: ${why}`],
  );
  assert.match(why ?? '', /earlier Services that share the VIP have endpoints on h2/);
  assert.equal(told.explain('far').services[0]?.reason, why);
  assert.deepEqual(
    told.status.problems.map(({ text }) => text),
    [`${NEAR} does not serve default/far: ${why}`],
  );
  assert.deepEqual(
    told.events.map(({ note }) => note),
    [`${NEAR} does not serve this Service: ${why}`],
  );
});

test('each address of a Service has its own state and reason when one of two is announced', async (t) => {
  const both = service('both', {
    status: [NEAR, FAR6],
    conditions: WORKED,
    ipFamilies: ['IPv4', 'IPv6'],
    ipFamilyPolicy: 'RequireDualStack',
  });
  const untold = await tell(t, { ...WELL, services: [both], endpoints: {}, toml: BGP });
  assert.equal(untold.conditions['both']?.[ANNOUNCED]?.message, `No endpoint is ready for ${FAR6}`);
  assert.deepEqual(rowsOf(untold), [
    [NEAR, 'announced', undefined],
    [FAR6, 'allocated', NO_SLICE],
  ]);
});

test('a Service that is scaled to zero is no problem, with BGP or without', async (t) => {
  for (const toml of ['', BGP]) {
    const told = await tell(t, { ...WELL, endpoints: { near: [], far: [] }, toml });
    const page = new PageContent(told.status, { latest: () => [] }).document([]);
    assert.deepEqual(page.services, { unannounced: 0, remarked: 2 });
    const alarming = page.addresses.rows.filter(({ state, isIdle }) => state !== 'announced' && !isIdle);
    assert.deepEqual(alarming, []);
    assert.deepEqual([told.status.problems, told.events, told.unplaced], [[], [], 0]);
    const { status, reason } = told.conditions['far']?.[ANNOUNCED] ?? {};
    assert.deepEqual([status, reason], toml === BGP ? ['False', 'NoEndpoint'] : ['True', 'Announced']);
  }
});

test('a Local Service that is scaled to zero is a warning that fires no alert, but one with unready pods is an error', async (t) => {
  const said = async (pods: Situation['endpoints'][string], more: Partial<Situation> = {}) => {
    const told = await tell(t, { services: LOCAL, endpoints: { near: pods, far: pods }, ...more });
    const problems = new Set(told.status.problems.map(({ severity, code }) => `${severity} ${code}`));
    const unserved = /^lbd_addresses\{state="unserved"\} (\d+)$/m.exec(told.metrics())?.[1];
    return [[...problems][0], told.unplaced ?? Number(unserved)];
  };
  const unready = [{ node: 'h1', ready: false }] as const;
  for (const more of [{}, { toml: BGP }, { isAlone: true, isOnlyNode: true }] as const) {
    assert.deepEqual(await said([], more), ['warning address-without-pods', 0]);
    assert.deepEqual(await said(unready, more), ['error address-unowned', 2]);
  }
});

test('the log gives the pods of a Local Service a minute to start, but not a host that is gone', async (t) => {
  const delayOf = async (more: Pick<Situation, 'endpoints' | 'silent'>) => {
    const { status } = await tell(t, { services: LOCAL, ...more });
    const { args } = status.problems.find(({ code }) => code === 'address-unowned') ?? assert.fail();
    return args?.['logsAfterS'];
  };
  const unready = [{ node: 'h1', ready: false }] as const;
  assert.equal(await delayOf({ endpoints: { near: unready, far: unready } }), '60');
  assert.equal(
    await delayOf({ endpoints: { near: ['h3'], far: ['h3'] }, silent: { h3: 'process-gone' } }),
    undefined,
  );
});

test('without gossip, a VIP that is left to other Nodes gets the True that scripts wait for, and causes no warning', async (t) => {
  const lost: Conditions = { [ANNOUNCED]: { status: 'False', reason: 'NoEndpoint', message: BEFORE } };
  for (const conditions of [{}, lost]) {
    const services = [service('far', { status: [FAR], conditions })];
    const told = await tell(t, { services, endpoints: { far: ALL }, labelled: ['h1'], isAlone: true });
    assert.equal(told.conditions['far']?.[ANNOUNCED]?.status, 'True');
    const page = new PageContent(told.status, { latest: () => [] }).document([]);
    assert.deepEqual([page.services, told.status.problems], [{ unannounced: 0, remarked: 1 }, []]);
  }
});

test('a host that does not know yet does not claim that others serve a VIP for which it is ineligible', async (t) => {
  const early: Situation = { ...WELL, owners: {}, ownAddresses: [['169.254.7.7' as Ip, 16]] };
  const excluded = await tell(t, { ...early, excluded: ALL });
  const why = `${EXCLUDED_HERE}; ${NO_ADDRESS}; no other host is known to serve it yet`;
  assert.deepEqual(answerOf(excluded, 'far', FAR), {
    ...expected({ left: why }, FAR, ''),
    condition: BEFORE,
    isInDoctor: true,
  });
  const idle = await tell(t, { ...early, services: LOCAL, endpoints: { near: ALL, far: [] } });
  const nobody =
    'no host is eligible now: its externalTrafficPolicy is Local, and no node has a usable endpoint';
  assert.deepEqual(answerOf(idle, 'far', FAR), expected({ nobody }, FAR, ''));
});

test('from 2 s after its start, a host is not ok until it knows the Services, and a router knows it', async (t) => {
  const [up = assert.fail()] = metricSources().bgpPeers ?? [];
  const down = { ...up, name: 'other', state: 'connecting', reason: undefined } as const;
  const waits = 'warning: BGP: no session is up yet: other (10.0.0.1)';
  const cases: readonly (readonly [Partial<Situation>, readonly string[]])[] = [
    [
      { isUnanswered: true, services: [] },
      ['warning: lbd is waiting for the API server to list the Services and Nodes'],
    ],
    [{ toml: BGP, peers: [down] }, [`${waits}: no answer yet`]],
    [{ toml: BGP, peers: [{ ...down, reason: 'it refuses' }] }, [`${waits}: it refuses`]],
    [{ toml: BGP, peers: [down, up] }, []],
  ];
  for (const [start, problems] of cases) {
    const told = await tell(t, { ...WELL, ...start, uptimeMs: 2_000 });
    assert.deepEqual(toldProblems(told.status.problems), problems);
  }
});

test('an address that another host defends is announced, and a conflict', async (t) => {
  const told = await tell(t, { ...WELL, isDefended: true });
  const why =
    'another machine uses it too; h2 keeps it and defends it; run "lbctl status" there for its MAC address';
  assert.deepEqual(toldProblems(told.status.problems), [`error: ${NEAR}: conflict: ${why}`]);
  assert.deepEqual(
    rowsOf(told).find(([ip]) => ip === NEAR),
    [NEAR, 'announced', why],
  );
  assert.ok(renderExplanation(told.explain('near'), plainPaint).includes(why));
  assert.equal(told.conditions['near']?.[ANNOUNCED]?.message, `${NEAR} on h2`);
});

test('a host that started a moment ago does not warn that it waits for the Services', async (t) => {
  const told = await tell(t, { ...WELL, isUnanswered: true, services: [] });
  assert.deepEqual(toldProblems(told.status.problems), []);
});

test('no text says that a host serves an address that its kernel does not have', async (t) => {
  const nobody = `No host announces ${FAR}`;
  const cases: readonly (readonly [Partial<Situation>, string, readonly string[]])[] = [
    [{ isOnlyNode: true, isAlone: true }, nobody, []],
    // They leave it to h1.
    [{ drained: ['h2', 'h3'] }, nobody, []],
    [{}, BEFORE, ['h2', 'h3']],
  ];
  for (const [others, condition, hosts] of cases) {
    const told = await tell(t, { ...WELL, ...others, hasForeignLink: true });
    const answer = answerOf(told, 'far', FAR);
    assert.deepEqual([answer.states, answer.condition, answer.hosts], [['allocated'], condition, hosts]);
    assert.match(answer.whys.join(), /^kube-lb0 is a bridge that lbd did not create/);
  }
});

test('explain names no owner of a routed VIP that no traffic reaches', async (t) => {
  const outages = { h1: 'no-router', h2: 'no-router', h3: 'no-router' } as const;
  const told = await tell(t, { ...WELL, outages, toml: BGP });
  const explained = renderExplanation(told.explain('far'), plainPaint);
  assert.match(explained, /^ {2}owner +none /m);
  assert.doesNotMatch(explained, /announced/);
});

test('explain calls a dead host the last owner, and says once why the VIP has not moved', async (t) => {
  const onH3: Situation = { services: LOCAL, endpoints: { near: ['h3'] }, owners: { [NEAR]: 'h3' } };
  const explained = async (situation: Situation) =>
    renderExplanation((await tell(t, situation)).explain('near'), plainPaint);
  const dead = await explained({ ...onH3, silent: { h3: 'silent' } });
  assert.match(dead, /^ {2}last owner +h3 /m);
  assert.match(dead, /^ {2}h3 +last owner /m);
  assert.equal(dead.split('no host is eligible now').length, 2, dead);
  assert.doesNotMatch(await explained(onH3), /last owner/);
});

test('a request that applies only to the first allocation is in the condition, an Event, and once in explain', async (t) => {
  const services = [service('near', { status: [NEAR], externalIps: ['10.0.0.11' as Ip] })];
  const told = await tell(t, { ...WELL, services });
  const note = /spec\.externalIPs requests 10\.0\.0\.11.*lbd\.io\/addresses.*lbctl reassign default\/near/;
  const { status, message = '' } = told.conditions['near']?.[ALLOCATED] ?? {};
  assert.equal(status, 'True');
  assert.match(message, note);
  assert.match(told.events.find(({ reason }) => reason === 'AnnotationIgnored')?.note ?? '', note);
  const explained = renderExplanation(told.explain('near'), plainPaint);
  assert.equal(explained.split(note).length, 2, explained);
  assert.deepEqual(told.status.problems, []);
});

test('explain names a host that goes on serving a routed VIP that it would not add', async (t) => {
  const onlyHere = { services: LOCAL, endpoints: { near: ALL, far: ['h1'] } };
  const told = await tell(t, { ...WELL, ...onlyHere, router: FAR, hadVirtual: true });
  const { states, hosts } = answerOf(told, 'far', FAR);
  assert.deepEqual([states, hosts], [['announced'], ['h1']]);
  const explained = renderExplanation(told.explain('far'), plainPaint);
  assert.doesNotMatch(explained, /nobody/);
  assert.match(
    explained,
    /it serves the VIP: it keeps the VIP, but would not add it now \(this host needs it/,
  );
});

test('the allocator leaves the condition unchanged while an unreachable host may still answer', async (t) => {
  const onH3: Situation = {
    services: LOCAL,
    endpoints: { near: ['h3'], far: ['h3'] },
    owners: { [NEAR]: 'h3' },
  };
  const lost = [NEAR, FAR].map((ip) => `No host announces ${ip}`);
  const cases: Readonly<Record<string, readonly [Partial<Situation>, readonly string[]]>> = {
    'h3 is dead': [{ silent: { h3: 'silent' } }, lost],
    'h3 has another key': [{ silent: { h3: 'process-gone' }, refusing: ['h3'] }, [BEFORE, BEFORE]],
    'h2 has another key': [{ silent: { h2: 'process-gone', h3: 'process-gone' }, refusing: ['h2'] }, lost],
    'h1 hears nobody': [{ silent: { h2: 'silent', h3: 'silent' } }, [BEFORE, BEFORE]],
    'the others lost power': [{ silent: { h2: 'silent', h3: 'silent' }, notReady: ['h2', 'h3'] }, lost],
    'h3 has another key, and all are excluded': [
      { services: SERVICES, silent: { h3: 'process-gone' }, refusing: ['h3'], excluded: ALL },
      lost,
    ],
    'lbd ended on the others': [{ silent: { h2: 'process-gone', h3: 'process-gone' } }, lost],
    'h3 answers on the wire': [
      { silent: { h3: 'silent' }, isStillServed: true },
      [BEFORE, `No host announces ${FAR}`],
    ],
  };
  for (const [name, [fault, messages]] of Object.entries(cases)) {
    const { conditions } = await tell(t, { ...onH3, ...fault });
    assert.deepEqual(
      ['near', 'far'].map((each) => conditions[each]?.[ANNOUNCED]?.message),
      messages,
      name,
    );
  }
});

test('no Event and no condition says that no host answers while the lbd of the only eligible host restarts', async (t) => {
  const onH3: Situation = {
    services: LOCAL,
    endpoints: { near: ['h3'], far: ['h3'] },
    owners: { [NEAR]: 'h3' },
  };
  const restarting = await tell(t, { ...onH3, restarting: ['h3'] });
  assert.deepEqual(restarting.events, []);
  assert.equal(restarting.status.problems.find(({ text }) => text.startsWith(NEAR))?.code, 'address-moving');
  assert.deepEqual(restarting.conditions['near']?.[ANNOUNCED], WORKED[ANNOUNCED]);
  assert.deepEqual(restarting.conditions['far']?.[ANNOUNCED], WORKED[ANNOUNCED]);
  const gone = await tell(t, { ...onH3, silent: { h3: 'restarting' } });
  assert.deepEqual(
    gone.events.map(({ reason }) => reason),
    ['NoEligibleHost', 'NoEligibleHost'],
  );
});

test('no text blames the NICs while a busy host has not passed its plan to the election yet', async (t) => {
  const { status, explain, conditions } = await tell(t, { ...WELL, isPlanPending: true });
  assert.equal(explain('near').services[0]?.reason, 'this host does not know its owner yet');
  assert.doesNotMatch(JSON.stringify([status.services, status.problems, conditions]), /NIC/);
  assert.deepEqual(conditions['near']?.[ANNOUNCED], WORKED[ANNOUNCED]);
});

test('no text blames the NICs of hosts that are isolated in the subnet', async (t) => {
  const situation: Situation = { ...WELL, owners: {}, hasNoSubnet: true, isolated: ['h2', 'h3'] };
  const { status, explain } = await tell(t, situation);
  const { services, addresses } = explain('near');
  assert.match(services[0]?.reason ?? '', /^no host in its subnet reaches another one there: h2.* h3$/);
  assert.doesNotMatch(JSON.stringify(status.problems), /no host has a NIC/);
  assert.deepEqual(
    Object.fromEntries(addresses[0]?.members.map(({ name, reason }) => [name, reason]) ?? []),
    {
      h1: `it has no NIC that is up in the subnet of ${NEAR}`,
      h2: `it cannot reach any other host in the subnet of ${NEAR}`,
      h3: `it cannot reach any other host in the subnet of ${NEAR}`,
    },
  );
});

test('no text says that lbd restarts on a host that may have been powered off', async (t) => {
  const onH3 = { services: LOCAL, endpoints: { near: ['h3'], far: ['h3'] }, owners: { [NEAR]: 'h3' } };
  for (const change of [{ restarting: ['h3'] }, { silent: { h3: 'restarting' } }] as const) {
    const { status, events, conditions } = await tell(t, { ...onH3, ...change });
    const texts = status.problems.map(({ text }) => text).join('\n');
    assert.match(texts, /^h3 is (suspected|not running lbd): its lbd shut down and has not rejoined$/m);
    assert.doesNotMatch(JSON.stringify([texts, events, conditions]), /restart/);
  }
});

test('no text calls an IPv6 VIP announced when IPv6 is disabled on all hosts that should have it', async (t) => {
  const routed6 = '2001:db8::1' as Ip;
  const both = service('both', {
    status: [FAR, routed6],
    conditions: WORKED,
    ipFamilies: ['IPv4', 'IPv6'],
    ipFamilyPolicy: 'RequireDualStack',
  });
  const situation: Situation = { services: [both], endpoints: { both: ALL }, excluded: ['h1'] };
  const told = await tell(t, { ...situation, outages: { h2: 'no-ipv6', h3: 'no-ipv6' } });
  assert.deepEqual(told.conditions['both']?.[ANNOUNCED], {
    status: 'False',
    reason: 'NoHost',
    message: `No host announces ${routed6}`,
  });
  const [v4, v6] = rowsOf(told);
  assert.deepEqual([v4?.[1], v6?.[1]], ['announced', 'allocated']);
  assert.match(v6?.[2] ?? '', /h2: IPv6 is disabled there; h3: IPv6 is disabled there$/);
  const one = await tell(t, { ...situation, outages: { h2: 'no-ipv6' } });
  assert.equal(one.conditions['both']?.[ANNOUNCED]?.status, 'True');
});

test('a condition does not go on naming a VIP that no host has because another VIP is unknown', async (t) => {
  const services = [service('both', { status: [NEAR, FAR], conditions: WORKED })];
  const told = await tell(t, { services, endpoints: { both: ALL }, hasNoSubnet: true, hasForeignLink: true });
  assert.equal(told.conditions['both']?.[ANNOUNCED]?.message, `No host announces ${NEAR}`);
});

test('an [[address]] needs no EndpointSlice, and every text calls it announced', async (t) => {
  const toml = `${BGP}[[address]]\nname = "api"\nv4 = "${FAR}"\n`;
  const told = await tell(t, { services: [], endpoints: {}, toml });
  const shown = [...told.status.services, ...told.explain('api').services];
  assert.deepEqual(
    shown.map(({ state, reason }) => [state, reason]),
    [
      ['announced', undefined],
      ['announced', undefined],
    ],
  );
});

test('explain names the host that keeps an [[address]] whose check fails everywhere, and counts none as ready', async (t) => {
  const explained = async (ip: Ip, more: Partial<Situation>) => {
    const toml = `[[address]]\nname = "api"\nv4 = "${ip}"\ncheck = "tcp://127.0.0.1:6443"\n`;
    const told = await tell(t, { services: [], endpoints: {}, toml, owners: { [NEAR]: 'h1' }, ...more });
    const { services, addresses } = told.explain('api');
    const roles = Object.fromEntries(addresses[0]?.members.map(({ name, role }) => [name, role]) ?? []);
    return { role: roles['h1'], ready: services[0]?.traffic?.ready };
  };
  for (const ip of [FAR, NEAR]) {
    assert.deepEqual(
      await explained(ip, { failing: ALL, hadVirtual: true }),
      { role: 'owner', ready: 0 },
      ip,
    );
    assert.deepEqual(await explained(ip, { failing: ['h2'] }), { role: 'owner', ready: 2 }, ip);
  }
  assert.deepEqual(await explained(FAR, { failing: ALL }), { role: 'ineligible', ready: 0 });
});

/** The addresses on the status page, which are also those of `lbctl status`. */
function rowsOf({ status }: Told) {
  const { rows } = new PageContent(status, { latest: () => [] }).document([]).addresses;
  const lines = renderStatus(status, plainPaint).split('\n');
  for (const { ip = '', state } of rows) {
    const line = lines.findLast((each) => each.includes(` ${ip} `));
    assert.ok(line?.includes(` ${state} `), `${ip} is ${state}, and lbctl says ${line}`);
  }
  return rows.map(({ ip, state, reason }) => [ip, state, reason]);
}

test('status and doctor say where the check of an [[address]] fails, as an error if no host passes it', async (t) => {
  const said = async (more: Partial<Situation>, hosts = '') => {
    const toml = `[[address]]\nname = "api"\nv4 = "${NEAR}"\ncheck = "tcp://127.0.0.1:6443"\n${hosts}`;
    const told = await tell(t, { services: [], endpoints: {}, toml, owners: { [NEAR]: 'h1' }, ...more });
    const problems = toldProblems(told.status.problems);
    assert.equal(doctorsLines(told).length, problems.length);
    assert.ok(renderStatus(told.status, plainPaint).split('connection refused').length <= 2, 'printed once');
    return problems;
  };
  const check = 'health check tcp://127.0.0.1:6443';
  assert.deepEqual(await said({}), []);
  assert.deepEqual(await said({ failing: ['h2'] }), [`warning: api: ${check} does not pass on h2`]);
  assert.deepEqual(await said({ failing: ['h2'] }, 'hosts = ["h1", "h3"]\n'), [], 'h2 does not run it');
  const here = `error: api has no healthy server: ${check} fails on this host: connection refused`;
  assert.deepEqual(await said({ failing: ALL }), [`${here}; it does not pass on h2, h3 either`]);
  assert.deepEqual(await said({ failing: ['h1'], isAlone: true }), [here]);
});

test('explain calls an address free only if any Service can get it', async (t) => {
  const toml = `[[pool]]
name = "manual"
addresses = ["198.51.100.0/28"]
exclude = ["198.51.100.9"]
auto_assign = false
[[pool]]
name = "shop"
addresses = ["198.51.100.16/28"]
namespaces = ["shop"]
`;
  for (const more of [{}, { isAlone: true }] as const) {
    const told = await tell(t, { ...WELL, ...more, toml, router: '192.0.2.3' as Ip });
    const use = (ip: string) => {
      const text = renderExplanation(told.explain(ip), plainPaint);
      assert.match(text, /^ {2}owner +none +no Service uses this address$/m);
      return /^ {2}use +(.*)$/m.exec(text)?.[1]?.replace(/ {2,}/, ': ') ?? text;
    };
    assert.match(use('192.0.2.2'), /^free: /);
    assert.equal(use('203.0.113.1'), 'unavailable: lbd allocates only addresses that are in a pool');
    assert.equal(use('192.0.2.3'), 'unavailable: 192.0.2.3 is a router');
    assert.equal(use('198.51.100.9'), 'unavailable: pool "manual" excludes it');
    assert.match(use('198.51.100.2'), /^restricted: pool "manual" has auto_assign = false/);
    assert.match(use('198.51.100.17'), /^restricted: pool "shop" is only for .*shop/);
  }
  const early = await tell(t, { services: [], endpoints: {}, isUnanswered: true });
  assert.match(early.explain('192.0.2.2').addresses[0]?.obstacle ?? '', /has not listed the Services yet/);
});

test('on a VIP that they share, a host without routes to pods fails the Cluster Service but not the Local one', async (t) => {
  const services = (['Local', 'Cluster'] as const).map((externalTrafficPolicy, index) =>
    service(index === 0 ? 'near' : 'far', {
      status: [NEAR],
      externalTrafficPolicy,
      annotations: { 'lbd.io/sharing-key': 'k' },
      ports: [{ protocol: 'TCP', port: 80 + index }],
    }),
  );
  const told = await tell(t, {
    ...WELL,
    services,
    endpoints: { near: ['h2'], far: ['h3'] },
    notForwarding: ['h2'],
  });
  const reasons = ['near', 'far'].map((name) => told.conditions[name]?.[ANNOUNCED]?.reason);
  assert.deepEqual(reasons, ['Announced', 'HostFailing']);
});

test('no text calls a VIP announced while a failing host has it', async (t) => {
  const told = await tell(t, { ...WELL, notForwarding: ['h2'] });
  const why = 'on a failing host: h2: it cannot reach pods on other nodes over IPv4';
  for (const [name, ip] of [
    ['near', NEAR],
    ['far', FAR],
  ] as const) {
    const answer = {
      states: ['allocated'],
      condition: `${ip} is ${why}`,
      isInDoctor: true,
      isInProblem: true,
    };
    assert.partialDeepStrictEqual(answerOf(told, name, ip), answer);
    assert.equal(told.conditions[name]?.[ANNOUNCED]?.reason, 'HostFailing');
  }
});

test('a VIP without endpoints that a host keeps for its old rules is announced, unless that host cannot forward at all', async (t) => {
  const withFault = (forwardingV4: 'no-proxy' | 'no-ip-forwarding') =>
    tell(t, {
      ...WELL,
      endpoints: { near: [{ node: 'h2', ready: false }], far: ALL },
      facts: { h2: { forwardingV4, kubeProxy: 'down', vipsWithoutEndpoints: [NEAR] } },
    });
  const reasonsOf = ({ conditions }: Told) =>
    ['near', 'far'].map((name) => conditions[name]?.[ANNOUNCED]?.reason);
  const told = await withFault('no-proxy');
  assert.deepEqual(reasonsOf(told), ['Announced', 'HostFailing']);
  assert.ok(!told.status.problems.some(({ text }) => text.includes(NEAR)));
  assert.partialDeepStrictEqual(
    told.status.services.find(({ name }) => name === 'default/near'),
    {
      state: 'announced',
      reason: "no endpoint is ready, so only kube-proxy's old rules may still reach a pod",
    },
  );
  assert.deepEqual(reasonsOf(await withFault('no-ip-forwarding')), ['HostFailing', 'HostFailing']);
});

test('no text calls a VIP announced on a host that fails probes, and the forwarding test names the cause if it can', async (t) => {
  for (const [facts, reason, why] of [
    [{}, 'ProbeFailed', 'Services do not answer probes through it, but do through another host'],
    [{ forwardingV4: 'no-pods' }, 'HostFailing', 'it cannot reach pods on other nodes over IPv4'],
    [{ hasFullConntrack: true }, 'HostFailing', 'its conntrack table is full'],
  ] as const) {
    const told = await tell(t, { ...WELL, facts: { h2: { ...facts, failsProbesV4: true } } });
    for (const [name, ip] of [
      ['near', NEAR],
      ['far', FAR],
    ] as const) {
      const condition = `${ip} is on a failing host: h2: ${why}`;
      assert.partialDeepStrictEqual(answerOf(told, name, ip), {
        states: ['allocated'],
        condition,
        isInDoctor: true,
        isInProblem: true,
      });
      assert.equal(told.conditions[name]?.[ANNOUNCED]?.reason, reason);
    }
  }
});

test('no text calls a VIP announced while it does not answer probes through its owner', async (t) => {
  const told = await tell(t, { ...WELL, failingProbes: { 'default/near': 'owner' } });
  const condition = `${NEAR} is on h2, but does not answer probes through that host`;
  assert.partialDeepStrictEqual(answerOf(told, 'near', NEAR), {
    states: ['allocated'],
    condition,
    isInDoctor: true,
  });
  const reasons = ['near', 'far'].map((name) => told.conditions[name]?.[ANNOUNCED]?.reason);
  assert.deepEqual(reasons, ['ProbeFailed', 'Announced']);
});

test('a Service that answers through no host is not called announced, whether its VIP is layer 2 or routed', async (t) => {
  const told = await tell(t, {
    ...WELL,
    failingProbes: { 'default/near': 'everywhere', 'default/far': 'everywhere' },
  });
  assert.partialDeepStrictEqual(answerOf(told, 'near', NEAR), { states: ['allocated'], isInDoctor: true });
  const reasons = ['near', 'far'].map((name) => told.conditions[name]?.[ANNOUNCED]?.reason);
  assert.deepEqual(reasons, ['Unanswered', 'Unanswered']);
});
