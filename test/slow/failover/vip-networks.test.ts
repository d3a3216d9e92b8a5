import assert from 'node:assert/strict';
import { test } from 'node:test';
import { agreedClaims, hasProblem, movedFrom, reloaded } from '../../support/cluster-waits.ts';
import { doctor } from '../../support/doctor-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { DMZ, dmzPool, VipNetworkLab, type VipNetworkOptions } from '../../support/vip-network-lab.ts';

async function serving(options: VipNetworkOptions) {
  const lab = await VipNetworkLab.start(options);
  try {
    await lab.cluster.startWebServers();
    await lab.startAll();
    return { lab, vips: await lab.serve({ name: 'web' }), [Symbol.asyncDispose]: () => lab.close() };
  } catch (error) {
    await lab.close();
    throw error;
  }
}

function reaches(lab: VipNetworkLab, host: LabHost, expected: string): Promise<unknown> {
  const isExpected = ({ state }: { readonly state: string }) => state === expected;
  return lab.cluster
    .lbd(host)
    .waitForStatus(({ election }) => election?.networks?.every(isExpected) === true, {
      describe: `the VIP networks of ${host.name} to be ${expected}`,
    });
}

for (const [hosts, namesGateways, healthy] of [
  [2, true, 'gateway'],
  [3, false, 'members'],
] as const) {
  test(`of ${hosts} hosts that reach the ${healthy}, one with a dead switch port loses its VIPs and gets none`, {
    skip: SKIP,
  }, async () => {
    await using running = await serving({ hosts, wire: 'separate', namesGateways });
    const { lab, vips } = running;
    const { cluster, segment, onLink } = lab;
    for (const host of lab.hosts) await reaches(lab, host, healthy);
    const owner = await cluster.ownerOf(DMZ.v4.vip);
    await segment.disconnect(owner);
    for (const vip of vips)
      assert.equal((await movedFrom(cluster, vip, owner)).name, await lab.answer(vip, onLink));
    await hasProblem(
      cluster.lbd(owner),
      /this host ranks last for VIPs of 203\.0\.113\.0\/27: .* on eth1; check the cable/,
    );
    for (const args of [[], ['default/web']]) {
      const text = await doctor(owner, args);
      assert.equal(
        text.match(/^WARNING +(Return path|ARP\/NDP) +this host ranks last for VIPs of 203/gm)?.length,
        1,
        text,
      );
      assert.doesNotMatch(text, /although|^ok +Return path|Status +this host ranks/m);
    }
    const successor = await cluster.ownerOf(DMZ.v4.vip);
    await hasProblem(
      cluster.lbd(successor),
      `${owner.name} ranks last for VIPs of ${DMZ.v4.subnet}: it cannot reach that network`,
    );
    const { stdout } = await cluster.lbd(successor).lbctl(['explain', 'web']);
    assert.ok(stdout.includes(`it cannot reach the network of ${DMZ.v4.subnet}`), stdout);
    for (const vip of await lab.serve({ name: 'later' })) assert.notEqual(await cluster.ownerOf(vip), owner);

    await segment.connect(owner);
    await reaches(lab, owner, healthy);
    await cluster.drain(successor);
    for (const vip of vips) assert.notEqual(await lab.answer(vip, onLink), successor.name);
  });
}

test('one of two hosts that loses its cable for gossip gives up the VIPs of both families', {
  skip: SKIP,
}, async () => {
  await using running = await serving({ hosts: 2, wire: 'separate' });
  const { lab, vips } = running;
  const { cluster } = lab;
  for (const host of lab.hosts) await reaches(lab, host, 'gateway');
  // Each host loses its cable once, so that each VIP has to move.
  for (const host of lab.hosts) {
    await cluster.lab.segment('lan').carrierDown(host);
    for (const vip of vips) assert.equal((await movedFrom(cluster, vip, host)).name, await lab.answer(vip));
    await cluster.lab.segment('lan').carrierUp(host);
    await cluster.joined();
  }
});

test('a gateway that is down moves no VIP, and every host reports it', { skip: SKIP }, async () => {
  await using running = await serving({ hosts: 3, wire: 'separate' });
  const { lab } = running;
  const claims = await agreedClaims(lab.cluster);
  await lab.segment.disconnect(lab.router);
  for (const host of lab.hosts) {
    await reaches(lab, host, 'members');
    await hasProblem(
      lab.cluster.lbd(host),
      `the gateway ${DMZ.v4.gateway} of ${DMZ.v4.subnet} answers no host's probes on eth1`,
    );
  }
  await lab.segment.connect(lab.router);
  for (const host of lab.hosts) await reaches(lab, host, 'gateway');
  assert.deepEqual(await agreedClaims(lab.cluster), claims);
});

