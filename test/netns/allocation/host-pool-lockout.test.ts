import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ALLOCATED } from '../../../src/kube/types.ts';
import { createLab } from '../../support/lab/lab.ts';
import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';

const CLUSTER_IP = '10.96.0.1';

/** kube-proxy's rules for a Service with the API server's port: with an endpoint, without one, and for the API server's own Service. */
const proxyRules = (ip: string) => `table ip proxy {
  chain output {
    type nat hook output priority -100;
    ip daddr ${ip} tcp dport 6443 dnat to ${ip}:9;
    ip daddr ${CLUSTER_IP} tcp dport 443 dnat to ${ip}:6443;
  }
  chain input { type filter hook input priority 0; ct state new ct original ip daddr ${ip} tcp dport 6443 reject; }
}`;

const isRefused = ({ status }: ServiceObject) =>
  status?.conditions?.find(({ type }) => type === ALLOCATED)?.status === 'False';

test('Services that took ports while lbd was stopped lose the address, even with that of the API server', {
  skip: SKIP,
}, async (t) => {
  const lab = await createLab({ hosts: { h1: {} } });
  t.after(() => lab.close());
  const host = lab.host('h1');
  await lab.startApiServer(host);
  const { api } = lab;
  await api.expect('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata: { name: 'h1' } });
  const start = () => lab.startLbd(host, { binary: BINARY, toml: '[[pool]]\naddresses = ["host"]\n' });
  const first = await start();
  for (const [name, port] of Object.entries({ thief: 8_000, lock: 8_001, web: 443 })) {
    await api.createService({ name, spec: { ports: [{ port }] } });
    await api.waitForAddresses(name);
  }
  await first.stop();
  await api.patchService('thief', { spec: { ports: [{ port: 443 }] } });
  await api.patchService('lock', { spec: { ports: [{ port: 6_443 }] } });
  await host.ipBatch([`route add ${CLUSTER_IP} dev eth0`]);
  await host.run(['nft', '-f', '-'], { stdin: proxyRules(host.ip) });

  await start();
  for (const name of ['thief', 'lock']) {
    const { object } = await api.waitForService(name, isRefused);
    assert.deepEqual(addressesOf(object), []);
  }
  assert.deepEqual(addressesOf(api.serviceEvents('web').at(-1)?.object as ServiceObject), [host.ip]);
  // The bypass is still there. It leaves the NAT of other local clients alone, and nft can parse what it prints of it.
  await host.run(['timeout', '20', 'bash', '-c', `exec 3<>/dev/tcp/${CLUSTER_IP}/443`]);
  const { stdout } = await host.run(['nft', 'list', 'ruleset', 'inet']);
  assert.match(stdout, /update @own-ports \{ tcp sport \} notrack/);
  await host.run(['unshare', '--net', 'nft', '-f', '-'], { stdin: stdout });
});
