import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { load } from 'js-yaml';
import { checkK3s } from '../../../../src/cli/check/check-k3s.ts';
import { k3sWorkaround } from '../../../../src/cli/workarounds/k3s.ts';
import { hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { K3S_CONFIG_FILE, K3S_DROP_IN } from '../../../../src/kube/k3s-args.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import { recordOf } from '../../../../src/kube/raw.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { dmzHost, type HostCase } from '../../../support/dmz-host.ts';
import { ETH0, kernelAddress } from '../../../support/fake-host.ts';
import { hostRoot } from './host-root.ts';

const UNIT = '/etc/systemd/system/k3s-agent.service';
const [V4, V6] = ['192.168.1.2', 'fd00::2'];
const DUAL_STACK = ['10.42.0.0/24', 'fd42::/64'];
const SLAAC = [`${V4}/24`, `${V6}/64 dynamic`];

type Case = HostCase & {
  readonly args?: readonly string[];
  readonly env?: object;
  readonly ips?: readonly string[];
  readonly podCIDRs?: readonly string[];
  readonly files?: Readonly<Record<string, string>>;
};

function nodeOf({
  args = ['--flannel-iface', 'eth0'],
  env = {},
  ips = [V4],
  podCIDRs = ['10.42.0.0/24'],
}: Case) {
  const annotations = {
    'k3s.io/node-args': JSON.stringify(['agent', ...args]),
    'k3s.io/node-env': JSON.stringify(env),
  };
  return {
    metadata: { name: 'edge-1', annotations },
    spec: { podCIDRs },
    status: { addresses: ips.map((address) => ({ type: 'InternalIP', address })) },
  };
}

function plannedNodeIp(t: TestContext, given: Case): unknown {
  const planned = k3sWorkaround(nodeOf(given), dmzHost(given).observed, hostRoot(t, given.files));
  return planned && recordOf(load(planned.body))['node-ip'];
}

/** As k3s's install script writes it. */
function unitWith(...args: string[]) {
  return {
    [UNIT]: `[Service]\nExecStart=/usr/local/bin/k3s \\\n    agent \\\n${args.map((arg) => `\t'${arg}' \\\n`).join('')}`,
  };
}

function vip(ip: string, length: number) {
  const address = kernelAddress(ETH0, ip as Ip, length, 108, 30);
  assert.ok(hasLbdTag(address));
  return address;
}

for (const [what, given, expected] of [
  ['an IPv4 node', {}, V4],
  ['a dual-stack node', { ips: [V4, V6], podCIDRs: DUAL_STACK, onEth0: SLAAC }, `${V4},${V6}`],
  ['an IPv6 node', { ips: [V6], podCIDRs: ['fd42::/64'], onEth0: [`${V6}/64 dynamic`] }, V6],
  ['an IPv4 cluster whose Node has a static IPv6 address', { ips: [V4, V6] }, `${V4},${V6}`],
  ['an IPv4 cluster whose Node has an address from SLAAC', { ips: [V4, V6], onEth0: SLAAC }, V4],
  ['a NIC with a foreign VIP', { onEth0: ['192.168.1.9/24', `${V4}/24`] }, V4],
  [
    'a Node that has taken a VIP for its own address',
    { ips: [V4, 'fd00::99'], podCIDRs: DUAL_STACK, ours: [vip('192.168.1.99', 24), vip('fd00::99', 128)] },
    `${V4},${V6}`,
  ],
  ['node-ip in a comment', { files: { [K3S_CONFIG_FILE]: 'debug: true\n  # node-ip: 192.168.1.2\n' } }, V4],
  ["kubelet's node-ip in a file", { files: { [K3S_CONFIG_FILE]: 'kubelet-arg:\n  - node-ip=::\n' } }, V4],
  [
    "kubelet's node-ip in the unit",
    { files: unitWith('--kubelet-arg', '--node-ip=::', '--kubelet-arg=--node-ip=::') },
    V4,
  ],
  [
    'node-ip in a file that k3s skips',
    { files: { [`${K3S_CONFIG_FILE}.d/a.yaml.bak`]: 'node-ip: ::1\n' } },
    V4,
  ],
  ['the default file, named in the unit', { files: unitWith('--config', K3S_CONFIG_FILE) }, V4],
] satisfies [string, Case, string][])
  test(`k3sWorkaround() pins the right IPs for ${what}`, (t) => {
    assert.equal(plannedNodeIp(t, given), expected);
  });

for (const [what, given] of [
  ['no flannel-iface', { args: [] }],
  ['a NIC that cannot hold VIPs', { args: ['--flannel-iface', 'tailscale0'] }],
  ['node-ip at the last start', { args: ['--flannel-iface', 'eth0', '--node-ip', V4] }],
  ['node-ip in config.yaml', { files: { [K3S_CONFIG_FILE]: `debug: true\r\nnode-ip: ${V4}\r\n` } }],
  ['node-ip after a BOM', { files: { [K3S_CONFIG_FILE]: `\ufeffnode-ip: ${V4}\n` } }],
  ['node-ip in JSON', { files: { [K3S_CONFIG_FILE]: `{"debug": true, "node-ip": "${V4}"}` } }],
  ['node-ip+ in a drop-in', { files: { [`${K3S_CONFIG_FILE}.d/50-a.YML`]: `node-ip+:\n  - ${V4}\n` } }],
  ['the alias in a drop-in', { files: { [`${K3S_CONFIG_FILE}.d/50-a.yaml`]: `i: ${V4}\n` } }],
  ['--node-ip in the unit', { files: unitWith('--node-ip', V4) }],
  ["-i in the unit's drop-in", { files: { [`${UNIT}.d/a.conf`]: `ExecStart=k3s agent -i ${V4}\n` } }],
  ['--node-ip in a variable', { files: { [`${UNIT}.env`]: `ARGS=--node-ip=${V4}\n` } }],
  ['another file by flag', { args: ['--flannel-iface', 'eth0', '-c', '/opt/k3s.yaml'] }],
  ['another file by variable', { env: { K3S_CONFIG_FILE: '/opt/k3s.yaml' } }],
  ['another file at the next start', { files: { [`${UNIT}.env`]: "K3S_CONFIG_FILE='/opt/k3s.yaml'\n" } }],
  ["any file in the drop-in's place", { files: { [K3S_DROP_IN]: '' } }],
  ['a dual-stack node that has lost its IPv6 address', { podCIDRs: DUAL_STACK, onEth0: [`${V4}/24`] }],
] satisfies [string, Case][])
  test(`k3sWorkaround() plans nothing with ${what}`, (t) => {
    assert.equal(plannedNodeIp(t, given), undefined);
  });

test('k3sWorkaround() never pins a temporary IPv6 address', (t) => {
  const temporary = { ...kernelAddress(ETH0, 'fd00::77' as Ip, 64, undefined, 600), flags: 1 };
  assert.equal(
    plannedNodeIp(t, { ips: [V4, temporary.ip], podCIDRs: DUAL_STACK, ours: [temporary] }),
    `${V4},${V6}`,
  );
});

test("checkK3s() accepts lbd's drop-in before k3s restarts, unless it conflicts with a later node-ip", (t) => {
  const { config, observed } = dmzHost({ pool: '', onEth0: ['203.0.113.20/24'] });
  const node = nodeItem(nodeOf({}))?.value;
  assert.ok(node);
  const warnings = (files: Record<string, string>) =>
    checkK3s(config, observed.host, [node], hostRoot(t, files)).remarks.map(({ text }) => text);
  const line = `node-ip: ${V4}\n`;
  assert.equal(warnings({}).length, 1);
  assert.deepEqual(warnings({ [K3S_DROP_IN]: line, [`${K3S_CONFIG_FILE}.d/50-a.yaml`]: line }), []);
  assert.deepEqual(warnings({ [K3S_DROP_IN]: line, [K3S_CONFIG_FILE]: line }), [
    `${K3S_CONFIG_FILE} and lbd's drop-in both set node-ip: delete ${K3S_DROP_IN}.`,
  ]);
});
