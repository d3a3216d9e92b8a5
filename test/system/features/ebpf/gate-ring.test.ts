/** The gate's part in the ring, with crafted packets. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { MIN_FORWARDED_TTL } from '../../../../src/features/common/passing-rules.ts';
import { portKey } from '../../../../src/features/ebpf/gate-maps.ts';
import { MAX_SILENCE_S } from '../../../../src/features/ebpf/io/gate-state.ts';
import { MAX_UNKNOWN_PER_S } from '../../../../src/features/routed-connections/ring-table.ts';
import { BOTH_FAMILIES, type Family } from '../../../../src/lib/ip.ts';
import { kernelBootTimeMs } from '../../../../src/sys/clock.ts';
import { ADDRESSES, host } from './gated-host.ts';
import { ACK, NIC, NO_EBPF, START_S } from './packets.ts';

const [ON_ITS_WAY, RETURNED] = [{ ttl: 161 }, { ttl: 160 }];

function ringHost(t: TestContext, family: Family) {
  const gate = host(t, family, {});
  const ports = [80, 443].map((port) => ({ ip: ADDRESSES[family].vip, port }));
  const setRing = (isDelayed = false, ifIndex = NIC, isJoining = false) =>
    gate.state.apply({ [`${family}Ring`]: { ports, nics: [{ ifIndex, isDelayed }], isJoining } });
  gate.state.apply({ movedVips: [] });
  setRing();
  return { ...gate, setRing };
}

for (const family of BOTH_FAMILIES) {
  test(`${family}: a packet goes on until a host knows it, or else to the first host's Cilium`, {
    skip: NO_EBPF,
  }, (t) => {
    const { open, send, state } = ringHost(t, family);
    assert.equal(open(1), 'cilium cilium');
    assert.deepEqual([send(1, ACK, ON_ITS_WAY), send(2, ACK, ON_ITS_WAY)], ['cilium', 'stack']);
    assert.deepEqual([send(3, ACK), send(3, ACK, RETURNED), send(3, ACK)], ['stack', 'cilium', 'cilium']);
    assert.equal(send(4, ACK, { ttl: MIN_FORWARDED_TTL }), 'cilium');
    assert.deepEqual(state.ringCounts[family], { delivered: 1, unknown: 1, limited: 0 });
  });

  test(`${family}: a connection that comes through the ring depends on the gate`, { skip: NO_EBPF }, (t) => {
    const { open, send, counts, state } = ringHost(t, family);
    open(1);
    send(2, ACK, ON_ITS_WAY);
    send(3, ACK);
    send(3, ACK, RETURNED);
    assert.equal(counts().dependent, 0, 'stray packets do not');
    send(1, ACK, ON_ITS_WAY);
    assert.equal(counts().dependent, 1);
    state.setTime(START_S + MAX_SILENCE_S + 1);
    assert.equal(counts().dependent, 0);
  });

  test(`${family}: during a delay, Cilium gets no packet that it could reset`, { skip: NO_EBPF }, (t) => {
    const { send, setRing } = ringHost(t, family);
    setRing(true);
    assert.deepEqual([send(1, ACK), send(1, ACK, RETURNED)], ['stack', 'stack']);
    setRing(false);
    assert.equal(send(1, ACK), 'stack', 'its host may have returned');
  });

  test(`${family}: a host that is joining passes packets on, but begins no round`, { skip: NO_EBPF }, (t) => {
    const { send, setRing } = ringHost(t, family);
    setRing(false, NIC, true);
    assert.deepEqual([send(1, ACK, ON_ITS_WAY), send(2, ACK)], ['stack', 'cilium']);
  });

  test(`${family}: so does a gate that a host firewall has closed`, { skip: NO_EBPF }, (t) => {
    const { send, track } = ringHost(t, family);
    track({ isClosed: true });
    assert.deepEqual([send(1, ACK, ON_ITS_WAY), send(2, ACK)], ['stack', 'cilium']);
  });

  test(`${family}: only the ring's own settings close it, and it carries no ICMP error`, {
    skip: NO_EBPF,
  }, (t) => {
    const { send, state, setRing, tooBig } = ringHost(t, family);
    state.apply({ movedVips: [], [family === 'v4' ? 'v6Ring' : 'v4Ring']: { ports: [], nics: [] } });
    assert.deepEqual([send(1, ACK), tooBig(1), tooBig(2)], ['stack', 'cilium', 'cilium']);
    setRing(false, NIC + 1);
    assert.equal(send(1, ACK), 'cilium');
  });
}

test('packets that return in a flood stop the rounds of their port only', { skip: NO_EBPF }, (t) => {
  const { send, mapOf, setRing, state } = ringHost(t, 'v4');
  // The test fills the token bucket itself, so that it does not depend on this machine's speed.
  const key = portKey(ADDRESSES.v4.vip, 80);
  const timesMs = () =>
    Array.from(
      new BigUint64Array(mapOf('ringPorts').get(key)?.buffer ?? assert.fail()),
      (ns) => Number(ns) / 1e6,
    );
  const setTimesMs = (...times: number[]) =>
    mapOf('ringPorts').set(
      key,
      new Uint8Array(BigUint64Array.from(times, (ms) => BigInt(Math.round(ms * 1e6))).buffer),
    );
  /** Sends a returned packet, and asserts that one of the port's times is then this far ahead. */
  const assertReturnSets = (clientPort: number, index: number, aheadMs: number) => {
    const beforeMs = kernelBootTimeMs();
    send(clientPort, ACK, RETURNED);
    const atMs = (timesMs()[index] ?? 0) - aheadMs;
    assert.ok(beforeMs <= atMs && atMs <= kernelBootTimeMs(), `${atMs} follows ${beforeMs}`);
  };

  assert.deepEqual([send(1, ACK), send(2, ACK, ON_ITS_WAY), timesMs()], ['stack', 'stack', [0, 0]]);
  assertReturnSets(3, 0, 1_000 / MAX_UNKNOWN_PER_S);
  assert.equal(timesMs()[1], 0);
  const laterMs = kernelBootTimeMs() + 3_600_000;
  setTimesMs(laterMs, 0);
  assertReturnSets(4, 1, 1_000);

  setTimesMs(laterMs, laterMs);
  setRing();
  assert.deepEqual(
    [send(5, ACK), send(6, ACK, ON_ITS_WAY), send(7, ACK, { port: 443 })],
    ['cilium', 'stack', 'stack'],
  );
  assert.equal(state.ringCounts.v4.limited, 1);
});
