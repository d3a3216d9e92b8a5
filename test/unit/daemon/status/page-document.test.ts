import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem, problemList } from '../../../../src/daemon/messages/problems/problem.ts';
import { EventMemory } from '../../../../src/daemon/state/event-memory.ts';
import {
  MAX_ADDRESS_ROWS,
  MAX_HISTORY_ROWS,
  MAX_HOST_ROWS,
  MAX_POOL_ROWS,
  MAX_PROBLEM_ROWS,
  MAX_RANGES_PER_ROW,
  MAX_SERVICES_PER_ROW,
  MAX_TEXT_LENGTH,
  PageContent,
} from '../../../../src/daemon/status/page-document.ts';
import type { ServiceStatus, StatusDocument } from '../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import { instant } from '../../../../src/lib/time.ts';
import { electionStatus, member, owner } from '../../cli/support/election-status.ts';
import { ip, statusDocument } from '../../cli/support/status-document.ts';
import { largeStatus } from '../run/status-page/large-status.ts';
import { poolStatus } from '../support/pool-status.ts';

const NOTHING = { latest: () => [] };

function page(fields: Partial<StatusDocument>, ...words: readonly string[]) {
  return new PageContent(statusDocument(fields), NOTHING).document(words);
}

function service(name: string, fields: Partial<ServiceStatus> = {}): ServiceStatus {
  return { name, addresses: [ip('192.0.2.10')], state: 'announced', reason: undefined, ...fields };
}

function held(text: string, fields: Partial<AddressStatus> = {}): AddressStatus {
  return {
    ip: ip(text),
    kind: 'local',
    services: [],
    state: 'held',
    interface: 'eth0',
    prefixLength: 32,
    lifetimeLeftMs: 28_000,
    heldSinceMs: 60_000,
    announcements: 1,
    unsentFrames: 0,
    repairs: 0,
    reason: undefined,
    ...fields,
  };
}

test('a VIP has its Services, its owner, the age of the claim, and its standby', () => {
  const { addresses } = page({
    services: [service('default/web'), service('default/api')],
    election: electionStatus({ owners: [owner('192.0.2.10')] }),
  });
  assert.deepEqual(addresses, {
    rows: [
      {
        ip: '192.0.2.10',
        services: ['default/api', 'default/web'],
        state: 'announced',
        owner: 'edge-2',
        sinceMs: 125_000,
        heir: 'edge-1',
      },
    ],
    more: 0,
  });
});

test('a running host that can no longer serve a VIP is not its owner, although its claim stays', () => {
  const reason = 'no host is eligible now';
  const { addresses } = page({
    services: [service('default/web', { state: 'allocated', reason })],
    election: electionStatus({ owners: [owner('192.0.2.10', { state: 'nobody', heir: undefined, reason })] }),
  });
  assert.deepEqual(addresses.rows, [
    { ip: '192.0.2.10', services: ['default/web'], state: 'allocated', reason },
  ]);
});

test('a silent owner without a standby stays listed, because its kernel may still serve the VIP', () => {
  const owners = [owner('192.0.2.10', { state: 'nobody', heir: undefined })];
  for (const fields of [{ state: 'dead' }, { state: 'left' }, { silence: 'process-gone' }] as const) {
    const members = [member('edge-1', { isSelf: true }), member('edge-2', fields)];
    const { addresses } = page({
      services: [service('default/web', { state: 'allocated' })],
      election: electionStatus({ owners, members }),
    });
    assert.equal(addresses.rows[0]?.owner, 'edge-2');
  }
});

test('an address says how many hosts serve it besides its owner', () => {
  const { addresses } = page({
    services: [service('default/web', { addresses: [ip('192.0.2.10')] })],
    election: electionStatus({ owners: [owner('192.0.2.10', { otherActiveHosts: 2 })] }),
  });
  assert.deepEqual(
    addresses.rows.map(({ owner: host, otherActiveHosts }) => [host, otherActiveHosts]),
    [['edge-2', 2]],
  );
});

