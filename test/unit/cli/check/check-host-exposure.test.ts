import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  checkHostExposure,
  type NodeIpSettings,
  readNodeIpSettings,
  withoutClosedPools,
} from '../../../../src/cli/check/check-host-exposure.ts';
import { ADDRESSLESS, dmzHost, type HostCase } from '../../../support/dmz-host.ts';

type Case = HostCase & {
  readonly settings?: NodeIpSettings;
  readonly hasCalico?: true;
  readonly hasV4Default?: false;
};

function warnings({ settings = {}, hasCalico, hasV4Default, ...rest }: Case): string {
  const { config, observed } = dmzHost(rest);
  const defaultRoutes = { v4: hasV4Default ?? true, v6: false };
  return checkHostExposure(
    config,
    { ...observed, defaultRoutes },
    [hasCalico ? { hasCalico } : {}],
    () => settings,
  )
    .remarks.flatMap(({ severity, text }) => (severity === 'warning' ? text : []))
    .join('\n');
}

test('checkHostExposure() warns about an unfiltered [[address]] and a missing link-local address', () => {
  assert.equal(warnings({}), '');
  const pool = `${ADDRESSLESS}[[address]]\nname = "api"\nv4 = "203.0.113.20"\n`;
  assert.match(warnings({ pool }), /^All ports of this host.* are open at 203\.0\.113\.20/);
  assert.match(warnings({ onEth1: [] }), /^eth1 has no IPv6 link-local address/);
});

test('checkHostExposure() warns about Calico until its autodetection ignores the NIC', () => {
  assert.match(warnings({ hasCalico: true }), /^Calico can take a VIP on eth1 .* unless you have changed/);
  const calico = (v4: string, v6: string) => warnings({ settings: { calico: { v4, v6 } } });
  assert.match(
    calico('first-found', 'none'),
    /^Calico.* IP_AUTODETECTION_METHOD=kubernetes-internal-ip[^\n]*$/,
  );
  assert.match(calico('can-reach=192.0.2.1', 'first-found'), /^Calico.* IP6_AUTODETECTION_METHOD=[^\n]*$/);
  assert.equal(calico('kubernetes-internal-ip', 'interface=eth0'), '');
  assert.equal(warnings({ hasCalico: true, onEth1: ['fe80::1/64', '198.51.100.2/24', 'fd01::2/64'] }), '');
});

test('checkHostExposure() warns about kubelet only without an IPv4 default route and without --node-ip', () => {
  assert.match(
    warnings({ hasV4Default: false, settings: { kubeletHasNodeIp: false } }),
    /^kubelet can take a VIP on eth1/,
  );
  assert.equal(warnings({ hasV4Default: false, settings: { kubeletHasNodeIp: true } }), '');
  assert.equal(warnings({ settings: { kubeletHasNodeIp: false } }), '');
});

test('withoutClosedPools() leaves out a pool on a closed NIC if the port filter is off', () => {
  const poolCount = (given: HostCase) => {
    const { config, observed } = dmzHost(given);
    return withoutClosedPools(config, { ...observed, defaultRoutes: { v4: true, v6: true } }).pools.length;
  };
  const onEth1 = ['198.51.100.2/24'];
  const pool = `${ADDRESSLESS}[firewall]\nservice_ports_only = false\n`;
  assert.deepEqual([{}, { pool }, { pool, onEth1 }].map(poolCount), [1, 0, 1]);
});

test('readNodeIpSettings() reads the flag of kubelet and the variables of calico-node', (context) => {
  const root = mkdtempSync(join(tmpdir(), 'lbd-proc-'));
  context.after(() => rmSync(root, { recursive: true }));
  const start = (pid: string, comm: string, file: string, words: readonly string[]) => {
    mkdirSync(join(root, pid), { recursive: true });
    writeFileSync(join(root, pid, 'comm'), `${comm}\n`);
    writeFileSync(join(root, pid, file), `${words.join('\0')}\0`);
  };
  assert.deepEqual(readNodeIpSettings(root), { calico: undefined, kubeletHasNodeIp: undefined });
  start('7', 'calico-node', 'environ', ['IP=autodetect', 'IP6_AUTODETECTION_METHOD=first-found']);
  assert.deepEqual(readNodeIpSettings(root).calico, { v4: 'first-found', v6: 'none' });
  start('6', 'calico', 'cmdline', ['calico', 'component', 'kube-controllers']);
  start('6', 'calico', 'environ', []);
  start('7', 'calico', 'cmdline', ['calico', 'component', 'felix']);
  assert.deepEqual(readNodeIpSettings(root).calico, { v4: 'first-found', v6: 'none' }, 'Calico 3.33');
  for (const [flags, hasNodeIp] of [
    [['--node-ip=192.0.2.2'], true],
    [['--node-ip', 'fd00::2'], true],
    [['--node-ip=::', '--v=2'], false],
    [['--node-ip='], false],
    [[], false],
  ] as const) {
    start('8', 'kubelet', 'cmdline', ['kubelet', ...flags]);
    assert.equal(readNodeIpSettings(root).kubeletHasNodeIp, hasNodeIp, flags.join(' '));
  }
});
