import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  initialSession,
  type SessionEffect,
  type SessionEvent,
  type SessionState,
  sessionDeadline,
  stepSession,
} from '../../../src/bgp/fsm.ts';
import { cease } from '../../../src/bgp/notification.ts';
import { encodeOpen } from '../../../src/bgp/open.ts';
import type { Asn } from '../../../src/bgp/types.ts';
import { instant } from '../../../src/lib/time.ts';
import { frame, fromHex, hex, OWN, ROUTER, sent, TestSession } from './support.ts';

const KEEPALIVE = hex(frame(4, ''));
const STATES = ['idle', 'connect', 'open-sent', 'open-confirm', 'established'] as const;
type Status = SessionState['status'];

const NOTHING: readonly string[] = [];
const MALFORMED = { code: 1, subcode: 1, data: new Uint8Array(0), detail: 'no BGP' };

/** Passes this time without a packet of the peer, in steps of the state machine's own deadlines. */
type Silence = { readonly silentMs: number };
type TableEvent = SessionEvent | { readonly bytes: string; readonly name?: string } | Silence;

/**
 * Each event in each state: the next state, and the driver's actions, with messages given by type. The events are those of
 * RFC 4271 8.1 for a session without the Active state, and lbd's own.
 */
const TABLE: readonly (readonly [TableEvent, Record<Status, string>])[] = [
  [
    { kind: 'started' },
    {
      idle: 'connect: connect',
      connect: 'connect',
      'open-sent': 'open-sent',
      'open-confirm': 'open-confirm',
      established: 'established',
    },
  ],
  [
    { kind: 'stopped', error: undefined },
    {
      idle: 'idle',
      connect: 'idle: close',
      'open-sent': 'idle: close',
      'open-confirm': 'idle: close',
      established: 'idle: close, down',
    },
  ],
  [
    { kind: 'stopped', error: cease(2, 'lbd is stopped') },
    {
      idle: 'idle',
      connect: 'idle: close',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'idle: 3, close',
      established: 'idle: 3, close, down',
    },
  ],
  [
    { kind: 'connected' },
    {
      idle: 'idle',
      connect: 'open-sent: 1',
      'open-sent': 'open-sent',
      'open-confirm': 'open-confirm',
      established: 'established',
    },
  ],
  [
    { kind: 'disconnected', reason: 'ECONNRESET' },
    {
      idle: 'idle',
      connect: 'idle: close',
      'open-sent': 'idle: close',
      'open-confirm': 'idle: close',
      established: 'idle: close, down',
    },
  ],
  [
    { kind: 'malformed', error: MALFORMED },
    {
      idle: 'idle',
      connect: 'idle: close',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'idle: 3, close',
      established: 'idle: 3, close, down',
    },
  ],
  [
    { kind: 'link-up' },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'open-sent',
      'open-confirm': 'open-confirm',
      established: 'established: 4',
    },
  ],
  [
    { kind: 'bfd-down' },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'open-sent',
      'open-confirm': 'open-confirm',
      established: 'idle: 3, close, down',
    },
  ],
  [
    { bytes: hex(encodeOpen(ROUTER)) },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'open-confirm: 4',
      'open-confirm': 'idle: 3, close',
      established: 'idle: 3, close, down',
    },
  ],
  [
    { bytes: KEEPALIVE },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'established: up',
      established: 'established',
    },
  ],
  [
    { bytes: hex(frame(2, '00000000')) },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'idle: 3, close',
      established: 'established',
    },
  ],
  [
    { bytes: hex(frame(5, '00020001')) },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'idle: 3, close',
      established: 'established: refresh',
    },
  ],
  [
    { bytes: hex(frame(3, '0604')) },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: close',
      'open-confirm': 'idle: close',
      established: 'idle: close, down',
    },
  ],
  [
    { bytes: hex(frame(3, '02010003')), name: 'NOTIFICATION of another version' },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: close',
      'open-confirm': 'idle: close',
      established: 'idle: close, down',
    },
  ],
  [
    { bytes: hex(frame(1, '03fc01005a0a00000100')), name: 'OPEN with an error' },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'idle: 3, close',
      established: 'idle: 3, close, down',
    },
  ],
  [
    { bytes: hex(frame(2, '00050000')), name: 'UPDATE with an error' },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'idle: 3, close',
      'open-confirm': 'idle: 3, close',
      established: 'idle: 3, close, down',
    },
  ],
  [
    // The keepalive timer: a third of the hold time.
    { silentMs: 3_000 },
    {
      idle: 'idle',
      connect: 'connect',
      'open-sent': 'open-sent',
      'open-confirm': 'open-confirm: 4',
      established: 'established: 4',
    },
  ],
  [
    // The connect timer. After it, the machine waits for the next attempt.
    { silentMs: 5_000 },
    {
      idle: 'idle',
      connect: 'idle: close',
      'open-sent': 'open-sent',
      'open-confirm': 'open-confirm: 4',
      established: 'established: 4',
    },
  ],
  [
    // The hold timer, which expires after three or four keepalives.
    { silentMs: 9_000 },
    {
      idle: 'idle',
      connect: 'connect: close, connect',
      'open-sent': 'open-sent',
      'open-confirm': 'idle: 4, 4, 4, 3, close',
      established: 'idle: 4, 4, 4, 3, close, down',
    },
  ],
  ...(['blocked', 'unblocked', 'time-passed'] as const).map(
    (kind) =>
      [
        { kind },
        Object.fromEntries(STATES.map((status) => [status, status])) as Record<Status, string>,
      ] as const,
  ),
];