test('without gossip, this host owns the layer 2 VIPs that it holds, and routed VIPs have no single owner', () => {
  const { addresses, hosts } = page({
    services: [service('a/b', { addresses: [ip('192.0.2.10'), ip('203.0.113.1')] })],
    addresses: [held('192.0.2.10'), held('203.0.113.1', { kind: 'virtual' })],
  });
  assert.deepEqual(
    addresses.rows.map(({ owner: host, isVirtual, sinceMs }) => [host, isVirtual, sinceMs]),
    [
      ['edge-1', undefined, 60_000],
      [undefined, true, 60_000],
    ],
  );
  assert.deepEqual(
    hosts.rows.map(({ name, addresses: count, notes }) => [name, count, notes]),
    [['edge-1', 2, ['allocator']]],
  );
});

test('unannounced VIPs come first, with the reason', () => {
  const { addresses } = page({
    services: [
      service('a/good'),
      service('a/none', { addresses: [], state: 'refused', reason: 'the pool is full' }),
      service('a/half', {
        addresses: [ip('192.0.2.11'), ip('192.0.2.12')],
        state: 'partial',
        reason: 'somebody else has it',
        reasons: { [ip('192.0.2.12')]: 'somebody else has it' },
      }),
    ],
    addresses: [held('192.0.2.11'), held('192.0.2.12', { state: 'conflict', heldSinceMs: undefined })],
  });
  assert.deepEqual(
    addresses.rows.map((row) => [row.ip, row.state, row.reason]),
    [
      [undefined, 'refused', 'the pool is full'],
      ['192.0.2.11', 'announced', undefined],
      ['192.0.2.12', 'conflict', 'somebody else has it'],
      ['192.0.2.10', 'announced', undefined],
    ],
  );
});

test('problems that differ only in their subject have one cause', () => {
  const addresses = Array.from({ length: 12 }, (_, index) => `192.0.2.${index + 1}`);
  const unowned = problemList(addresses, (address) =>
    problem('address-unowned', { reason: 'all hosts are drained', address }),
  );
  const problems = [...unowned, problem('drained', {})];
  const { rows } = page({ problems }).problems;
  assert.deepEqual(
    [...Map.groupBy(rows, ({ cause }) => cause).values()].map((alike) => alike.map(({ subject }) => subject)),
    [[...addresses.slice(0, 10), '2 more'], [undefined]],
  );
  assert.equal(rows[1]?.text, '192.0.2.2 has no owner: all hosts are drained');
});

test('the page counts omitted problems whatever their text is', () => {
  const unowned = problemList(Array.from({ length: 12 }), () =>
    problem('address-unowned', { reason: 'x', address: '192.0.2.1' }),
  );
  const { rows } = page({ problems: unowned.map((each) => ({ ...each, text: 'reworded' })) }).problems;
  assert.equal(rows.at(-1)?.subject, '2 more');
});

test('a routed VIP is unserved only if none of its Services is announced', () => {
  const addresses = [held('192.0.2.10', { kind: 'virtual' })];
  const lost = service('a/lost', { state: 'allocated' });
  const isUnserved = (...services: readonly ServiceStatus[]) =>
    page({ services, addresses }).addresses.rows[0]?.isUnserved;
  assert.deepEqual([isUnserved(lost), isUnserved(lost, service('a/good'))], [true, undefined]);
});

test('one machine that has several addresses is one cause for pools, and one for Services', () => {
  const problems = ['192.0.2.1', '192.0.2.2'].flatMap((address, index) => {
    const [why, name] = [`02:00:00:00:00:07 answers for ${address} on eth0`, `a/web-${index}`];
    return [
      problem('pool-skips', { reason: why, pool: 'lan', address }),
      problem('service-refused', { reason: why, address, service: name }),
    ];
  });
  const causes = Map.groupBy(page({ problems }).problems.rows, ({ cause }) => cause);
  assert.deepEqual(
    [...causes.values()].map((alike) => alike.map(({ subject }) => subject)),
    [
      ['lan 192.0.2.1', 'lan 192.0.2.2'],
      ['a/web-0 192.0.2.1', 'a/web-1 192.0.2.2'],
    ],
  );
});

