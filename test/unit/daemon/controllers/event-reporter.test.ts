import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  EventReporter,
  noTrafficNotes,
  unplacedVipNotes,
} from '../../../../src/daemon/controllers/event-reporter.ts';
import type { Move } from '../../../../src/election/effects.ts';
import { CONFLICT_ADVICE } from '../../../../src/iface/layer2/address-defence.ts';
import type { Report } from '../../../../src/iface/layer2/layer2-types.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Allocation } from '../../../../src/ipam/types.ts';
import { MAX_QUEUED_EVENTS } from '../../../../src/kube/events.ts';
import type { EventNote, Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { service } from '../../ipam/fixtures.ts';

const X = '192.0.2.10' as Ip;
const MAC = '02:00:00:00:00:99' as Mac;
const ETH0 = 2 as IfIndex;

class Told {
  readonly notes: EventNote[] = [];
  readonly reporter = new EventReporter((note) => void this.notes.push(note), 'edge-1');

  /** The events since the last call. */
  take(): readonly string[] {
    return this.notes.splice(0).map(({ service: { name }, type, reason, note }) => {
      return `${name}: ${type} ${reason}: ${note}`;
    });
  }
}

function refusal(name: string, note: string, uid = `uid-${name}`): EventNote {
  const reference = { namespace: 'default', name, uid };
  return { service: reference, type: 'Warning', reason: 'AllocationFailed', action: 'Allocate', note };
}

test('refused() emits one event per refusal while it lasts', () => {
  const told = new Told();
  const notes = [refusal('a', 'exhausted'), refusal('b', 'exhausted')];
  runAllSteps(told.reporter.emitRefusals(notes));
  assert.equal(told.take().length, 2);
  runAllSteps(told.reporter.emitRefusals([...notes]));
  runAllSteps(told.reporter.emitRefusals([...notes].reverse()));
  assert.deepEqual(told.take(), []);
});

test('refused() emits only the last of thousands of events, because the queue is limited', () => {
  const told = new Told();
  const names = Array.from({ length: 2 * MAX_QUEUED_EVENTS }, (_, index) => `s${index}`);
  runAllSteps(told.reporter.emitRefusals(names.map((name) => refusal(name, 'exhausted'))));
  const expected = names
    .slice(MAX_QUEUED_EVENTS)
    .map((name) => `${name}: Warning AllocationFailed: exhausted`);
  assert.deepEqual(told.take(), expected);
  assert.equal(told.reporter.droppedEventCount, MAX_QUEUED_EVENTS);
});

test('refused() emits each event once when the next reconciliation starts before its last step', () => {
  const told = new Told();
  const notes = ['a', 'b', 'c'].map((name) => refusal(name, 'exhausted'));
  const first = told.reporter.emitRefusals(notes);
  first.next();
  runAllSteps(told.reporter.emitRefusals(notes.slice(0, 2)));
  runAllSteps(first);
  assert.deepEqual(told.notes, notes.slice(0, 2), 'the third refusal is over');
});

test('refused() emits another event when the reason changes or the refusal returns', () => {
  const told = new Told();
  runAllSteps(told.reporter.emitRefusals([refusal('a', 'exhausted')]));
  runAllSteps(told.reporter.emitRefusals([refusal('a', 'unknown pool')]));
  assert.deepEqual(told.take(), [
    'a: Warning AllocationFailed: exhausted',
    'a: Warning AllocationFailed: unknown pool',
  ]);
  runAllSteps(told.reporter.emitRefusals([]));
  runAllSteps(told.reporter.emitRefusals([refusal('a', 'unknown pool')]));
  assert.equal(told.take().length, 1);
});

test('refused() emits another event for a Service that was deleted and created again under the same name', () => {
  const told = new Told();
  runAllSteps(told.reporter.emitRefusals([refusal('a', 'exhausted')]));
  runAllSteps(told.reporter.emitRefusals([refusal('a', 'exhausted', 'uid-again')]));
  assert.equal(told.take().length, 2);
});

const WORDS: readonly (readonly [report: Report, told: string | undefined])[] = [
  [
    { kind: 'held', ip: X, ifIndex: ETH0, how: 'taken' },
    'Normal Announced: Announced 192.0.2.10 on eth0 of edge-1',
  ],
  [{ kind: 'held', ip: X, ifIndex: ETH0, how: 'adopted' }, undefined],
  [
    { kind: 'waiting', ip: X, why: 'no-interface', reason: 'no NIC has it', wasHeld: false },
    'Warning NotAnnounced: 192.0.2.10 is not announced by edge-1: no NIC has it',
  ],
  [
    { kind: 'conflict', ip: X, mac: MAC, ifIndex: ETH0 },
    'Warning AddressConflict: 192.0.2.10 is not announced: 02:00:00:00:00:99 answers for it on eth0 of edge-1',
  ],
  [
    { kind: 'rival-heard', ip: X, mac: MAC, ifIndex: ETH0 },
    `Warning AddressConflict: 02:00:00:00:00:99 also uses 192.0.2.10, which is announced on eth0 of edge-1: ${CONFLICT_ADVICE}`,
  ],
  [
    { kind: 'add-failed', ip: X, ifIndex: ETH0, reason: 'EPERM' },
    'Warning NotAnnounced: 192.0.2.10 could not be added on eth0 of edge-1: EPERM',
  ],
  [
    { kind: 'lost', ip: X, ifIndex: ETH0 },
    'Warning AddressLost: 192.0.2.10 on eth0 of edge-1 expired before it was renewed; lbd probes it and adds it again',
  ],
  [
    { kind: 'repaired', ip: X, ifIndex: ETH0, was: 'removed', repairs: 1 },
    'Warning AddressRepaired: 192.0.2.10 was removed on eth0 of edge-1 by another program; lbd restored it',
  ],
  [{ kind: 'renew-failed', ip: X, ifIndex: ETH0, reason: 'ENOBUFS' }, undefined],
  [{ kind: 'remove-failed', ip: X, ifIndex: ETH0, reason: 'EPERM' }, undefined],
  [{ kind: 'dropped', ip: X, wasHeld: true }, undefined],
];

for (const [report, expected] of WORDS) {
  const how = report.kind === 'held' ? ` (${report.how})` : '';
  test(`reported() writes ${expected === undefined ? 'no Event' : 'an Event on each Service'} for "${report.kind}"${how}`, () => {
    const told = new Told();
    const users = [service('a'), service('b')];
    told.reporter.emitVipReport({ report, interface: 'eth0', services: [] }, users);
    assert.deepEqual(
      told.take(),
      expected === undefined ? [] : users.map(({ name }) => `${name}: ${expected}`),
    );
  });
}

test('reported() adds the other machine’s own address to its MAC when it is known', () => {
  const told = new Told();
  const report = { kind: 'rival-heard', ip: X, mac: MAC, ifIndex: ETH0 } as const;
  const other = `${MAC} (192.0.2.3)`;
  told.reporter.emitVipReport({ report, interface: 'eth0', services: [], other }, [service('a')]);
  assert.match(
    told.take()[0] ?? '',
    /AddressConflict: 02:00:00:00:00:99 \(192\.0\.2\.3\) also uses 192\.0\.2\.10/,
  );
});

test('reported() emits no event when no Service uses the address', () => {
  const told = new Told();
  told.reporter.emitVipReport(
    { report: { kind: 'lost', ip: X, ifIndex: ETH0 }, interface: 'eth0', services: [] },
    [],
  );
  assert.deepEqual(told.take(), []);
});

function settledOn(subject: Service): Allocation {
  const addresses = subject.ingress.map(({ ip }) => ip as Ip);
  const rest = { foreign: [], unmet: undefined, explain: '' };
  return { kind: 'settled', service: subject.key, addresses, ...rest };
}

function allocated(told: Told, ...services: readonly Service[]): readonly string[] {
  told.reporter.emitReleases(services.map(settledOn), new Map(services.map((each) => [each.key, each])));
  return told.take();
}

const A = service('a', { status: [X] });

test('allocated() emits one event when a Service is deleted and its address becomes free', () => {
  const told = new Told();
  assert.deepEqual(allocated(told, A), []);
  assert.deepEqual(allocated(told, A), []);
  assert.match(
    allocated(told)[0] ?? '',
    /^a: Normal Released: Released 192\.0\.2\.10: the Service was deleted/,
  );
  assert.deepEqual(allocated(told), []);
});

test('allocated() sends the event to the deleted Service when a new one has the same name', () => {
  const told = new Told();
  allocated(told, A);
  const again = service('a', { uid: 'uid-again', status: [X] });
  told.reporter.emitReleases([settledOn(again)], new Map([[again.key, again]]));
  assert.deepEqual(
    told.notes.map((note) => note.service.uid),
    ['uid-a'],
  );
});

test('allocated() emits no event for a Service deleted while another host was the allocator', () => {
  const told = new Told();
  allocated(told, A);
  told.reporter.resetAllocatorState();
  assert.deepEqual(allocated(told), []);
});

test('reported() names the host that a VIP came from', () => {
  const told = new Told();
  const named = {
    report: { kind: 'held', ip: X, ifIndex: ETH0, how: 'taken' } as const,
    interface: 'eth0',
    services: [],
  };
  const previousOwner = { name: 'edge-2', mac: MAC, ip: X, notBefore: 0, minDelayMs: 0, lifetimeEndsAt: 0 };
  const entries = [
    undefined,
    { kind: 'first' },
    { kind: 'return' },
    { kind: 'hand-over', from: 'edge-2', until: 0 },
    { kind: 'take-over', previousOwner },
  ] as Parameters<typeof told.reporter.emitVipReport>[2][];
  for (const entry of entries) told.reporter.emitVipReport(named, [service('a')], entry);
  const announced = 'Announced 192.0.2.10 on eth0 of edge-1';
  assert.deepEqual(told.take(), [
    ...Array.from({ length: 3 }, () => `a: Normal Announced: ${announced}`),
    `a: Normal OwnershipChanged: ${announced}, handed over by edge-2`,
    `a: Normal OwnershipChanged: ${announced}, after a failover from edge-2`,
  ]);
});

test('the Event about a move waits for its reason', () => {
  const told = new Told();
  const report = { kind: 'held', ip: X, ifIndex: ETH0, how: 'taken' } as const;
  const named = { report, interface: 'eth0', services: [] };
  const move = { ip: X, from: 'edge-2', to: 'edge-1', epoch: 2, at: 0, why: 'drained' } as Move;
  told.reporter.emitVipReport(
    named,
    [service('a')],
    { kind: 'hand-over', from: move.from, until: move.at },
    'pending',
  );
  assert.deepEqual(told.take(), []);
  told.reporter.moved([move, move]);
  told.reporter.emitVipReport(named, [service('a')], { kind: 'first' }, { ...move, why: 'excluded' });
  const announced = 'Announced 192.0.2.10 on eth0 of edge-1';
  assert.deepEqual(told.take(), [
    `a: Normal OwnershipChanged: ${announced}, handed over by edge-2: edge-2 was drained`,
    `a: Normal Announced: ${announced}, moved from edge-2: edge-2 was excluded from load balancing`,
  ]);
});

test('unserved() emits one event per reason while an address does not serve a Service', () => {
  const told = new Told();
  const services = [service('a'), service('b')];
  const note = (name: string, text: string) => `${name}: Warning NoEligibleHost: ${text}`;
  runAllSteps(told.reporter.emitUnserved([{ ip: X, note: 'no endpoint', services }]));
  assert.deepEqual(told.take(), [note('a', 'no endpoint'), note('b', 'no endpoint')]);
  runAllSteps(told.reporter.emitUnserved([{ ip: X, note: 'no endpoint', services }]));
  assert.deepEqual(told.take(), []);
  runAllSteps(
    told.reporter.emitUnserved([{ ip: X, note: 'all are drained', services: services.slice(0, 1) }]),
  );
  assert.deepEqual(told.take(), [note('a', 'all are drained')]);
  runAllSteps(told.reporter.emitUnserved([]));
  runAllSteps(told.reporter.emitUnserved([{ ip: X, note: 'no endpoint', services: services.slice(0, 1) }]));
  assert.deepEqual(told.take(), [note('a', 'no endpoint')]);
});

test('unserved() emits one event a step, only the last of thousands, and the rest after an early stop', () => {
  const told = new Told();
  const names = Array.from({ length: 2 * MAX_QUEUED_EVENTS }, (_, index) => `s${index}`);
  const addresses = [{ ip: X, note: 'no endpoint', services: names.map((name) => service(name)) }];
  const [first, ...rest] = names
    .slice(MAX_QUEUED_EVENTS)
    .map((name) => `${name}: Warning NoEligibleHost: no endpoint`);
  told.reporter.emitUnserved(addresses).next();
  assert.deepEqual(told.take(), [first]);
  runAllSteps(told.reporter.emitUnserved(addresses));
  assert.deepEqual(told.take(), rest);
  assert.equal(told.reporter.droppedEventCount, MAX_QUEUED_EVENTS);
});

test('unplacedVipNotes() and noTrafficNotes() give each Service the reason why its VIP does not serve it', () => {
  const services = new Map([service('a'), service('b')].map((each) => [each.key, each]));
  const [a, b] = [...services.keys()];
  assert.ok(a !== undefined && b !== undefined);
  const desired = [{ ip: X, services: [a, b] }];
  const unplaced = unplacedVipNotes([{ ip: X, reason: 'all are drained' }], desired, services);
  const names = (found: typeof unplaced) =>
    found.map((one) => [one.note, one.services.map(({ key }) => key)]);
  assert.deepEqual(names(unplaced), [[`no host announces ${X}: all are drained`, [a, b]]]);
  const passedOver = noTrafficNotes([{ ip: X, key: b, reason: 'no endpoint' }], services);
  assert.deepEqual(names(passedOver), [[`${X} does not serve this Service: no endpoint`, [b]]]);
});

test('a flood of Events from one namespace does not displace that of another', () => {
  const told = new Told();
  const flood = Array.from({ length: 2 * MAX_QUEUED_EVENTS }, (_, index) => service(`s${index}`));
  const services = [service('web', { namespace: 'shop' }), ...flood];
  runAllSteps(told.reporter.emitUnserved([{ ip: X, note: 'no endpoint', services }]));
  assert.equal(told.take()[0], 'web: Warning NoEligibleHost: no endpoint');
});