test("a second subnet on the hosts' wire fails over behind a router, and survives a restart", {
  skip: SKIP,
}, async () => {
  await using running = await serving({ hosts: 3, wire: 'shared' });
  const { lab, vips } = running;
  const { cluster } = lab;
  const owner = await cluster.ownerOf(DMZ.v4.vip);
  const claims = await agreedClaims(cluster);
  await cluster.lbd(owner).stop('SIGKILL');
  await cluster.startLbd(owner);
  await cluster.settled();
  assert.deepEqual(await agreedClaims(cluster), claims);
  await lab.segment.disconnect(owner);
  for (const vip of vips) assert.equal((await movedFrom(cluster, vip, owner)).name, await lab.answer(vip));
});

test('no VIP moves while hosts get a changed pool one by one', { skip: SKIP }, async () => {
  await using running = await serving({ hosts: 3, wire: 'shared' });
  const { lab, vips } = running;
  const { cluster } = lab;
  const claims = await agreedClaims(cluster);
  const owner = await cluster.ownerOf(DMZ.v4.vip);
  const subnets = `subnets = ${JSON.stringify([DMZ.v4.subnet, DMZ.v6.subnet])}`;
  for (const host of [...cluster.others(owner), owner]) {
    await reloaded(cluster.lbd(host), cluster.toml(host).replace('layer2 = true', subnets));
    if (host !== owner)
      await cluster
        .lbd(host)
        .waitForStatus(({ election }) => election?.networks?.[0]?.name === DMZ.v4.subnet, {
          describe: 'the new network',
        });
  }
  for (const host of lab.hosts) await reaches(lab, host, 'members');
  assert.deepEqual(await agreedClaims(cluster), claims);
  for (const vip of vips) assert.equal(await lab.answer(vip), (await cluster.ownerOf(vip)).name);
});

test('hosts watch each other on the default NIC if [local] names only one without an address', {
  skip: SKIP,
}, async () => {
  await using running = await serving({ hosts: 2, wire: 'separate', toml: '[local]\ninterfaces = ["eth1"]' });
  const { lab } = running;
  const lbd = lab.cluster.lbd(lab.cluster.lab.host('h1'));
  const { election } = await lbd.status();
  assert.deepEqual(election?.segments[0]?.neighbours, ['h2']);
});

test('status names an interface that no host has', { skip: SKIP }, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 2, wire: 'separate' });
  const { cluster } = lab;
  for (const host of lab.hosts)
    await cluster.startLbd(host, { toml: cluster.toml(host).replace('"eth1"', '"eht1"') });
  for (const host of lab.hosts)
    await hasProblem(
      cluster.lbd(host),
      `no host has an interface for ${DMZ.v4.subnet}: this host has no usable interface that matches "eht1"`,
    );
});

test('an on-link IPv6 route is not taken for a subnet of the host', { skip: SKIP }, async () => {
  for (const [wire, route] of [
    ['shared', DMZ.v6.subnet],
    ['separate', '2001:db8:5::/56'],
  ] as const) {
    await using lab = await VipNetworkLab.start({ hosts: 2, wire });
    for (const host of lab.hosts) await host.ipBatch([`route add ${route} dev ${lab.nicOf(host)} proto ra`]);
    await lab.cluster.startWebServers();
    await lab.startAll();
    await lab.serve({ name: 'web' });
    assert.equal(await lab.answer(DMZ.v6.vip), (await lab.cluster.ownerOf(DMZ.v6.vip)).name);
  }
});

test("a layer 2 pool in some hosts' subnet never goes to a host outside it, even while their NICs are down", {
  skip: SKIP,
}, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 3, wire: 'separate' });
  const { cluster, segment } = lab;
  const outsider = cluster.lab.host('h3');
  const inSubnet = cluster.others(outsider);
  for (const [index, host] of inSubnet.entries())
    await host.ipBatch([`address add 203.0.113.${20 + index}/27 dev eth1`]);
  const pool = '[[pool]]\nname = "dmz"\naddresses = ["203.0.113.2-203.0.113.9"]\nlayer2 = true\n';
  for (const host of lab.hosts)
    await cluster.startLbd(host, { toml: cluster.toml(host).replace(dmzPool({ wire: 'separate' }), pool) });
  await cluster.joined();
  const { ip, owner } = await cluster.serve({ name: 'web', annotations: { 'lbd.io/pool': 'dmz' } });
  assert.notEqual(owner, outsider);
  for (const host of inSubnet) await segment.carrierDown(host);
  await hasProblem(cluster.lbd(outsider), new RegExp(`${ip}.*no host has a NIC that is up in its subnet`));
  assert.equal((await cluster.lbd(outsider).status()).election?.networks, undefined);
  assert.deepEqual(await cluster.holders(ip), []);
});

