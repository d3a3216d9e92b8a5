import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeReturnPaths } from '../../../../src/cli/check/describe-return-paths.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { NamedRange } from '../../../../src/config/types.ts';
import { nicRules } from '../../../../src/daemon/controllers/network/nic-rules.ts';
import { buildHostView, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { MAX_POOL_PREFIXES } from '../../../../src/iface/source-routing.ts';
import type { KernelRoute } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../support/fake-host.ts';

const POOL = '[[pool]]\nname = "dmz"\naddresses = ["203.0.113.2/32"]\nlayer2 = true\n';
const ON_ETH1 = `${POOL}interfaces = ["eth1"]\n`;
const SUBNET = 'subnets = ["203.0.113.0/29"]\n';
const VIA_ETH1 = { ...defaultRoute(ETH1, '10.1.0.1' as Ip), metric: 200 };

function lines(
  toml: string,
  {
    isStrict = true,
    isOn = true,
    more = [] as readonly KernelRoute[],
    formerRanges = [] as readonly NamedRange[],
  } = {},
): string {
  const parsed = parseConfig(toml, 'lbd.toml', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const config = { ...parsed.value.config, formerRanges };
  const routes = [defaultRoute(ETH0, '192.0.2.1' as Ip), ...more];
  const addresses = [kernelAddress(ETH0, '192.0.2.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY)];
  const host = buildHostView(
    { links: [link(ETH0, 'eth0'), link(ETH1, 'eth1')], addresses, routes },
    nicRules(config),
    hasLbdTag,
  );
  const { remarks } = describeReturnPaths(
    config,
    { host, routes },
    () => isStrict,
    () => isOn,
  );
  return remarks.map(({ severity, text }) => `${severity}: ${text}`).join('\n');
}

test('a VIP network with a gateway shows its route and the marks', () => {
  assert.match(
    lines(`${ON_ETH1}${SUBNET}gateways = ["203.0.113.1"]`),
    /^note: Replies from 203\.0\.113\.0\/29 are routed via 203\.0\.113\.1 on eth1 .*\nnote: .* bits 0x7c .* src_valid_mark = 1 on eth1\.$/,
  );
});

test('a VIP network needs src_valid_mark under a strict rp_filter, or a loose one on a NIC without an address', () => {
  const modes = [{ isStrict: true }, { isStrict: false }, { isStrict: false, isOn: false }];
  const needs = (pool: string) =>
    modes.map((mode) => lines(`${pool}${SUBNET}`, mode).includes('src_valid_mark'));
  assert.deepEqual(needs(ON_ETH1), [true, true, false]);
  assert.deepEqual(needs(POOL), [true, false, false]);
});

test("a network on the default route's NIC needs no gateway, and without subnets no rules", () => {
  assert.equal(lines(POOL), '');
  assert.doesNotMatch(lines(`${POOL}${SUBNET}`), /warning/);
});

test('a network on another NIC without a gateway gets a warning only under strict rp_filter', () => {
  assert.match(lines(ON_ETH1), /^warning: .* set subnets and gateways in the pool "dmz"\.$/);
  assert.match(lines(`${ON_ETH1}${SUBNET}`), /^warning: .* remote clients; set gateways in the pool "dmz"/);
  assert.match(lines(ON_ETH1, { isStrict: false }), /^note: .* follow the host's routes/);
});

test("a pool without subnets uses its NIC's gateway, up to the limit of prefixes", () => {
  const withPrefixes = (count: number) => {
    const addresses = Array.from({ length: count }, (_, index) => `203.0.113.${2 * index + 2}/32`);
    return lines(ON_ETH1.replace('["203.0.113.2/32"]', JSON.stringify(addresses)), { more: [VIA_ETH1] });
  };
  assert.match(
    withPrefixes(MAX_POOL_PREFIXES),
    /^note: Replies from pool "dmz" \(IPv4\) are routed via 10\.1\.0\.1/,
  );
  assert.match(withPrefixes(MAX_POOL_PREFIXES + 1), /^warning: .* set subnets and gateways/);
});

test('a mask with too few bits is an error, and one of 0 turns the marks off', () => {
  const two = `${ON_ETH1}subnets = ["203.0.113.0/29", "198.51.100.0/29"]\n`.replace(
    '/32"]',
    '/32", "198.51.100.2/32"]',
  );
  assert.match(
    lines(`[local]\nreply_mark_mask = "0x30"\n${two}`),
    /^error: .* 0x30 has room for 1: .* 3 bits\.$/m,
  );
  assert.match(
    lines(`[local]\nreply_mark_mask = 0\n${two}`),
    /^note: Replies from pods follow the host's routes/m,
  );
});

test('a removed range with a VIP gets a warning until its subnet is listed again, in both families', () => {
  for (const [ip, subnet] of [
    ['198.51.100.2' as Ip, '198.51.100.0/29'],
    ['2001:db8::2' as Ip, '2001:db8::/64'],
  ] as const) {
    const options = { isStrict: false, formerRanges: [{ pool: 'dmz', first: ip, last: ip }] };
    assert.match(lines(`${ON_ETH1}${SUBNET}`, options), /^warning: .* keep the old subnet and gateway/m);
    assert.doesNotMatch(lines(`${ON_ETH1}${SUBNET.replace(']', `, "${subnet}"]`)}`, options), /warning/);
  }
});
