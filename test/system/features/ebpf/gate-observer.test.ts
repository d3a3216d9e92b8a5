/** The gate as the observer of clients, with crafted packets. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { type TestContext, test } from 'node:test';
import type { SightingQuery } from '../../../../src/features/common/gate.ts';
import { PORT_TIMEOUTS_MS } from '../../../../src/features/common/observer.ts';
import { BOTH_FAMILIES, type Family } from '../../../../src/lib/ip.ts';
import { kernelBootTimeMs } from '../../../../src/sys/clock.ts';
import { ADDRESSES, host } from './gated-host.ts';
import { ACK, NO_EBPF, RST, SYN } from './packets.ts';

/** From the end of a frame to the byte with the length of its TCP header. */
const DATA_OFFSET_AT = -8;

function observingHost(t: TestContext, family: Family) {
  const gate = host(t, family);
  const startMs = kernelBootTimeMs();
  return {
    ...gate,
    /** Sends a SYN with TCP options, as clients do. */
    connect(clientPort: number, port = 80) {
      const frame = gate.frame(clientPort, SYN, { port });
      frame[frame.length + DATA_OFFSET_AT] = 0xa0;
      gate.run(frame);
    },
    seen: (kind: SightingQuery['kind']) =>
      gate.state
        .sightings({ kind }, startMs)
        .map(({ port, attempts }) => `${port}: ${attempts}`)
        .sort(),
  };
}

for (const family of BOTH_FAMILIES) {
  const { vip, stranger } = ADDRESSES[family];

  const answers: Readonly<Record<string, (gate: ReturnType<typeof observingHost>) => unknown>> = {
    'a SYN-ACK from the VIP': ({ reply }) => reply(1, SYN | ACK),
    'a SYN-ACK that still has the address of a local pod': ({ reply }) =>
      reply(1, SYN | ACK, { from: stranger }),
    "the client's ACK, if the SYN-ACK has left by another node": ({ send }) => send(1, ACK),
  };
  for (const [name, answer] of Object.entries(answers))
    test(`${family}: a port's attempts count until ${name}`, { skip: NO_EBPF }, (t) => {
      const gate = observingHost(t, family);
      gate.connect(1);
      gate.connect(2);
      gate.connect(3, 443);
      assert.deepEqual(gate.seen('unanswered'), ['443: 1', '80: 2']);
      answer(gate);
      assert.deepEqual([gate.seen('unanswered'), gate.seen('answered')], [['443: 1'], ['80: 0']]);
    });

  test(`${family}: a reset is no answer, nor is the SYN-ACK of another connection`, {
    skip: NO_EBPF,
  }, (t) => {
    const { connect, send, reply, seen } = observingHost(t, family);
    connect(1);
    reply(1, SYN | ACK, { offset: 2 ** 30 });
    reply(1, RST | ACK);
    send(1, RST);
    assert.deepEqual([seen('unanswered'), seen('answered')], [['80: 1'], []]);
  });

  test(`${family}: a probe is no client, but its answer counts`, { skip: NO_EBPF }, (t) => {
    const { send, reply, seen } = observingHost(t, family);
    send(1, SYN);
    assert.deepEqual([seen('unanswered'), seen('probed')], [[], ['80: 1']]);
    reply(1, SYN | ACK);
    assert.deepEqual(seen('answered'), ['80: 0']);
  });

  test(`${family}: a sighting can be read by its port until it expires`, { skip: NO_EBPF }, (t) => {
    const { connect, state, sizeOf } = observingHost(t, family);
    const beforeMs = kernelBootTimeMs();
    connect(1);
    const [afterMs, timeoutMs] = [kernelBootTimeMs(), PORT_TIMEOUTS_MS.unanswered];
    const ipsAt = (port: number, nowMs: number) =>
      state.sightings({ kind: 'unanswered', only: { ip: vip, port } }, nowMs).map(({ ip }) => ip);
    assert.deepEqual([ipsAt(80, beforeMs + timeoutMs - 2), ipsAt(443, afterMs)], [[vip], []]);
    assert.deepEqual([ipsAt(80, afterMs + timeoutMs + 2), sizeOf('unanswered')], [[], 0]);
  });
}

test("a process in a time namespace reads the gate's clock", { skip: NO_EBPF }, () => {
  const clock = new URL('../../../../src/sys/clock.ts', import.meta.url);
  const program = `import('${clock}').then(({ kernelBootTimeMs }) => console.log(String(kernelBootTimeMs())))`;
  const beforeMs = kernelBootTimeMs();
  const insideMs = Number(
    execFileSync('unshare', ['--time', '--boottime=86400', '--fork', process.execPath, '-e', program]),
  );
  assert.ok(beforeMs <= insideMs && insideMs <= kernelBootTimeMs(), `${insideMs} follows ${beforeMs}`);
});
