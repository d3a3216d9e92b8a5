import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Datagrams } from '../../support/clients/datagrams.ts';
import { aliveMembers } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { explain, SpreadLab, sharesOn, TCP_AND_UDP } from '../../support/spread-lab.ts';
import { HealthServer } from '../../support/stand-ins/health-server.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { waitFor } from '../../support/wait.ts';

/** `spread` over restarts without the API server, over an upgrade, and when many hosts begin to share a VIP. */

const EXCLUDE = 'node.kubernetes.io/exclude-from-external-load-balancers';

/** The share of each host, and why another has none, as `lbctl explain` on this host says. */
async function explainedShares(host: LabHost, ip: string) {
  const { obstacle, hosts = [] } = (await explain(host, ip)).sharing ?? {};
  return { obstacle, hosts: hosts.toSorted((one, other) => (one.name < other.name ? -1 : 1)) };
}

test('hosts whose lbd restarts without the API server go on with the same shares as the others', {
  skip: SKIP,
}, async (context) => {
  const toml = '[kubernetes]\nhealth_check_node_ports = true\n[local]\nspread = true\n';
  const lab = await SpreadLab.start({
    toml,
    gossip: 'exclude_not_ready = true\nexclude_network_unavailable = true',
  });
  context.after(() => lab.close());
  const { cluster, nodes } = lab;
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  await cluster.startAll();
  const { api, apiServer } = cluster.lab;
  const [left, ...others] = cluster.hosts;
  assert.ok(left);
  await cluster.setEndpoints('bound', others);
  await api.createService({ name: 'bound', spec: { externalTrafficPolicy: 'Local' } });
  const [bound = ''] = (await api.waitForAddresses('bound')).addresses;
  const service = await api.getService('bound');
  for (const host of others) await HealthServer.start(host, service);
  await api.createService({ name: 'free' });
  const [free = ''] = (await api.waitForAddresses('free')).addresses;
  await nodes.serve({ [bound]: 'Local', [free]: 'Local' });
  const sharesBy = async (host: LabHost) => {
    const { obstacle, hosts } = await explainedShares(host, bound);
    // The first node lacks an endpoint of this Service as well. Either reason is right.
    const shares = hosts.map(({ name, share }) => ({ name, share }));
    return [{ obstacle, shares }, await explainedShares(host, free)];
  };
  const areAgreed = async () => {
    const [first, ...more] = (await Promise.all(cluster.hosts.map(sharesBy))).map((all) =>
      // After a restart, lbd knows only that the node gets no share while another one may serve.
      JSON.stringify(all).replaceAll(', and another host is eligible', ''),
    );
    return more.every((each) => each === first) ? first : undefined;
  };
  // Until its connectivity test has ended, the first node is ineligible for another reason.
  const isShared = (shares = '') =>
    shares.match(/"share":0\.\d+/g)?.length === 2 * others.length && !shares.includes('has not yet verified');
  const out = {
    'has the label': (isOut: boolean) => cluster.labelNode(left, { [EXCLUDE]: isOut ? '' : null }),
    'is excluded': (isOut: boolean) =>
      cluster.setConditions([left], { Ready: true, NetworkUnavailable: isOut }),
  };
  for (const [reason, setOut] of Object.entries(out)) {
    await setOut(true);
    const before = await waitFor(
      async () => {
        const agreed = await areAgreed();
        // Until their watches are back, hosts still agree on the reason of the previous case.
        return isShared(agreed) && agreed?.includes(reason) ? agreed : undefined;
      },
      { describe: `two shares of each address on all hosts, as a node ${reason}` },
    );

    // lbd writes the file a moment after a change.
    const remembers = async (host: LabHost) =>
      JSON.parse(await host.readFile('/var/lib/lbd/endpoints.json')).yielding.some(
        (entry: { readonly node: string }) =>
          entry.node === left.name && JSON.stringify(entry).includes(reason),
      );
    for (const host of others)
      await waitFor(() => remembers(host), {
        describe: `${host.name} to remember that ${left.name} gets no share`,
      });
    await apiServer.fault('refuseConnections');
    // They own both addresses.
    for (const host of others) {
      await cluster.lbd(host).stop('SIGTERM');
      await cluster.startLbd(host);
    }
    await waitFor(async () => (await areAgreed()) === before, {
      describe: `the same shares on all hosts: ${before}`,
    });
    for (const ip of [bound, free]) await lab.untilSharedBy(ip, 2);
    await apiServer.fault('clear');
    await setOut(false);
    await cluster.joined();
  }
});

test('hosts share nothing until the last one has active-active too, and its upgrade loses no connection and no packet', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  ServiceManager.build();
  const released = releasedBinary();
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  const [old, ...others] = cluster.hosts;
  assert.ok(old);
  const toml = cluster.toml(old);
  const manager = await ServiceManager.start(cluster.lab, old, toml.replace('spread = true\n', ''), released);
  await Promise.all(others.map((host) => cluster.startLbd(host)));
  for (const host of others)
    await cluster.lbd(host).waitForStatus((status) => aliveMembers(status).length === 3, {
      describe: 'three hosts',
    });
  // One VIP of the host that is upgraded, and one of another host.
  const served = new Map<boolean, string>();
  const owners = new Map<string, LabHost>();
  for (let index = 0; served.size < 2; index++) {
    const { ip, owner } = await cluster.serve({ name: `upgrade-${index}`, spec: { ports: TCP_AND_UDP } });
    served.set(owner === old, ip);
    owners.set(ip, owner);
  }
  const ips = [...served.values()];
  await lab.nodes.serve(Object.fromEntries(ips.map((ip) => [ip, 'Local'])));
  const problem = `${old.name} prevents active-active`;
  for (const host of others)
    await cluster
      .lbd(host)
      .waitForStatus(({ problems }) => problems.some(({ text }) => text.includes(problem)), {
        describe: 'a problem that names the old host',
      });
  const clients = await lab.addClients();
  const connections = await Promise.all(ips.map((ip) => lab.connect(ip)));
  const datagrams = await Promise.all(ips.map((ip) => Datagrams.start(cluster.client, ip, clients)));
  for (const host of others) for (const ip of ips) assert.equal((await sharesOn(host, ip)).size, 0);
  await manager.upgrade(toml);
  for (const ip of ips) {
    await lab.untilSharedBy(ip, 3);
    assert.equal(await cluster.ownerOf(ip), owners.get(ip));
  }
  for (const each of connections) await each.closeAndAssert();
  for (const each of datagrams) {
    const { sent, lost } = await each.stop();
    assert.equal(lost, 0, `of ${sent}`);
  }
});

test('among more hosts than a packet can visit, connections that the owner served alone outlive the start of sharing', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start({ hosts: 10, toml: '' });
  context.after(() => lab.close());
  const { cluster } = lab;
  await cluster.startAll();
  const { ip } = await cluster.serve({ name: 'alone' });
  await lab.nodes.serve({ [ip]: 'Local' });
  const connections = await lab.connect(ip, 120);
  await cluster.lab.api.patchService('alone', { metadata: { annotations: { 'lbd.io/spread': 'true' } } });
  await lab.untilSharedBy(ip, cluster.hosts.length);
  await connections.closeAndAssert();
});
