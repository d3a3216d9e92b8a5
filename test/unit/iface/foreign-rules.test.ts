import assert from 'node:assert/strict';
import { test } from 'node:test';
import { markObstacles, sysctlObstacles } from '../../../src/iface/path-obstacles.ts';
import { markPaths } from '../../../src/iface/reply-marks.ts';
import type { ReturnPath } from '../../../src/iface/source-routing.ts';
import type { KernelRule } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { ETH0 } from '../../support/fake-host.ts';
import { prefix } from './routed-kernel.ts';

const MASK = 0x7c;
const ALL = 0xffff_ffff;

/** As many as the mask has room for. */
const PATHS = Array.from(
  { length: 15 },
  (_, index): ReturnPath => ({
    interface: 'eth0',
    ifIndex: ETH0,
    family: 'v4',
    subnets: [],
    gateway: '192.0.2.1' as Ip,
    table: 117_000_000 + index,
    sharesDefaultRoute: false,
    automatic: { vips: [] },
  }),
);

function fwmark(value: number, mask: number, from = '0.0.0.0/0'): KernelRule {
  const lookup = { table: 7, suppressPrefixLength: undefined };
  return { priority: 100, from: prefix(from), mark: { value, mask }, protocol: 0, ...lookup };
}

for (const [program, value, mask, room] of [
  ['Tailscale', 0x8_0000, 0xff_0000, 15],
  ["Calico's WireGuard", 0x10_0000, 0x10_0000, 15],
  ["Cilium's proxies", 0x200, 0xf00, 15],
  ['the AWS VPC CNI', 0x80, 0x80, 15],
  ['a transparent proxy', 1, ALL, 15],
  ['a VPN with a high mark', 0x1_bd00, ALL, 15],
  ['a firewall that uses the highest bit', 0x8000_0000, ALL, 15],
  ['wg-quick', 0xca6c, ALL, 14],
  ["netplan's routing-policy with a mark", 100, ALL, 14],
  ["Antrea's eighth Egress IP", 8, 0xff, 14],
  ["a firewall that uses one of lbd's bits", 0x40, 0x40, 7],
  ['a firewall that uses the bit of the fallback marks', 0x4, 0x4, 0],
  ['a firewall that routes unmarked packets', 0, 0xff, 0],
] as const)
  test(`the rule of ${program} keeps its packets, and leaves room for ${room} paths`, () => {
    const foreign = [fwmark(value, mask)];
    const matches = (mark: number) => ((mark ^ value) & mask) === 0;
    const marked = markPaths(PATHS, MASK, new Map(), foreign);
    assert.equal(marked.length, room);
    assert.equal(markObstacles(PATHS, MASK, foreign).length, PATHS.length - room);
    for (const { forcedMark, fallbackMark, foreignBits = 0 } of marked)
      for (const mark of [forcedMark, fallbackMark]) {
        assert.notEqual(value & MASK, mark, "lbd's rule takes the program's packets");
        const markable = [0, 0x4000, value, value & ~MASK].filter(
          (each) => (each & (MASK | foreignBits)) === 0,
        );
        assert.ok(markable.includes(0x4000), "kube-proxy's packets get no mark");
        for (const before of markable) assert.equal(matches(before | mark), matches(before));
      }
  });

test('a rule concerns neither the other family nor a configured path', () => {
  assert.equal(markPaths(PATHS, MASK, new Map(), [fwmark(0, 0xff, '::/0')]).length, PATHS.length);
  const configured = PATHS.map(({ automatic: _, ...path }) => path);
  assert.equal(markPaths(configured, MASK, new Map(), [fwmark(0, 0xff)]).length, PATHS.length);
});

test('no rule is blamed for a mask that is too small by itself', () => {
  assert.deepEqual(markObstacles(PATHS, 0x60, [fwmark(1, ALL)]), []);
});

test("a path that needs src_valid_mark yields to any mark on a main NIC, and to one in lbd's bits on a second NIC", () => {
  const [path] = PATHS as [ReturnPath];
  const second = { ...path, automatic: { vips: [], needsSrcValidMark: true } };
  const main = { ...path, automatic: { ...second.automatic, otherNics: [] } };
  const blockedBy = (rule: KernelRule) =>
    sysctlObstacles([path, second, main], MASK, [rule]).map((obstacle) => obstacle.path);
  assert.deepEqual(blockedBy(fwmark(1, ALL)), [second, main]);
  assert.deepEqual(blockedBy(fwmark(0x100, 0x100)), [main]);
  assert.deepEqual(blockedBy(fwmark(1, ALL, '::/0')), []);
  const { mark: _, ...withoutMark } = fwmark(1, ALL);
  assert.deepEqual(blockedBy(withoutMark), []);
});
