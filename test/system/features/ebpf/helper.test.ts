/** The helper with real links, on the loopback link of the test's own network namespace. */

import assert from 'node:assert/strict';
import { closeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { MAP_SPECS, MAX_NICS } from '../../../../src/features/ebpf/gate-maps.ts';
import { Helper, type HelperOptions, RETRY_AFTER_S } from '../../../../src/features/ebpf/io/helper.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { bpf, EbpfMap } from '../../../../src/sys/ebpf.ts';
import { createShelf, readShelf, writeShelf } from '../../../../src/sys/sockets/descriptor-shelf.ts';
import { DEFAULT_AGENT_SETTINGS } from '../../../support/stand-ins/cilium-agent.ts';
import { NIC, NO_EBPF } from './packets.ts';

assert.ok(
  NO_EBPF || process.env['LBD_OWN_NETWORK'],
  'run this file with "make test ONLY=…", which gives it a network namespace',
);

const BPF_PROG_QUERY = 16;
const BPF_LINK_DETACH = 34;
const BPF_TCX_INGRESS = 46;
const BPF_TCX_EGRESS = 47;
const VIP = '192.0.2.200' as Ip;

function attachedPrograms(hook = BPF_TCX_INGRESS): readonly number[] {
  const ids = new Uint32Array(8);
  bpf(BPF_PROG_QUERY, { 0: NIC, 4: hook, 16: new Uint8Array(ids.buffer), 24: ids.length });
  return [...ids].filter((id) => id !== 0);
}

function newShelf(t: TestContext): number {
  const shelf = createShelf();
  t.after(() => {
    closeSync(shelf);
    assert.deepEqual(
      [...attachedPrograms(), ...attachedPrograms(BPF_TCX_EGRESS)],
      [],
      'the programs leave with the shelf',
    );
  });
  return shelf;
}

function helperOn(shelf: number, options: Partial<HelperOptions> = {}): Helper {
  const queryAgent = async () => ok(DEFAULT_AGENT_SETTINGS);
  return new Helper({
    shelf,
    readEnabled: () => ok('auto'),
    queryAgent,
    kernelRelease: '6.6.0',
    nowS: () => 1,
    ...options,
  });
}

/** One life of a helper, with one request. */
async function serve(helper: Helper, request: Parameters<Helper['handle']>[0] = { nics: [NIC] }) {
  await helper.pollAgent();
  const report = runAllSteps(helper.handle(request));
  helper.close();
  return report;
}

function withShelved<Value>(shelf: number, use: (link: number, maps: readonly number[]) => Value): Value {
  const [link = -1, ...maps] = readShelf(shelf)?.fds ?? [];
  const value = use(link, maps);
  for (const fd of [link, ...maps]) closeSync(fd);
  return value;
}

function sizeOf(shelf: number, name: keyof typeof MAP_SPECS): number | undefined {
  const index = Object.keys(MAP_SPECS).indexOf(name);
  return withShelved(
    shelf,
    (_, maps) =>
      EbpfMap.adopt(MAP_SPECS[name], maps[index] ?? -1)
        ?.entries()
        .toArray().length,
  );
}

test("the next helper replaces the program, and keeps the maps and the agent's last answer, but no redirect", {
  skip: NO_EBPF,
}, async (t) => {
  const shelf = newShelf(t);
  await serve(helperOn(shelf), {
    nics: [NIC],
    movedVips: [{ ip: VIP, ifIndex: NIC }],
    redirects: [{ vip: VIP, port: 80 }],
  });
  const [first] = attachedPrograms();
  assert.deepEqual([typeof first, sizeOf(shelf, 'redirects')], ['number', 0]);
  const report = await serve(helperOn(shelf, { queryAgent: async () => fail('restarting') }));
  assert.deepEqual([report.agent, report.error, report.nics], [DEFAULT_AGENT_SETTINGS, undefined, [NIC]]);
  assert.deepEqual([attachedPrograms().map((id) => id === first), sizeOf(shelf, 'movedVips')], [[false], 1]);
  await serve(helperOn(shelf), { nics: [] });
  assert.deepEqual([attachedPrograms(), readShelf(shelf)?.fds], [[], []]);
});

test("with enabled = false in the host's files, the helper neither loads a program nor queries the agent", {
  skip: NO_EBPF,
}, async (t) => {
  const shelf = newShelf(t);
  const report = await serve(
    helperOn(shelf, { readEnabled: () => fail('off'), queryAgent: () => assert.fail() }),
  );
  assert.deepEqual([report.error, attachedPrograms(), readShelf(shelf)?.fds], ['off', [], []]);
});

test('the helper attaches beside a host firewall, or without an answer from the agent, only with enabled = true', {
  skip: NO_EBPF,
}, async (t) => {
  const shelf = newShelf(t);
  for (const answer of [
    fail('down'),
    ok({ ...DEFAULT_AGENT_SETTINGS, hasHostFirewall: true }),
    ok({ ...DEFAULT_AGENT_SETTINGS, hasHostFirewall: 'unknown' as const }),
  ]) {
    const queryAgent = async () => answer;
    assert.deepEqual((await serve(helperOn(shelf, { queryAgent }))).nics, []);
    assert.deepEqual((await serve(helperOn(shelf, { queryAgent, readEnabled: () => ok(true) }))).nics, [NIC]);
    await serve(helperOn(shelf, { queryAgent }), { nics: [] });
  }
});

test('a helper keeps the maps on the shelf, and adds the maps and programs that are missing', {
  skip: NO_EBPF,
}, async (t) => {
  const shelf = newShelf(t);
  await serve(helperOn(shelf));
  withShelved(shelf, (link, maps) => {
    EbpfMap.adopt(MAP_SPECS.established, maps[6] ?? -1)?.set(new Uint8Array(40), new Uint8Array(12));
    writeShelf(shelf, { text: '{"linkCount":1,"egressLinkCount":0}', fds: [link, ...maps.slice(0, 8)] });
  });
  assert.deepEqual(attachedPrograms(BPF_TCX_EGRESS), []);
  for (const step of ['upgrade', 'restart']) {
    await serve(helperOn(shelf));
    assert.deepEqual(
      [sizeOf(shelf, 'established'), sizeOf(shelf, 'clients'), attachedPrograms(BPF_TCX_EGRESS).length],
      [1, 0, 1],
      step,
    );
  }
});

test('the shelf has room for the maps and both links of every NIC', { skip: NO_EBPF }, (t) => {
  const shelf = newShelf(t);
  const { fd } = EbpfMap.create(MAP_SPECS.clocks);
  const count = 2 * MAX_NICS + Object.keys(MAP_SPECS).length;
  writeShelf(shelf, { text: '', fds: Array(count).fill(fd) });
  closeSync(fd);
  assert.equal(
    withShelved(shelf, (_, others) => 1 + others.length),
    count,
  );
});

test('maps with another layout are replaced', { skip: NO_EBPF }, async (t) => {
  const shelf = newShelf(t);
  await serve(helperOn(shelf));
  const other = EbpfMap.create({ ...MAP_SPECS.clocks, valueBytes: 64 });
  withShelved(shelf, (link, maps) =>
    writeShelf(shelf, {
      text: '{"linkCount":1,"egressLinkCount":0}',
      fds: [link, ...maps.with(0, other.fd)],
    }),
  );
  closeSync(other.fd);
  await serve(helperOn(shelf));
  assert.deepEqual([attachedPrograms().length, sizeOf(shelf, 'clocks')], [1, 2]);
});

test('a link that another program has detached is restored, with new maps', { skip: NO_EBPF }, async (t) => {
  const shelf = newShelf(t);
  await serve(helperOn(shelf), { nics: [NIC], movedVips: [{ ip: VIP, ifIndex: NIC }] });
  withShelved(shelf, (link) => bpf(BPF_LINK_DETACH, { 0: link }));
  assert.deepEqual(attachedPrograms(), []);
  await serve(helperOn(shelf));
  assert.deepEqual([attachedPrograms().length, sizeOf(shelf, 'movedVips')], [1, 0]);
});

test('a failure is reported, and each further attempt waits longer', { skip: NO_EBPF }, async (t) => {
  let nowS = 1;
  const helper = helperOn(newShelf(t), { nowS: () => nowS });
  await helper.pollAgent();
  assert.match(runAllSteps(helper.handle({ nics: [999] })).error ?? '', /ENODEV/);
  assert.deepEqual(runAllSteps(helper.handle({ nics: [NIC] })).nics, []);
  nowS += RETRY_AFTER_S;
  runAllSteps(helper.handle({ nics: [999] }));
  nowS += RETRY_AFTER_S;
  assert.deepEqual(runAllSteps(helper.handle({ nics: [NIC] })).nics, []);
  nowS += RETRY_AFTER_S;
  const { nics, error } = await serve(helper);
  assert.deepEqual([nics, error], [[NIC], undefined]);
});

test("while the agent is down, the next helper knows Envoy's Services, unless there are too many", {
  skip: NO_EBPF,
}, async (t) => {
  const shelf = newShelf(t);
  const inherited = async (envoyServices: readonly string[]) => {
    await serve(
      helperOn(shelf, { queryAgent: async () => ok({ ...DEFAULT_AGENT_SETTINGS, envoyServices }) }),
      {},
    );
    return (await serve(helperOn(shelf, { queryAgent: async () => fail('down') }), {})).agent?.envoyServices;
  };
  assert.deepEqual(await inherited(['shop/web']), ['shop/web']);
  assert.equal(await inherited(Array(10_000).fill('shop/web')), 'unknown');
});