const TEST_ADDRESS = '203.0.113.28/27';

/** Waits until every member knows whether `holder` has the subnet of the test address. */
async function gossiped(lab: VipNetworkLab, holder: LabHost, hasSubnet: boolean): Promise<void> {
  for (const host of lab.hosts)
    await lab.cluster
      .lbd(host)
      .waitForStatus(
        ({ election }) =>
          election?.members.find(({ name }) => name === holder.name)?.segments.includes(DMZ.v4.subnet) ===
          hasSubnet,
        { describe: `${host.name} to see the change on ${holder.name}` },
      );
}

test("a test address on the hosts' wire moves no VIP, which also fails over from its host", {
  skip: SKIP,
}, async () => {
  await using running = await serving({ hosts: 3, wire: 'shared' });
  const { lab } = running;
  const { cluster } = lab;
  const { vip } = DMZ.v4;
  const claims = await agreedClaims(cluster);
  const owner = await cluster.ownerOf(vip);
  for (const host of [...cluster.others(owner).slice(0, 1), owner])
    for (const action of ['add', 'delete']) {
      await host.ipBatch([`address ${action} ${TEST_ADDRESS} dev eth0`]);
      await gossiped(lab, host, action === 'add');
      assert.equal(await lab.answer(vip), owner.name);
      assert.deepEqual(await agreedClaims(cluster), claims);
    }
  await owner.ipBatch([`address add ${TEST_ADDRESS} dev eth0`]);
  await cluster.lbd(owner).stop('SIGKILL');
  await cluster.startLbd(owner);
  await gossiped(lab, owner, true);
  await cluster.settled();
  await lab.segment.disconnect(owner);
  assert.equal((await movedFrom(cluster, vip, owner)).name, await lab.answer(vip));
});

test('a host with a test address that restarts and fails at once leaves the VIP to the others', {
  skip: SKIP,
}, async () => {
  await using running = await serving({ hosts: 3, wire: 'shared' });
  const { lab } = running;
  const { cluster } = lab;
  const { vip } = DMZ.v4;
  const owner = await cluster.ownerOf(vip);
  await owner.ipBatch([`address add ${TEST_ADDRESS} dev eth0`]);
  await gossiped(lab, owner, true);
  await cluster.lbd(owner).stop('SIGTERM');
  // No news from the API server starts a reconciliation that would correct the new process's first metadata.
  const rule = `ip daddr ${cluster.lab.host('api').ip} meta l4proto tcp drop`;
  await owner.run(['nft', `table ip wall { chain out { type filter hook output priority 0; ${rule}; }; }`]);
  await cluster.startLbd(owner);
  await cluster.joined();
  await lab.segment.disconnect(owner);
  assert.equal((await movedFrom(cluster, vip, owner)).name, await lab.answer(vip));
});

test('after a test address on a NIC that had none, every host can serve the VIP again', {
  skip: SKIP,
}, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 2, wire: 'separate' });
  const { cluster } = lab;
  const pool =
    '[[pool]]\nname = "dmz"\naddresses = ["203.0.113.2-203.0.113.9"]\nlayer2 = true\ninterfaces = ["eth1"]\n';
  for (const host of lab.hosts)
    await cluster.startLbd(host, { toml: cluster.toml(host).replace(dmzPool({ wire: 'separate' }), pool) });
  await cluster.joined();
  const { ip, owner } = await cluster.serve({ name: 'web', annotations: { 'lbd.io/pool': 'dmz' } });
  const [holder = assert.fail()] = cluster.others(owner);
  await holder.ipBatch([`address add ${TEST_ADDRESS} dev eth1`]);
  assert.equal(await movedFrom(cluster, ip, owner), holder);
  await holder.ipBatch([`address delete ${TEST_ADDRESS} dev eth1`]);
  await gossiped(lab, holder, false);
  assert.equal(await cluster.ownerOf(ip), holder);
  await cluster.drain(holder);
  assert.equal(await movedFrom(cluster, ip, holder), owner);
  assert.ok(!cluster.lbd(owner).logs.some(({ event }) => event === 'ports.nic-opened'));
});