test('Services that no host serves are counted even if there is no problem', () => {
  const { services, addresses } = page({
    services: [
      service('a/good'),
      service('a/silent', {
        addresses: [ip('192.0.2.11')],
        reason: 'no endpoint is ready, so connections fail',
      }),
      service('a/waits', { addresses: [ip('192.0.2.12')], state: 'allocated' }),
    ],
  });
  assert.deepEqual(services, { unannounced: 1, remarked: 1 });
  assert.deepEqual(
    addresses.rows.map((row) => row.services[0]),
    ['a/waits', 'a/silent', 'a/good'],
  );
});

test('hosts that are down come first, and notes say what is unusual', () => {
  const members = [
    member('edge-1', { isSelf: true }),
    member('edge-2', { drained: true, drift: 'pool "a" differs' }),
    member('edge-3', { state: 'dead', silence: 'process-gone' }),
  ];
  const { hosts } = page({ election: electionStatus({ members }) });
  const [dead, ...others] = hosts.rows;
  assert.deepEqual([dead?.name, dead?.state, dead?.notes.length], ['edge-3', 'dead', 1]);
  assert.deepEqual(
    others.map(({ name, notes }) => [name, notes]),
    [
      ['edge-1', ['allocator']],
      ['edge-2', ['drained', 'configuration differs: pool "a" differs']],
    ],
  );
});

test('a filter finds each of its words in any column, and also Services for which the row has no room', () => {
  const sharers = Array.from({ length: MAX_SERVICES_PER_ROW + 2 }, (_, index) => service(`a/s${index}`));
  const fields = {
    services: [...sharers, service('b/other', { addresses: [ip('192.0.2.11')] })],
    election: electionStatus({
      owners: [owner('192.0.2.10'), owner('192.0.2.11', { owner: 'edge-3' })],
    }),
  };
  const found = (...words: readonly string[]) => page(fields, ...words).addresses.rows.map((row) => row.ip);
  assert.deepEqual(found(`a/s${MAX_SERVICES_PER_ROW + 1}`), ['192.0.2.10']);
  assert.deepEqual(found('other', 'edge-3'), ['192.0.2.11']);
  assert.deepEqual(found('other', 'edge-2'), []);
  assert.equal(page(fields, 'other', 'edge-3').filter, 'other edge-3');
  const [first] = page(fields).addresses.rows;
  assert.deepEqual([first?.services.length, first?.moreServices], [MAX_SERVICES_PER_ROW, 2]);
});

test('a response limits its VIPs, hosts and problems, and counts the rest', () => {
  const status = largeStatus({ services: MAX_ADDRESS_ROWS + 7, hosts: MAX_HOST_ROWS + 1 });
  const problem = { severity: 'warning' as const, text: 'x'.repeat(MAX_TEXT_LENGTH + 1) };
  const problems = Array.from({ length: MAX_PROBLEM_ROWS + 2 }, () => problem);
  const content = new PageContent({ ...status, problems }, NOTHING);
  const all = content.document([]);
  assert.deepEqual([all.addresses.rows.length, all.addresses.more], [MAX_ADDRESS_ROWS, 7]);
  assert.deepEqual([all.hosts.rows.length, all.hosts.more], [MAX_HOST_ROWS, 1]);
  assert.deepEqual([all.problems.rows.length, all.problems.more], [MAX_PROBLEM_ROWS, 2]);
  assert.equal(all.problems.rows[0]?.text.length, MAX_TEXT_LENGTH + 1);
  const some = content.document(['10.77.']).addresses;
  assert.deepEqual([some.rows.length, some.more], [MAX_ADDRESS_ROWS, 7]);
});

