import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually } from '../../support/cluster-waits.ts';
import type { LabApi } from '../../support/lab/lab-api.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { SKIP } from '../../support/scenario.ts';
import { DMZ, dmzPool, VipNetworkLab } from '../../support/vip-network-lab.ts';

const POOL = dmzPool({ wire: 'separate' });

/** Waits until the Service is refused because its pool is suspended, and resolves with the message of its condition. */
async function suspended(api: LabApi, name: string): Promise<string> {
  let message = '';
  await eventually(`${name} to be suspended`, async () => {
    const { status } = await api.getService(name);
    const condition = status?.conditions?.find(({ type }) => type === 'lbd.io/Allocated');
    assert.deepEqual([condition?.status, condition?.reason], ['False', 'PoolSuspended']);
    message = condition?.message ?? '';
  });
  return message;
}

function problemOf(lbd: Lbd, code: string): Promise<string | undefined> {
  return lbd
    .waitForStatus(({ problems }) => problems.some((each) => each.code === code), { describe: code })
    .then(({ problems }) => problems.find((each) => each.code === code)?.text);
}

test('check and status report a subnet that overlaps the pods, and an interface that is missing or down', {
  skip: SKIP,
}, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 1, wire: 'separate' });
  const { api } = lab.cluster.lab;
  const [h1] = lab.hosts;
  assert.ok(h1);
  const wholeSubnet = POOL.replace(/addresses = .*/, `addresses = ["${DMZ.v4.subnet}", "${DMZ.v6.vip}"]`);
  const lbd = await lab.cluster.startLbd(h1, { toml: wholeSubnet });
  const check = () => lbd.lbctl(['check'], { mayFail: true });
  const hasRules = async () => (await h1.run(['ip', 'rule'])).stdout.includes(DMZ.v4.subnet);
  assert.deepEqual(await lab.serve({ name: 'web' }), [DMZ.v4.vip, DMZ.v6.vip]);
  assert.match((await lbd.lbctl(['pools'])).stdout, /^dmz +v4 +1 +28 +- +- /m);
  assert.deepEqual(
    (await lbd.status()).problems.filter(({ code }) => /^(?:pool|nic)-/.test(code ?? '')),
    [],
  );
  const { code, stdout } = await check();
  assert.equal(code, 0, stdout);
  assert.match(stdout, /203\.0\.113\.0\/27 \(pool "dmz"\): on eth1.*no address.*gateway 203\.0\.113\.1/);
  assert.ok(await hasRules());

  const node = { apiVersion: 'v1', kind: 'Node', metadata: { name: 'h1' } };
  await api.expect('POST', '/api/v1/nodes', {
    ...node,
    spec: { podCIDR: '203.0.113.16/28', podCIDRs: ['203.0.113.16/28'] },
  });
  const overlap = /203\.0\.113\.0\/27 overlaps 203\.0\.113\.16\/28, a pod network/;
  assert.match((await problemOf(lbd, 'subnet-overlaps')) ?? '', overlap);
  await api.createService({ name: 'late' });
  assert.match(await suspended(api, 'late'), overlap);
  await eventually('no rules for the subnet', async () => assert.ok(!(await hasRules())));
  const failed = await check();
  assert.equal(failed.code, 1);
  assert.match(failed.stdout, overlap);

  await api.expect('DELETE', '/api/v1/nodes/h1');
  await lab.cluster.ownerOf((await api.waitForAddresses('late')).addresses.join());

  await h1.run(['ip', 'link', 'set', 'eth1', 'down']);
  assert.match((await problemOf(lbd, 'nic-down')) ?? '', /^eth1 is down: .* 203\.0\.113\.0\/27/);

  await lbd.reload(wholeSubnet.replace('eth1', 'vlan50'));
  assert.match((await problemOf(lbd, 'network-missing')) ?? '', /"vlan50"/);
  const missing = await check();
  assert.equal(missing.code, 1);
  assert.match(missing.stdout, /ERROR: .*interface .*"vlan50"/);
});
