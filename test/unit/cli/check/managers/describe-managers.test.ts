import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeManagers } from '../../../../../src/cli/check/managers/describe-managers.ts';
import type { NetworkSettings } from '../../../../../src/cli/check/managers/networkd-file.ts';
import { remarkLines } from '../../support/remark-lines.ts';

const FILE = '/run/systemd/network/10-netplan-eth0.network';
const WITH = `eth0 is managed by systemd-networkd with ${FILE}`;
const REMOVES =
  'It removes VIPs when it restarts or applies a changed file, and at each "netplan apply", and lbd must restore them each time.';

function networkd(settings: Partial<NetworkSettings> | string, lifetimeMs = 30_000): readonly string[] {
  const full =
    typeof settings === 'string'
      ? settings
      : {
          keptAddresses: 'nothing' as const,
          setting: undefined,
          hasDhcp: false,
          hasStaticAddress: false,
          ...settings,
        };
  const { remarks } = describeManagers(
    [{ manager: 'systemd-networkd', nic: 'eth0', file: FILE, settings: full }],
    lifetimeMs,
  );
  return remarkLines(remarks);
}

const DROP_INS = '/etc/systemd/network/10-netplan-eth0.network.d';
const REMEDY =
  `advice: To prevent that: mkdir -p ${DROP_INS} && ` +
  `printf '[Network]\\nKeepConfiguration=yes\\n' >${DROP_INS}/lbd.conf`;

test('describeManagers() says nothing on a host without a manager', () => {
  assert.deepEqual(describeManagers([], 30_000).remarks, []);
});

test('describeManagers() warns when systemd-networkd removes addresses, and gives the commands to run', () => {
  assert.deepEqual(networkd({}), [`warning: ${WITH}, which has no KeepConfiguration=. ${REMOVES}`, REMEDY]);
  assert.deepEqual(networkd({ setting: 'KeepConfiguration=no (f:4)' }), [
    `warning: ${WITH}, whose KeepConfiguration=no (f:4) keeps only the addresses that it configured. ${REMOVES}`,
    REMEDY,
  ]);
  assert.deepEqual(networkd({}, 0)[1], REMEDY);
});

test('describeManagers() explains why a value of KeepConfiguration= does not keep VIPs', () => {
  assert.deepEqual(networkd({ keptAddresses: 'static', setting: 'KeepConfiguration=static (f:4)' }), [
    `warning: ${WITH}, whose KeepConfiguration=static (f:4) keeps only addresses without a lifetime, but VIPs have a lifetime of 30s. ${REMOVES}`,
    REMEDY,
  ]);
  assert.deepEqual(networkd({ keptAddresses: 'dynamic', setting: 'KeepConfiguration=dhcp (f:4)' }, 0), [
    `warning: ${WITH}, whose KeepConfiguration=dhcp (f:4) keeps only addresses with a lifetime, but VIPs have none ([local] lifetime = 0). ${REMOVES}`,
    REMEDY,
  ]);
});

test('describeManagers() says how the remedy affects an address from DHCP', () => {
  const consequence = 'advice: With that setting, eth0 keeps its DHCP address even after the lease expires.';
  assert.deepEqual(networkd({ hasDhcp: true }).slice(1), [REMEDY, consequence]);
});

test("describeManagers() warns when systemd-networkd keeps VIPs, but not the host's own address", () => {
  const dynamic = { keptAddresses: 'dynamic', setting: 'KeepConfiguration=dhcp (f:4)' } as const;
  const [warning, ...rest] = networkd({ ...dynamic, hasStaticAddress: true });
  assert.match(warning ?? '', /^warning: .*=dhcp \(f:4\) keeps VIPs, but not the host's static address/);
  assert.deepEqual(rest, [REMEDY]);
  const fixed = { keptAddresses: 'static', setting: 'KeepConfiguration=static (f:4)' } as const;
  assert.match(networkd({ ...fixed, hasDhcp: true }, 0)[0] ?? '', /^warning: .* not the host's DHCP address/);
});

test('describeManagers() does not warn when systemd-networkd keeps the addresses', () => {
  const dynamic = { keptAddresses: 'dynamic', setting: 'KeepConfiguration=dhcp (f:4)' } as const;
  const fixed = { keptAddresses: 'static', setting: 'KeepConfiguration=static (f:4)' } as const;
  const all = { keptAddresses: 'everything', setting: 'CriticalConnection=yes (f:4)' } as const;
  for (const [settings, lifetimeMs] of [
    [{ ...dynamic, hasDhcp: true }, 30_000],
    [{ ...fixed, hasStaticAddress: true }, 0],
    [{ ...all, hasDhcp: true, hasStaticAddress: true }, 30_000],
    [all, 0],
  ] as const) {
    assert.deepEqual(networkd(settings, lifetimeMs), [
      `note: ${WITH}. It keeps VIPs, because of ${settings.setting}.`,
    ]);
  }
});

test('describeManagers() reports what it could not read', () => {
  assert.deepEqual(networkd('EACCES: permission denied'), [
    `unseen: whether eth0, managed by systemd-networkd with ${FILE}, keeps VIPs: EACCES: permission denied.`,
  ]);
});

test('describeManagers() says when NetworkManager and ifupdown remove addresses', () => {
  const { title, remarks } = describeManagers(
    [
      { manager: 'NetworkManager', nic: 'eth0', hasNetplan: false },
      { manager: 'ifupdown', nic: 'eth1' },
    ],
    30_000,
  );
  assert.equal(title, 'Network manager');
  assert.deepEqual(
    remarks.map(({ severity }) => severity),
    ['note', 'note'],
  );
  assert.match(
    remarks[0]?.text ?? '',
    /^eth0 is managed by NetworkManager\. .*nmcli device reapply" remove them/,
  );
  assert.match(
    remarks[1]?.text ?? '',
    /^eth1 is managed by ifupdown\. ifdown and "systemctl restart networking"/,
  );
});

test('describeManagers() says what to do before "netplan apply" and before Antrea copies the addresses of a NIC', () => {
  const { remarks } = describeManagers(
    [
      { manager: 'NetworkManager', nic: 'eth0', hasNetplan: true },
      { manager: 'Antrea', nic: 'eth1' },
    ],
    30_000,
  );
  const [, netplan, antrea, remedyOfAntrea] = remarkLines(remarks);
  assert.match(netplan ?? '', /^note: "netplan apply" removes all addresses from .* "lbctl drain" first\.$/);
  assert.match(antrea ?? '', /^warning: eth1 is a port of Antrea's bridge .* copies the VIPs/);
  assert.match(remedyOfAntrea ?? '', /^advice: .*\[local\] interfaces.*ip addr flush dev eth1 to ADDRESS$/);
});
