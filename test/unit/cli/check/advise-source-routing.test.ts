import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderReport } from '../../../../src/cli/check/check-report.ts';
import { describeReturnPaths } from '../../../../src/cli/check/describe-return-paths.ts';
import { findingsOf, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { nicRules } from '../../../../src/daemon/controllers/network/nic-rules.ts';
import { buildHostView, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import type { PolicyRule } from '../../../../src/iface/io/policy-routes.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../support/fake-host.ts';
import { configOf } from '../../../support/network-host.ts';
import { prefix } from '../../iface/routed-kernel.ts';

const POOL = '[[pool]]\naddresses = ["10.1.0.200-10.1.0.220"]\ninterfaces = ["eth1"]\n';
const NO_MARKS = '[local]\nreply_mark_mask = 0\n';
const VIA_ETH0 = defaultRoute(ETH0, '192.0.2.1' as Ip);
const VIA_ETH1 = defaultRoute(ETH1, '10.1.0.254' as Ip);

function sectionOf(
  toml: string,
  { routes = [VIA_ETH0], policyRules = [] as PolicyRule[], isStrict = false, eth0Ip = '192.0.2.2' } = {},
) {
  const config = configOf(toml);
  const addresses = [
    kernelAddress(ETH0, eth0Ip as Ip, 24, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH1, '10.1.0.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH1, '2001:db8::2' as Ip, 64, undefined, Number.POSITIVE_INFINITY),
  ];
  const links = [link(ETH0, 'eth0'), link(ETH1, 'eth1')];
  const host = buildHostView({ links, addresses, routes }, nicRules(config), hasLbdTag);
  return describeReturnPaths(
    config,
    { host, routes, policyRules },
    () => isStrict,
    () => true,
  );
}

const adviceOf = (...args: Parameters<typeof sectionOf>) =>
  sectionOf(...args).remarks.filter(({ lines }) => lines !== undefined);

function ruleFrom(from: string, route = VIA_ETH1): PolicyRule {
  const rule = { priority: 100, from: prefix(from), table: 7, protocol: 0, suppressPrefixLength: undefined };
  return { rule, routes: [{ ...route, table: 7 }] };
}

test('a pool on a second NIC without a gateway gets a warning in check and doctor, with lines that end it', () => {
  const section = sectionOf(POOL);
  const diagnosis = { title: section.title, summary: '', findings: findingsOf([section]) };
  assert.match(
    renderReport([section]),
    /^Return path\n {2}WARNING: .* 10\.1\.0\.0\/24 [\s\S]*no errors, 1 warning/,
  );
  for (const text of [renderReport([section]), renderDiagnoses([diagnosis], plainPaint)]) {
    const pasted = text.match(/^ {4}.*/gm)?.join('\n');
    assert.match(
      renderReport([sectionOf(`${POOL}${pasted}`)]),
      /VIPs on eth1 return [\s\S]* 10\.1\.0\.1\.[\s\S]*no errors\n$/,
    );
    assert.doesNotMatch(pasted ?? '', /source_routing/);
  }
  assert.match(
    adviceOf(POOL, { isStrict: true })[0]?.text ?? '',
    /rp_filter = 1 on eth1 drops their requests/,
  );
});

test('a static VIP and IPv6 get the advice too, once for the NIC', () => {
  const toml =
    '[local]\ninterfaces = ["eth1"]\n[[address]]\nname = "api"\nv4 = "10.1.0.9"\nv6 = "2001:db8::9"\n';
  const advice = adviceOf(toml, { routes: [VIA_ETH0, defaultRoute(ETH0, 'fe80::1' as Ip)] });
  assert.equal(advice.length, 1);
  assert.match(advice[0]?.lines?.at(-1) ?? '', /^gateways = \["10\.1\.0\.1", "2001:db8::1"\]/);
});

test('routed VIPs behind a BGP peer on a second NIC get the advice only if lbd cannot use marks', () => {
  const withPeer = (address: string, range = '203.0.113.0/24') =>
    `[[pool]]\naddresses = ["${range}"]\n[bgp]\nasn = 65000\n[[bgp.peer]]\naddress = "${address}"\nasn = 65001\n`;
  assert.deepEqual(adviceOf(withPeer('10.1.0.254')), []);
  const toml = NO_MARKS + withPeer('10.1.0.254');
  const [advice, ...others] = adviceOf(toml);
  assert.deepEqual(others, []);
  assert.match(advice?.text ?? '', /^replies from routed VIPs .* instead of eth1.* reply_mark_mask = 0/);
  assert.match(advice?.lines?.at(-1) ?? '', /^gateways = \["10\.1\.0\.254"/);
  assert.deepEqual(adviceOf(`${toml}${advice?.lines?.join('\n')}`), []);
  assert.deepEqual(adviceOf(toml, { routes: [VIA_ETH0, VIA_ETH1] }), []);
  assert.deepEqual(adviceOf(toml, { policyRules: [ruleFrom('203.0.113.0/24')] }), []);
  assert.deepEqual(adviceOf(`${toml}node_selector = "rack=b"`), []);
  for (const peer of ['192.0.2.1', '198.51.100.1']) assert.deepEqual(adviceOf(NO_MARKS + withPeer(peer)), []);
  assert.deepEqual(adviceOf(NO_MARKS + withPeer('10.1.0.254', '192.0.2.200/32')), []);
});

test("a second NIC with a gateway gets only a note, unless another program's rule tests lbd's mark bits", () => {
  const routes = [VIA_ETH0, { ...VIA_ETH1, metric: 200 }, defaultRoute(ETH1, 'fe80::1' as Ip)];
  assert.deepEqual(
    sectionOf(POOL, { routes }).remarks.map(({ text }) => text),
    [
      'Replies to requests for VIPs on eth1 return through the router that forwarded the request: 10.1.0.254.',
    ],
  );
  const adviceBeside = (from: string, value: number) =>
    adviceOf(POOL, {
      routes,
      policyRules: [{ rule: { ...ruleFrom(from).rule, mark: { value, mask: 0xff } }, routes: [] }],
    });
  assert.deepEqual([adviceBeside('0.0.0.0/0', 1), adviceBeside('::/0', 0)], [[], []]);
  const [advice] = adviceBeside('0.0.0.0/0', 0);
  assert.match(advice?.text ?? '', /another program's routing rule 100 .* conflicts with the mark bits 0x7c/);
  assert.deepEqual(advice?.lines, ['[[interface]]', 'name = "eth1"', 'source_routing = true']);
});

test('there is no advice where replies find their way, or the operator has declined it', () => {
  for (const routes of [[VIA_ETH1], [VIA_ETH0, VIA_ETH1], []])
    assert.deepEqual(adviceOf(POOL, { routes }), []);
  assert.deepEqual(adviceOf(POOL, { eth0Ip: '10.1.0.3' }), []);
  assert.deepEqual(adviceOf('[[pool]]\naddresses = ["192.0.2.200/32", "203.0.113.0/24"]'), []);
  assert.deepEqual(adviceOf(`${POOL}[[interface]]\nname = "eth*"\nsource_routing = false`), []);
  assert.equal(
    adviceOf(`${POOL}[[interface]]\nname = "eth1"\nreply_via_gateway = true\nsource_routing = false`).length,
    0,
  );
});

test("the host's own rules count if they cover the VIPs and lead through the NIC", () => {
  const countWith = (rule: PolicyRule) => adviceOf(POOL, { policyRules: [rule] }).length;
  assert.equal(countWith(ruleFrom('10.1.0.0/24')), 0);
  assert.equal(countWith(ruleFrom('0.0.0.0/0')), 0);
  assert.equal(countWith(ruleFrom('10.1.0.2/32')), 1);
  assert.equal(countWith(ruleFrom('0.0.0.0/0', VIA_ETH0)), 1);
});