function nameOf(event: TableEvent): string {
  if ('silentMs' in event) return `silence for ${event.silentMs} ms`;
  return 'bytes' in event
    ? (event.name ?? `message of type ${Number(event.bytes.slice(36, 38))}`)
    : event.kind;
}

function effectsOf(session: TestSession, event: TableEvent): readonly SessionEffect[] {
  if ('bytes' in event) return session.receive(fromHex(event.bytes));
  if (!('silentMs' in event)) return session.step(event);
  const until = session.now + event.silentMs;
  const effects: SessionEffect[] = [];
  for (let due = sessionDeadline(session.state); due <= until; due = sessionDeadline(session.state))
    effects.push(...session.after(due - session.now));
  return effects;
}

describe('the session machine', () => {
  for (const [event, outcomes] of TABLE) {
    for (const status of STATES) {
      const name = nameOf(event);
      test(`${name} in ${status} leads to "${outcomes[status]}"`, () => {
        const session = new TestSession().reach(status);
        const effects = effectsOf(session, event);
        const words = effects.map((effect) =>
          effect.kind === 'send' ? String(effect.bytes[18]) : effect.kind,
        );
        const outcome =
          words.length === 0 ? session.state.status : `${session.state.status}: ${words.join(', ')}`;
        assert.equal(outcome, outcomes[status]);
      });
    }
  }

  test('retries each second for the restart time, then at growing intervals of up to 10 s, and at once when the NIC comes up', () => {
    const session = new TestSession().reach('connect');
    const endMs = session.now + OWN.restartTimeMs + 3_000;
    const pauseMs = () => {
      session.step({ kind: 'disconnected', reason: 'ECONNREFUSED' });
      const pause = sessionDeadline(session.state) - session.now;
      assert.deepEqual(session.after(pause - 1), []);
      assert.deepEqual(session.after(1), [{ kind: 'connect' }]);
      return pause;
    };
    const within = (pause: number, most: number) =>
      assert.ok(pause <= most && pause >= 0.75 * most, `${pause} ms`);
    while (session.now < endMs) within(pauseMs(), 1_000);
    for (const most of [2_000, 4_000, 8_000, 10_000, 10_000]) within(pauseMs(), most);
    session.step({ kind: 'disconnected', reason: 'ENETDOWN' });
    assert.deepEqual(session.step({ kind: 'link-up' }), [{ kind: 'connect' }]);
  });

  test('retries after 1 s when an established session ends, whatever failed before', () => {
    const session = new TestSession().reach('connect');
    for (let count = 0; count < 5; count++) {
      session.step({ kind: 'disconnected', reason: 'ECONNREFUSED' });
      session.after(10_000);
    }
    session.reach('established').step({ kind: 'disconnected', reason: 'ECONNRESET' });
    assert.ok(sessionDeadline(session.state) - session.now <= 1_000);
  });

  test('waits longer each time the peer ends the session because of too many prefixes', () => {
    const session = new TestSession();
    const endAfter = (upMs: number, notification: string): number => {
      session.reach('established');
      session.now = instant(session.now + upMs);
      session.receive(frame(3, notification));
      return Math.round((sessionDeadline(session.state) - session.now) / 1_000);
    };
    const [tooMany, reset] = ['0601', '0604'];
    const within = (pauseS: number, mostS: number) =>
      assert.ok(pauseS <= mostS && pauseS >= 0.74 * mostS, `${pauseS} s of ${mostS}`);
    for (const mostS of [10, 20, 40, 60, 60]) {
      within(endAfter(1_000, tooMany), mostS);
      // An attempt that fails in between changes nothing.
      session.reach('connect').step({ kind: 'disconnected', reason: 'ECONNREFUSED' });
    }
    within(endAfter(60_001, tooMany), 10);
    within(endAfter(1_000, tooMany), 20);
    within(endAfter(1_000, reset), 1);
    within(endAfter(1_000, tooMany), 10);
  });

  test('uses the shorter hold time, and sends a keepalive in each third of it', () => {
    for (const [own, peer, agreed] of [
      [9_000, 90_000, 9_000],
      [90_000, 3_000, 3_000],
    ] as const) {
      const session = new TestSession({ own: { ...OWN, holdTimeMs: own }, peerAsn: undefined });
      session.reach('open-sent').receive(encodeOpen({ ...ROUTER, holdTimeMs: peer }));
      session.receive(fromHex(KEEPALIVE));
      let silentMs = 0;
      for (let count = 0; count < 20; count++) {
        const waitMs = sessionDeadline(session.state) - session.now;
        assert.ok(waitMs <= agreed / 3 && waitMs >= 0.74 * (agreed / 3), `${waitMs} ms of ${agreed}`);
        assert.deepEqual(sent(session.after(waitMs)), [KEEPALIVE]);
        silentMs += waitMs;
        session.receive(fromHex(KEEPALIVE));
      }
      assert.ok(silentMs > agreed);
    }
  });

  test('closes the session with Hold Timer Expired when the peer is silent for the hold time', () => {
    const session = new TestSession().reach('established');
    const upAt = session.now;
    let effects: readonly unknown[] = [];
    while (session.state.status === 'established')
      effects = session.after(sessionDeadline(session.state) - session.now);
    assert.equal(session.now - upAt, 9_000);
    assert.deepEqual(sent(effects as never), [hex(frame(3, '0400'))]);
  });

  test('reads the socket after a stall of this process before it expires the hold timer', () => {
    const session = new TestSession().reach('established');
    assert.deepEqual(sent(session.after(20_000)), [KEEPALIVE]);
    session.receive(fromHex(KEEPALIVE));
    assert.equal(session.after(1_000).length, 0);
    assert.equal(session.state.status, 'established');
    session.after(20_000);
    assert.deepEqual(sent(session.after(100)), [hex(frame(3, '0400'))]);
  });

  test('ends the session with a peer that reads nothing for twice the hold time, even if the peer sends', () => {
    const session = new TestSession().reach('established');
    session.step({ kind: 'blocked' });
    const fromMs = session.now;
    while (session.state.status === 'established') {
      session.receive(fromHex(KEEPALIVE));
      session.step({ kind: 'blocked' });
      session.after(Math.min(500, sessionDeadline(session.state) - session.now));
    }
    assert.equal(session.now - fromMs, 18_000);
    assert.match(session.state.lastEnd?.reason ?? '', /read nothing/);
  });

  test('expects the ASN that is configured', () => {
    const session = new TestSession({ own: OWN, peerAsn: 65_000 as Asn }).reach('open-sent');
    assert.deepEqual(sent(session.receive(encodeOpen(ROUTER))), [hex(frame(3, '0202'))]);
    assert.equal(session.state.lastEnd?.reason, 'the router has ASN 64513, expected 65000');
  });

  for (const [what, capabilities, families, isFourByteAsn] of [
    ['no capabilities', '00', ['v4'], false],
    ['IPv6 only', '08 02 06 0104 0002 0001', ['v6'], false],
    [
      'both families in two parameters, and a four-byte ASN',
      '16 02 06 0104 0001 0001 02 0c 0104 0002 0001 4104 0000fc01',
      ['v4', 'v6'],
      true,
    ],
    ['multicast only', '08 02 06 0104 0001 0002', [], false],
    ['a value in the reserved byte', '08 02 06 0104 0001 ff01', ['v4'], false],
    ['an unknown capability', '06 02 04 f002 beef', ['v4'], false],
    ['extended parameters', 'ff ff 000b 02 0008 0104 0002 0001 0200', ['v6'], false],
  ] as const) {
    test(`reads the capabilities of a peer with ${what}`, () => {
      const session = new TestSession().reach('open-sent');
      session.receive(frame(1, `04fc01005a0a000001${capabilities}`));
      assert.equal(session.state.status, 'open-confirm', session.state.lastEnd?.reason ?? '');
      const { peer } = session.state as Extract<SessionState, { status: 'open-confirm' }>;
      assert.deepEqual([peer.families, peer.isFourByteAsn], [families, isFourByteAsn]);
    });
  }

  test("keeps the peer's last NOTIFICATION as the cause until a session is up", () => {
    const session = new TestSession().reach('established');
    session.receive(frame(3, '0601 0001 01 00000064'));
    const refusal = 'the peer closed the session: accepts at most 100 IPv4 prefixes';
    for (let count = 0; count < 3; count++) {
      session.after(10_000);
      session.reach('open-sent').step({ kind: 'disconnected', reason: 'the peer closed the connection' });
      const { reason } = session.state.lastEnd ?? {};
      assert.equal(reason, `${refusal}; since then: the peer closed the connection`);
    }
    session.after(10_000);
    session.reach('established').step({ kind: 'disconnected', reason: 'ECONNRESET' });
    assert.equal(session.state.lastEnd?.reason, 'ECONNRESET');
  });

  test('keeps the error that lbd found in an OPEN, whatever the peer does later', () => {
    const session = new TestSession({ own: OWN, peerAsn: 65_000 as Asn }).reach('open-sent');
    session.receive(encodeOpen(ROUTER));
    const cause = 'the router has ASN 64513, expected 65000';
    const closed = 'the peer closed the connection';
    for (const [ending, reason] of [
      [() => session.step({ kind: 'disconnected', reason: closed }), closed],
      // Cease, Connection Rejected.
      [() => session.receive(frame(3, '0605')), 'the peer closed the session: ceased: connection rejected'],
    ] as const) {
      session.after(10_000);
      session.reach('open-sent');
      ending();
      assert.equal(session.state.lastEnd?.reason, `${cause}; since then: ${reason}`);
      assert.deepEqual(session.state.lastEnd.cause, { text: cause, setting: 'asn' });
    }
  });

  test('hints at a wrong password when the connection times out', () => {
    for (const [hasPassword, hint] of [
      [true, 'have a different password for this host, or none'],
      [false, 'expect a password'],
    ] as const) {
      const session = new TestSession({ own: OWN, peerAsn: undefined, hasPassword }).reach('connect');
      session.after(5_000);
      const reason = `no response within 5 s: the router may be down, or ${hint}`;
      assert.equal(session.state.lastEnd?.reason, reason);
    }
  });

  test("reconnects within a second after the router's graceful restart time expires", () => {
    const broken = new TestSession().reach('established');
    broken.step({ kind: 'disconnected', reason: 'ECONNRESET' });
    // The other lbd was killed, and this one is the next.
    for (const session of [new TestSession(), broken]) {
      // As FRR 10 does with a dynamic neighbour: it closes each connection until the restart time is over.
      const keptUntil = session.now + OWN.restartTimeMs;
      session.reach('connect');
      while (session.now < keptUntil) {
        session.reach('open-sent').step({ kind: 'disconnected', reason: 'the peer closed the connection' });
        assert.match(session.state.lastEnd?.reason ?? '', /while it keeps the routes of the last session$/);
        session.after(sessionDeadline(session.state) - session.now);
      }
      assert.equal(session.state.status, 'connect');
      assert.ok(session.now - keptUntil <= 1_000, `${session.now - keptUntil} ms`);
    }
  });

  test('sends all routes again for a ROUTE-REFRESH with filters', () => {
    const session = new TestSession().reach('established');
    // Immediate, and one entry of the type 64.
    const effects = session.receive(frame(5, '0001 00 01 01 40 0001 80'));
    assert.deepEqual(effects, [{ kind: 'refresh', family: 'v4' }]);
    assert.deepEqual(session.receive(frame(5, '0001 07 01 ff')), [], 'an unknown subtype');
  });

  test('names a likely cause when the peer closes the connection instead of sending an OPEN', () => {
    const session = new TestSession().reach('open-sent');
    session.now = instant(session.now + 20_000);
    session.step({ kind: 'disconnected', reason: 'the peer closed the connection' });
    assert.equal(
      session.state.lastEnd?.reason,
      'the peer closed the connection: the router may not have this host configured as a neighbour',
    );
  });

  test('reports the reason as text when the peer closes the session', () => {
    const cases = [
      ['0601 0001 01 00000064', 'accepts at most 100 IPv4 prefixes'],
      ['0602 05 68656c6c6f', 'ceased: administrative shutdown, "hello"'],
      ['0602 09 746f6b656e3d616263', 'ceased: administrative shutdown, "token=(removed)"'],
      ['0202', 'expects a different ASN for this host'],
      ['0201 0003', 'supports BGP up to version 3'],
      ['0206', 'unacceptable hold time: set a longer hold_time, such as "90s"'],
      ['060a', 'ceased: BFD down'],
      ['0400', 'hold timer expired'],
      ['63ff', 'error 99: subcode 255'],
      ['0602 ff 00', 'ceased: administrative shutdown'],
    ] as const;
    for (const [body, text] of cases) {
      const session = new TestSession().reach('established');
      assert.deepEqual(sent(session.receive(frame(3, body))), NOTHING);
      assert.equal(session.state.lastEnd?.reason, `the peer closed the session: ${text}`);
    }
  });
});

test('a deferred session has no timer, and retries quickly while it takes over from another program', () => {
  const now = instant(0);
  const stateAfter = (isTakingOver: boolean, event: SessionEvent) => {
    const context = { now, random: () => 0, settings: { own: OWN, peerAsn: undefined, isTakingOver } };
    const { state } = stepSession({ ...initialSession(now), failures: 9 }, { kind: 'started' }, context);
    return stepSession(state, event, context).state;
  };
  assert.deepEqual(stateAfter(false, { kind: 'deferred' }), initialSession(now));
  const refused = { kind: 'disconnected', reason: 'connection refused' } as const;
  assert.equal(sessionDeadline(stateAfter(true, refused)), 100);
  assert.equal(sessionDeadline(stateAfter(false, refused)), 1_000);
  assert.equal(sessionDeadline(stateAfter(true, { kind: 'malformed', error: MALFORMED })), 1_000);
});
