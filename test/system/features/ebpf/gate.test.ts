/** The gate in the kernel, with crafted packets. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_FORWARDED_TTL, RETURNED_TTL } from '../../../../src/features/common/passing-rules.ts';
import { MAX_ESTABLISHED, MAX_HANDSHAKES, MAX_IDLE_S } from '../../../../src/features/ebpf/gate-maps.ts';
import { REDIRECT_MARK } from '../../../../src/features/ebpf/guard-table.ts';
import { MAX_SILENCE_S } from '../../../../src/features/ebpf/io/gate-state.ts';
import { hostPrefixOf, type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { ADDRESSES, FAR, flood, host } from './gated-host.ts';
import { ACK, FIN, NIC, NO_EBPF, RST, START_S, SYN } from './packets.ts';

for (const family of ['v4', 'v6'] as const) {
  const { vip, client, stranger } = ADDRESSES[family];

  test(`${family}: a connection that began here goes to Cilium until its end, and any other to the stack`, {
    skip: NO_EBPF,
  }, (t) => {
    const { open, send, lastMark } = host(t, family);
    assert.equal(open(1), 'cilium cilium');
    for (const flags of [ACK, FIN | ACK, ACK, RST]) {
      assert.equal(send(1, flags, { offset: 70_000_000 }), 'cilium');
      assert.equal(send(2, flags), 'stack');
      assert.equal(lastMark(), 0);
    }
  });

  test(`${family}: Cilium gets whatever is not a TCP packet for a Service's port on this host`, {
    skip: NO_EBPF,
  }, (t) => {
    const { send, frame, run } = host(t, family);
    assert.equal(send(1, ACK, { port: 22 }), 'cilium');
    assert.equal(send(1, ACK, { to: stranger }), 'cilium');
    for (const protocol of [0, 17, 44, 132]) assert.equal(send(1, ACK, { protocol }), 'cilium');
    assert.equal(run(frame(1, ACK).fill(2, 0, 6)), 'cilium', "another host's MAC");
    for (let cut = 7; cut <= 20; cut++) assert.equal(run(frame(1, ACK).subarray(0, -cut)), 'cilium');
    assert.equal(send(1, ACK), 'stack');
  });

  test(`${family}: without a previous owner on this NIC, the gate learns an unknown connection`, {
    skip: NO_EBPF,
  }, (t) => {
    const { state, send } = host(t, family);
    state.apply({ movedVips: [{ ip: vip, ifIndex: NIC + 1 }] });
    assert.equal(send(1, ACK), 'cilium');
    state.apply({ movedVips: [{ ip: vip, ifIndex: NIC }] });
    assert.deepEqual([send(1, ACK), send(2, ACK)], ['cilium', 'stack']);
    state.apply({ movedVips: [] });
    assert.equal(send(2, ACK), 'cilium', 'the previous owner has died');
  });

  test(`${family}: a packet that no host knows returns to Cilium, and so does the rest of its connection`, {
    skip: NO_EBPF,
  }, (t) => {
    const { send } = host(t, family);
    assert.deepEqual(
      [64, RETURNED_TTL + 1, RETURNED_TTL, 64].map((ttl) => send(1, ACK, { ttl })),
      ['stack', 'stack', 'cilium', 'cilium'],
    );
  });

  test(`${family}: nothing is forwarded that could be older than the gate`, { skip: NO_EBPF }, (t) => {
    const { send, track } = host(t, family, { isHeld: true, owner: 'self' });
    const fromClientAndHost = (port: number) => [
      send(port, ACK, { ttl: MAX_FORWARDED_TTL + 1 }),
      send(port + 1, ACK, { ttl: MAX_FORWARDED_TTL }),
    ];
    track({ isHeld: true, owner: 'self' });
    assert.deepEqual(fromClientAndHost(10), ['cilium', 'cilium']);
    track({ owner: 'other' });
    assert.deepEqual(fromClientAndHost(20), ['stack', 'cilium']);
    track({ isHeld: true, owner: 'self' });
    track({ owner: 'other' });
    assert.deepEqual(fromClientAndHost(30), ['stack', 'stack']);
  });

  test(`${family}: a connection keeps its path when a node dies and when it returns`, {
    skip: NO_EBPF,
  }, (t) => {
    const { open, send, redirect, lastMark, state } = host(t, family);
    state.apply({ movedVips: [] });
    open(1);
    redirect(80);
    assert.equal(open(2), 'stack stack');
    assert.equal(open(3, { port: 443 }), 'cilium cilium', 'the table has no rule for this port');
    assert.deepEqual([send(1, SYN), send(1, ACK)], ['cilium', 'cilium'], 'a late copy of the SYN');
    assert.deepEqual([send(4, SYN), lastMark()], ['stack', REDIRECT_MARK]);
    assert.equal(send(5, SYN | ACK), 'cilium');
    redirect();
    assert.deepEqual([send(2, ACK), send(2, FIN | ACK), send(2, ACK), send(4, ACK)], Array(4).fill('stack'));
    assert.equal(open(2, { offset: 200_000 }), 'cilium cilium', 'the next connection from that port');
  });

  test(`${family}: only clients in the source ranges bypass Cilium, also after the ranges have changed`, {
    skip: NO_EBPF,
  }, (t) => {
    const { open, send, redirect, track } = host(t, family);
    track({ sources: [prefixOf(client, family === 'v4' ? 25 : 121)] });
    redirect(80);
    assert.deepEqual([open(1), open(1, { from: stranger })], ['stack stack', 'cilium cilium']);
    track({ sources: [hostPrefixOf(stranger)] });
    assert.equal(send(1, ACK), 'cilium');
    track({ sources: [] });
    assert.equal(open(2, { from: stranger }), 'cilium cilium');
  });

  test(`${family}: handshakes that the client never finishes cost no credit`, { skip: NO_EBPF }, (t) => {
    const { send, reply, redirect, state, counts } = host(t, family);
    redirect(80);
    for (let port = 1; port <= 1_000; port++) {
      assert.equal(send(port, SYN), 'stack');
      reply(port, SYN | ACK);
    }
    assert.deepEqual([state.unansweredVips, counts().served], [[], 0]);
  });

  for (const [source, from] of Object.entries({ 'the VIP': vip, 'a local pod': stranger }))
    test(`${family}: a FIN or RST from ${source} removes its connection, and no other`, {
      skip: NO_EBPF,
    }, (t) => {
      const { open, send, reply, redirect, state, counts, sizeOf } = host(t, family);
      state.apply({ movedVips: [] });
      redirect(80);
      open(99);
      for (const [port, flags] of [RST, RST | ACK, FIN | ACK].entries()) {
        open(port);
        reply(port, flags, { from });
        assert.equal(send(port, ACK), 'stack', 'a packet in flight keeps its path');
        reply(99, flags, { from, sequence: 1, offset: FAR });
        reply(99, flags, { from: stranger, sequence: FAR });
      }
      reply(99, ACK, { from });
      state.setTime(START_S + MAX_IDLE_S);
      runAllSteps(state.expire());
      assert.deepEqual([sizeOf('established'), sizeOf('clients'), counts().dependent], [1, 1, 1]);
      state.setTime(START_S + MAX_IDLE_S + 1);
      runAllSteps(state.expire());
      assert.equal(sizeOf('clients'), 0);
    });

  test(`${family}: an ICMP error about the path MTU follows its connection`, { skip: NO_EBPF }, (t) => {
    const { open, redirect, tooBig, state } = host(t, family);
    open(1);
    redirect(80);
    open(2);
    assert.deepEqual([tooBig(1), tooBig(2), tooBig(3)], ['cilium', 'stack', 'stack']);
    assert.equal(tooBig(2, client), 'cilium', 'it is not addressed to the VIP');
    assert.equal(tooBig(2, vip, [3, 1]), 'cilium', 'it is another error');
    state.apply({ movedVips: [] });
    assert.deepEqual([tooBig(2), tooBig(3)], ['stack', 'cilium']);
  });
}

test('an IPv6 address with the bytes of an IPv4 VIP is not that VIP', { skip: NO_EBPF }, (t) => {
  const { send } = host(t, 'v4');
  for (const to of ['c000:2c8::', '::ffff:c000:2c8'] as Ip[])
    assert.equal(send(1, ACK, { from: ADDRESSES.v6.client, to }), 'cilium');
});

test('IPv4 packets with options, and fragments, follow their connection', { skip: NO_EBPF }, (t) => {
  const { open, send } = host(t, 'v4');
  open(1);
  assert.deepEqual([send(1, ACK, { optionWords: 2 }), send(2, ACK, { optionWords: 2 })], ['cilium', 'stack']);
  const fragments = (port: number) => [
    send(port, ACK, { fragment: 0x2000, id: 7 }),
    send(99, SYN, { fragment: 100, id: 7 }),
  ];
  assert.deepEqual([...fragments(2), ...fragments(1)], ['stack', 'stack', 'cilium', 'cilium']);
  assert.equal(send(2, ACK, { fragment: 100, id: 8 }), 'cilium');
});

test("another host's connection is forwarded although this host has had one with the same ports", {
  skip: NO_EBPF,
}, (t) => {
  const { open, send } = host(t, 'v4');
  open(1);
  send(1, FIN | ACK);
  open(2);
  send(3, SYN);
  for (const port of [1, 2, 3]) assert.equal(send(port, ACK, { offset: FAR }), 'stack');
  assert.equal(send(2, ACK), 'cilium', 'a stray packet does not replace an open connection');
});

test("the RST that answers a pod's challenge ACK takes the path of the SYN", { skip: NO_EBPF }, (t) => {
  const { send, open, redirect } = host(t, 'v4');
  send(1, FIN | ACK, { offset: FAR });
  assert.deepEqual([send(1, SYN), send(1, RST, { offset: FAR })], ['cilium', 'cilium']);
  redirect(80);
  assert.deepEqual([send(2, SYN), send(2, RST, { offset: FAR }), open(2)], ['stack', 'stack', 'stack stack']);
});

test('a retransmitted SYN tries the other path while a node is dead', { skip: NO_EBPF }, (t) => {
  const { send, redirect } = host(t, 'v4');
  send(1, SYN);
  redirect(80);
  assert.deepEqual([send(1, SYN), send(1, SYN), send(1, ACK)], ['stack', 'cilium', 'cilium']);
});

test('the gate stops redirecting to a port whose SYNs get no answer', { skip: NO_EBPF }, (t) => {
  const { open, send, redirect, state } = host(t, 'v4');
  const redirected = (firstPort: number) =>
    Array.from({ length: 500 }, (_, at) => send(firstPort + at, SYN)).filter((to) => to === 'stack').length;
  redirect(80);
  assert.equal(redirected(1_000), 8);
  redirect(80, 443);
  assert.deepEqual([redirected(2_000), state.unansweredVips], [0, [ADDRESSES.v4.vip]]);
  send(1_000, ACK);
  for (let port = 10_000; port < 12_000; port++) assert.equal(open(port), 'stack stack');
  assert.deepEqual([state.unansweredVips, redirected(3_000)], [[], 257]);
});

test('an answer earns credit only once', { skip: NO_EBPF }, (t) => {
  const { send, reply, redirect } = host(t, 'v4');
  redirect(80);
  send(1, SYN);
  for (let copy = 0; copy < 5; copy++) reply(1, SYN | ACK);
  send(1, ACK);
  assert.equal(Array.from({ length: 50 }, (_, at) => send(2 + at, SYN)).indexOf('cilium'), 9);
});

test('without credit, a SYN that got no answer through Cilium is redirected, and its answer restores the credit', {
  skip: NO_EBPF,
}, (t) => {
  const gate = host(t, 'v4');
  gate.redirect(80);
  flood(gate, 100, SYN);
  gate.send(1, SYN);
  gate.reply(1, SYN | ACK);
  assert.equal(gate.send(1, SYN), 'cilium', 'Cilium has chosen a live pod');
  assert.deepEqual([gate.send(2, SYN), gate.open(2), gate.open(3)], ['cilium', 'stack stack', 'stack stack']);
});

test('a forward chain that rejects gets ever fewer trials, and redirects resume when it accepts', {
  skip: NO_EBPF,
}, (t) => {
  const gate = host(t, 'v4');
  const tick = (second: number) => {
    gate.state.setTime(START_S + second);
    gate.state.grantTrials();
  };
  gate.redirect(80);
  flood(gate, 8, SYN);
  const trials = [];
  for (let second = 0; second < 200; second++) {
    tick(second);
    assert.deepEqual(gate.state.unansweredVips, [ADDRESSES.v4.vip]);
    if (gate.send(1_000 + second, SYN) === 'cilium') continue;
    gate.reply(1_000 + second, RST | ACK);
    trials.push(second);
  }
  assert.deepEqual(trials, [2, 6, 14, 30, 62, 126, 190]);
  tick(254);
  assert.deepEqual(
    [gate.open(1), gate.open(2), gate.state.unansweredVips],
    ['stack stack', 'stack stack', []],
  );
});

test('the gate stops redirecting if only the local half of the pods answers', { skip: NO_EBPF }, (t) => {
  const { open, send, redirect } = host(t, 'v4');
  redirect(80);
  const lost = Array.from({ length: 100 }, (_, at) => [open(1_000 + at), send(2_000 + at, SYN)]).filter(
    ([, path]) => path === 'stack',
  );
  assert.equal(lost.length, 11);
});

test('floods of SYNs and of ACKs change the path of no established connection', { skip: NO_EBPF }, (t) => {
  const gate = host(t, 'v4');
  gate.open(1);
  gate.redirect(80);
  gate.open(2);
  for (const port of [1, 2, 3]) gate.send(port, SYN, { offset: FAR });
  const paths = () => [1, 2, 3].map((port) => gate.send(port, ACK));
  assert.deepEqual(paths(), ['cilium', 'stack', 'stack']);
  flood(gate, 2 * MAX_HANDSHAKES, SYN);
  flood(gate, MAX_HANDSHAKES / 4, ACK);
  assert.deepEqual(paths(), ['cilium', 'stack', 'stack']);
  gate.state.apply({ movedVips: [] });
  assert.equal(gate.send(2, ACK), 'stack');
});

test('after a connection has not fitted into the map, unknown packets go to Cilium until it would have expired', {
  skip: NO_EBPF,
}, (t) => {
  const gate = host(t, 'v4');
  gate.send(1, ACK);
  flood(gate, MAX_ESTABLISHED, SYN, ACK);
  assert.deepEqual([gate.state.hasOverflowed, gate.counts().served], [false, MAX_ESTABLISHED]);
  assert.equal(gate.open(2), 'cilium cilium');
  gate.redirect(80);
  runAllSteps(gate.state.expire());
  assert.deepEqual(
    [gate.state.hasOverflowed, gate.send(1, ACK), gate.send(3, ACK), gate.open(4)],
    [true, 'stack', 'cilium', 'cilium cilium'],
  );
  gate.state.setTime(START_S + MAX_IDLE_S + 1);
  runAllSteps(gate.state.expire());
  assert.deepEqual(
    [gate.send(5, ACK), gate.open(6), gate.state.hasOverflowed],
    ['stack', 'stack stack', false],
  );
});

test('a port counts as fully known once all older connections would have expired', { skip: NO_EBPF }, (t) => {
  const held = { isHeld: true, owner: 'self' } as const;
  const { state, track, send } = host(t, 'v4', held);
  state.setTime(START_S + MAX_IDLE_S + 1);
  track(held);
  assert.equal(send(1, ACK, { ttl: MAX_FORWARDED_TTL }), 'stack');
});

test('a list of ports removes the others only if it is complete', { skip: NO_EBPF }, (t) => {
  const { state, send } = host(t, 'v4');
  state.apply({ tracked: { services: [], isComplete: false } });
  assert.equal(send(1, ACK), 'stack');
  state.apply({ tracked: { services: [], isComplete: true } });
  assert.equal(send(1, ACK), 'cilium');
});

test('count() finds the connections that a drain waits for, and those that depend on the gate', {
  skip: NO_EBPF,
}, (t) => {
  const { state, open, send, redirect, counts } = host(t, 'v6');
  open(1);
  send(2, ACK);
  redirect(80);
  open(3);
  assert.deepEqual(counts(), { served: 2, dependent: 2 });
  assert.equal(runAllSteps(state.count(new Set([ADDRESSES.v4.vip]))).served, 0);
  send(2, FIN | ACK);
  assert.equal(counts().dependent, 2, 'it may be half closed');
  state.setTime(START_S + MAX_SILENCE_S + 1);
  send(1, ACK);
  assert.deepEqual(counts(), { served: 1, dependent: 1 });
});

test('for a while after a VIP has arrived, connections that have not sent a packet may depend on the gate', {
  skip: NO_EBPF,
}, (t) => {
  const { state, track, counts } = host(t, 'v4', { owner: 'other' });
  assert.equal(counts().dependent, 0);
  track({ owner: 'self', arrivedAtS: START_S });
  state.setTime(START_S + MAX_SILENCE_S);
  track({ owner: 'self' });
  assert.ok(counts().dependent > 0);
  state.setTime(START_S + MAX_SILENCE_S + 1);
  assert.equal(counts().dependent, 0);
});

test('the packets of the source filter test do not become a connection that a drain waits for', {
  skip: NO_EBPF,
}, (t) => {
  const { send, counts } = host(t, 'v4');
  assert.deepEqual([send(9, ACK, { ttl: 1 }), send(9, ACK, { ttl: 1 })], ['cilium', 'cilium']);
  assert.equal(counts().served, 0);
});

test('a closed port forwards only the connections that it has forwarded before, and only they depend on the gate', {
  skip: NO_EBPF,
}, (t) => {
  const { track, send, counts } = host(t, 'v4', { owner: 'other' });
  const arrived = { owner: 'self', arrivedAtS: START_S + 1 } as const;
  track(arrived);
  assert.equal(send(1, ACK), 'stack');
  track({ ...arrived, isClosed: true });
  assert.deepEqual([send(1, ACK), send(2, ACK), counts().dependent], ['stack', 'cilium', 1]);
  track(arrived);
  assert.equal(send(3, ACK), 'stack');
});

test('a drain waits for a half-closed connection while it sends packets, but not for a closed one', {
  skip: NO_EBPF,
}, (t) => {
  const { state, open, send, counts } = host(t, 'v4');
  for (const port of [1, 2]) {
    open(port);
    send(port, FIN | ACK);
    send(port, ACK);
  }
  state.setTime(START_S + 2);
  send(1, ACK);
  assert.equal(counts().served, 1);
  state.setTime(START_S + 10);
  assert.equal(counts().served, 0);
});
