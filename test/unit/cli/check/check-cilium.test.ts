import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkCilium } from '../../../../src/cli/check/check-cilium.ts';
import type { CiliumSettings } from '../../../../src/cli/check/cilium-settings.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { nicRules } from '../../../../src/daemon/controllers/network/nic-rules.ts';
import { buildHostView, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { ANCHOR_IP } from '../../../../src/iface/programming/anchor.ts';
import type { IfIndex, KernelAddress, Link } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { ADDRESSLESS, dmzHost } from '../../../support/dmz-host.ts';
import { ETH0, ETH1, kernelAddress, link, ownAddress } from '../../../support/fake-host.ts';
import { DEFAULT_AGENT_SETTINGS } from '../../../support/stand-ins/cilium-agent.ts';

const CILIUM = link(9 as IfIndex, 'cilium_host');
const OWN = [
  kernelAddress(ETH0, '192.0.2.2' as Ip, 24, undefined, 1),
  kernelAddress(ETH0, 'fd00::50' as Ip, 64, undefined, 1),
  kernelAddress(ETH1, 'fd01::50' as Ip, 64, undefined, 1),
];

type Case = {
  readonly nodeIps?: readonly string[];
  readonly links?: readonly Link[];
  /** Without them, the agent does not answer. */
  readonly settings?: Partial<CiliumSettings>;
  readonly kubeProxy?: string;
  readonly toml?: string;
  /** lbd's addresses, which the kernel lists first. */
  readonly ours?: readonly KernelAddress[];
};

function agentWith(settings: Case['settings']) {
  if (settings === undefined) return fail('cilium-agent is still starting');
  return ok({ ...DEFAULT_AGENT_SETTINGS, devices: ['eth0', 'eth1'], nodePortAddresses: ok([]), ...settings });
}

function nodePortsOn(...cidrs: readonly string[]): Partial<CiliumSettings> {
  const parts = cidrs.map((cidr) => cidr.split('/'));
  return {
    nodePortAddresses: ok(parts.map(([ip, length]) => ({ network: ip as Ip, length: Number(length) }))),
  };
}

function remarks(
  range: string,
  { nodeIps, links: more = [CILIUM], ours = [], settings, kubeProxy, toml: tables = '' }: Case = {},
): readonly string[] {
  const toml = `${tables}[[pool]]\nname = "p"\naddresses = ["${range}"]\n`;
  const parsed = parseConfig(toml, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok);
  const { config } = parsed.value;
  const facts = {
    links: [link(ETH0, 'eth0'), link(ETH1, 'eth1'), ...more],
    addresses: [...ours, ...OWN],
    routes: [],
  };
  const host = buildHostView(facts, nicRules(config), hasLbdTag);
  const nodes = nodeIps && [{ internalIps: nodeIps as Ip[] }];
  const cilium = host.isCiliumNode === true ? agentWith(settings) : undefined;
  return checkCilium(config, { ...facts, host }, nodes, cilium, kubeProxy).remarks.map(
    ({ severity, text }) => `${severity}: ${text}`,
  );
}

const warnings = (range: string, given?: Case) =>
  remarks(range, given)
    .filter((text) => text.startsWith('warning'))
    .join('\n');

const V4 = '192.0.2.10-192.0.2.20';

test('checkCilium() reports nothing without Cilium, and only the cost of a VIP move with IPv4', () => {
  assert.deepEqual(remarks('fd00::100-fd00::110', { links: [] }), []);
  assert.equal(warnings(V4), '');
  assert.match(remarks(V4).join('\n'), /reload all endpoints of both nodes/);
});

test('checkCilium() finds the link-local anchor address of an older lbd', () => {
  const ours = [ownAddress(ETH0, ANCHOR_IP, 32, 60)];
  assert.match(
    warnings(V4, { ours }),
    /169\.254\.255\.108 is the first IPv4 address of eth0.*prefix = "subnet"/,
  );
});

test('checkCilium() warns of layer 2 IPv6 VIPs on the NIC with the Node’s IP, and each remedy clears the warning', () => {
  const nodeIps = ['192.0.2.2'];
  const warning = /^warning: If cilium-agent starts while eth0 has an IPv6 VIP[^\n]*$/;
  assert.match(warnings('fd00::100-fd00::110', { nodeIps }), warning);
  assert.match(warnings(V4, { nodeIps, ours: [ownAddress(ETH0, 'fd00::100' as Ip, 128, 30)] }), warning);
  assert.equal(warnings('fd01::100-fd01::110', { nodeIps }), '', 'another NIC');
  assert.equal(warnings('fd02::100-fd02::110', { nodeIps }), '', 'routed');
  assert.match(warnings('fd01::100-fd01::110'), /eth1 has an IPv6 VIP/, 'the Node is unknown');
});

test('checkCilium() warns of IPv6 VIPs below the host’s address unless the Node lists that', () => {
  const low = 'fd00::10-fd00::20';
  assert.match(
    warnings(low, { nodeIps: ['192.0.2.2'] }),
    /use fd00::10 for NodePorts.*Add fd00::50 to kubelet's --node-ip/,
  );
  assert.doesNotMatch(warnings(low, { nodeIps: ['192.0.2.2', 'fd00::50'] }), /NodePorts/);
});

test('checkCilium() advises only settings that keep NodePorts off routed VIPs', () => {
  const routed = (kind: string) => ({
    links: [CILIUM, link(8 as IfIndex, 'kube-lb0', { kind, mac: '02:6c:62:64:00:00' as Mac })],
  });
  const pool = '203.0.113.0/24';
  const found = warnings(pool, { ...routed('dummy'), settings: {} });
  assert.match(
    found,
    /kube-lb0.*drain and undrain this host.*nodePort\.addresses to CIDRs that contain the node IPs and no VIP/,
  );
  const withVirtual = (line: string) =>
    warnings(pool, { ...routed('dummy'), settings: {}, toml: `[virtual]\n${line}\n` });
  assert.match(
    withVirtual('external_routing = true'),
    /stays a dummy, because external_routing may need one\. Set Cil/,
  );
  assert.match(withVirtual('type = "dummy"'), /Remove type = "dummy"/);
  assert.match(withVirtual('type = "bridge"'), /Restart lbd/);
  assert.equal(warnings(pool, { ...routed('dummy'), settings: nodePortsOn('192.0.2.0/24') }), '');
  const settings = nodePortsOn('0.0.0.0/0');
  assert.match(
    warnings(pool, { ...routed('dummy'), settings }),
    /all NodePorts on the VIPs in 0\.0\.0\.0\/0/,
  );
  assert.equal(warnings(pool, { ...routed('bridge'), settings }), '');
});

test('checkCilium() warns when nodePort.addresses includes VIPs', () => {
  const warned = (settings: Partial<CiliumSettings>) => warnings('192.0.2.2-192.0.2.99', { settings });
  assert.match(
    warned(nodePortsOn('10.0.0.0/8', '192.0.2.0/24')),
    /on the VIPs in 192\.0\.2\.0\/24, despite service_ports_only/,
  );
  assert.equal(warned(nodePortsOn('192.0.2.2/32', '192.0.2.128/25')), '');
  assert.equal(warned(nodePortsOn()), '');
  assert.equal(warned({ ...nodePortsOn('192.0.2.0/24'), replacesKubeProxy: false }), '');
});

test("checkCilium() says why it cannot read Cilium's settings", () => {
  assert.match(
    remarks(V4).join('\n'),
    /unseen: .*devices.*nodePort\.addresses.*: cilium-agent is still starting\.$/,
  );
  const settings = { nodePortAddresses: fail('too large') };
  assert.match(remarks(V4, { settings }).join('\n'), /unseen: whether Cilium's nodePort.*: too large\.$/);
  assert.doesNotMatch(remarks(V4, { settings: {} }).join('\n'), /unseen/);
});

test("checkCilium() warns of a NIC with Services' VIPs that is not among Cilium's devices", () => {
  const settings = { devices: ['eth1'] };
  const missing = /^warning: eth0 is not among Cilium's devices \(eth1\)/;
  assert.match(warnings(V4, { settings }), missing);
  assert.match(warnings('fd00::100-fd00::110', { settings }), missing);
  assert.match(warnings('host', { settings }), missing);
  assert.match(
    warnings('203.0.113.0/24', { settings, ours: [ownAddress(ETH0, '192.0.2.9' as Ip, 24, 60)] }),
    missing,
  );
  const { config, observed } = dmzHost({ links: [CILIUM] });
  const section = checkCilium(config, observed, undefined, agentWith({ devices: ['eth0'] }));
  assert.equal(section.remarks.filter(({ text }) => text.startsWith('eth1 is not among')).length, 1);
});

test('checkCilium() accepts a missing device where no Service depends on it', () => {
  const settings = { devices: ['eth2'] };
  assert.equal(warnings(V4, { settings: { devices: ['eth0'] } }), '');
  assert.equal(warnings(V4, { settings: { ...settings, replacesKubeProxy: false } }), '');
  assert.equal(warnings(V4, { settings, kubeProxy: 'iptables' }), '');
  assert.equal(warnings(V4, { settings, links: [CILIUM, link(7 as IfIndex, 'eth2', { master: ETH0 })] }), '');
  const toml = '[[address]]\nname = "api"\nv4 = "192.0.2.9"\n';
  const ours = [ownAddress(ETH0, ANCHOR_IP, 32, 60), ownAddress(ETH0, '192.0.2.9' as Ip, 24, 60)];
  assert.doesNotMatch(warnings('203.0.113.0/24', { settings, toml, ours }), /devices/);
});

test('checkCilium() warns that Cilium bypasses the filter of a closed NIC, and may masquerade to a public VIP', () => {
  const warningsWith = (pool: string, settings: Partial<CiliumSettings>) => {
    const { config, observed } = dmzHost({
      pool,
      links: [CILIUM],
      ours: [ownAddress(ETH1, ANCHOR_IP, 32, 10)],
    });
    return checkCilium(config, observed, undefined, agentWith(settings))
      .remarks.flatMap(({ severity, text }) => (severity === 'warning' ? text : []))
      .join('\n');
  };
  assert.match(
    warningsWith(ADDRESSLESS, { usesBpfHostRouting: true }),
    /^Cilium's kube-proxy replacement .* eth1[^\n]*$/,
  );
  assert.equal(warningsWith(ADDRESSLESS, { replacesKubeProxy: false }), '');
  assert.match(
    warningsWith(ADDRESSLESS, {}),
    /NodePorts and other VIPs.*\nBecause Cilium uses legacy host routing/,
  );
  const shared = 'layer2 = true\ninterfaces = ["eth0"]\n';
  assert.match(warningsWith(shared, { hasBpfMasquerading: true }), /prefers a public VIP on eth0/);
  assert.doesNotMatch(warningsWith(shared, {}), /public VIP/);
  assert.match(warningsWith(shared, {}), /while eth0 has an IPv6 VIP/);
});