test('a pool has a row for each IP family, with its ranges, mode and exact counts, and no details of other machines', () => {
  const free = String(2n ** 64n - 1n);
  const v4 = { reserved: 1, kept: 2, taken: 1, free: '3' };
  const dual = poolStatus('dual', ['2001:db8::/64', '192.0.2.8/29'], v4, {
    family: 'v6',
    mode: 'routed',
    free,
  });
  const blocked = [{ ip: ip('192.0.2.9'), reason: '02:00:00:00:00:07 answers for it' }];
  assert.deepEqual(page({ pools: [{ ...dual, blocked }] }).pools, {
    rows: [
      {
        name: 'dual',
        family: 'v4',
        ranges: ['192.0.2.8/29'],
        mode: 'layer2',
        used: 1,
        free: '3',
        reserved: 3,
        taken: 1,
      },
      {
        name: 'dual',
        family: 'v6',
        ranges: ['2001:db8::/64'],
        mode: 'routed',
        used: 1,
        free,
        reserved: 0,
        taken: 0,
      },
    ],
    more: 0,
  });
});

test('a pool that has no addresses yet is listed, and the host pool has its keyword in both families', () => {
  const pools = [poolStatus('home', ['host'], {}, { family: 'v6' }), poolStatus('prefix', ['::1:0/112'])];
  assert.deepEqual(
    page({ pools }).pools.rows.map(({ name, family, ranges, free }) => [name, family, ranges, free]),
    [
      ['prefix', undefined, ['::1:0/112'], '0'],
      ['home', 'v4', ['host'], '7'],
      ['home', 'v6', ['host'], '7'],
    ],
  );
});

test('a response limits its pools and their ranges, and lists full pools first', () => {
  const ranges = Array.from({ length: MAX_RANGES_PER_ROW + 2 }, (_, index) => `192.0.2.${index}/32`);
  const others = Array.from({ length: MAX_POOL_ROWS }, (_, index) => poolStatus(`p${index}`, ranges, {}));
  const { rows, more } = page({ pools: [...others, poolStatus('full', ranges, { free: '0' })] }).pools;
  assert.deepEqual([rows.length, more], [MAX_POOL_ROWS, 1]);
  assert.deepEqual(
    rows.slice(0, 3).map(({ name }) => name),
    ['full', 'p0', 'p1'],
  );
  assert.deepEqual([rows[0]?.ranges, rows[0]?.moreRanges], [ranges.slice(0, MAX_RANGES_PER_ROW), 2]);
});

test('BGP peers are listed only with [bgp]', () => {
  assert.equal('peers' in page({}), false);
  const peer = {
    name: 'tor-1',
    address: ip('192.0.2.254'),
    asn: 64512,
    state: 'established' as const,
    sinceMs: 5_000.4,
    sessions: 1,
    advertised: { v4: 2, v6: 1 },
    reason: undefined,
  };
  assert.deepEqual(page({ bgp: { peers: [peer] } }).peers, [
    { name: 'tor-1', state: 'established', sinceMs: 5_000, routes: 3 },
  ]);
});

test('the history has VIP moves and membership changes, with truncated texts', () => {
  const events = new EventMemory(() => instant(0), '');
  events.add('info', 'gossip.moved', { addresses: ['192.0.2.10'], from: 'edge-2', to: 'edge-3' });
  events.add('info', 'control.command', { command: 'drain' });
  events.add('warn', 'gossip.died', { member: 'x'.repeat(MAX_TEXT_LENGTH) });
  const { history } = new PageContent(statusDocument(), events).document([]);
  assert.deepEqual(
    history.map(({ text }) => text.slice(0, 30)),
    ['192.0.2.10 moved from edge-2 t', 'x'.repeat(30)],
  );
  assert.equal(history[1]?.text.length, MAX_TEXT_LENGTH + 1);
  for (let index = 0; index < MAX_HISTORY_ROWS; index++)
    events.add('warn', 'gossip.died', { member: 'edge-2' });
  assert.equal(new PageContent(statusDocument(), events).document([]).history.length, MAX_HISTORY_ROWS);
});
