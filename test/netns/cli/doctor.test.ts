import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { accessRules, DEFAULT_ACCESS } from '../../../src/kube/permissions.ts';
import type { Cluster } from '../../support/cluster.ts';
import { doctor, doctorLab, finds, KEYS, sees, undo } from '../../support/doctor-lab.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * `lbctl doctor` with many faults, one after the other in one lab: its first finding names each. The order saves time: a
 * fault whose traces last comes after those that it would hide. Faults that gossip takes seconds to notice are in
 * test/slow/cli/doctor.test.ts.
 */

const KUBECONFIG = '/etc/lbd/kubeconfig';
const STATE = '/var/lib/lbd';
const SERVICE_GROUP = 4_001;
/** Binds a UDP port until it is killed. */
const TAKE_PORT = "require('dgram').createSocket('udp4').bind(7946, () => console.log('bound'))";

const FAULTY_TABLES = `
[[pool]]
name = "leased"
addresses = ["10.77.0.160-10.77.0.163"]
ipam = "dhcp"
[[address]]
name = "dns"
v4 = "10.77.0.170"
check = "tcp://:5353"
[bgp]
asn = 65000
[[bgp.peer]]
address = "10.77.0.171"
asn = 65001
password_file = "/etc/lbd/bgp.password"
`;
const LEFT_TO_LBD = [/^WARNING +Host .*"leased".*DHCP/m, /^WARNING +Host +dns: .*5353/m];
const MISSING_PASSWORD = /^ERROR +BGP and IPAM .*bgp\.password/m;

describe('lbctl doctor', { skip: SKIP || NO_FAULTS }, () => {
  let cluster: Cluster;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let kubeconfig: string;

  before(async () => {
    ({ cluster, h1, h2, h3 } = await doctorLab());
    kubeconfig = await cluster.lab.kubeconfig();
    // In the lab, this file is a link to the machine's own.
    await h1.run(['unlink', '/etc/group']);
    await h1.writeFile('/etc/group', `root:x:0:\nlbd:x:${SERVICE_GROUP}:\n`, 0o644);
    await Promise.all([cluster.startLbd(h1), cluster.startLbd(h2)]);
  });
  after(() => cluster?.close());

  function cordon({ name }: LabHost, unschedulable: boolean) {
    return cluster.lab.api.expect(
      'PATCH',
      `/api/v1/nodes/${name}`,
      { spec: { unschedulable } },
      'application/merge-patch+json',
    );
  }

  test('lbd dead', async () => {
    await h3.writeFile('/etc/lbd.toml', cluster.toml(h3));
    await h3.writeFile(KUBECONFIG, kubeconfig);
    await finds(h3, /^ERROR +Service +lbd is not running$/);
  });

  test('while lbd is down, doctor runs the checks that it otherwise leaves to lbd', async () => {
    await h3.writeFile('/etc/lbd.d/more.toml', FAULTY_TABLES);
    await using _end = undo(() => h3.run(['rm', '-r', '/etc/lbd.d']));
    const text = await doctor(h3);
    for (const fault of [...LEFT_TO_LBD, MISSING_PASSWORD]) assert.match(text, fault);
  });

  test('port taken', async () => {
    const other = await h3.spawn([process.execPath, '-e', TAKE_PORT]);
    await other.waitForLine(/bound/);
    await using _other = undo(() => other.stop('SIGKILL'));
    await finds(h3, /^ERROR +Service .*node \(pid \d+\) .*UDP .*7946/);
  });

  test('a healthy lab has no finding, and doctor changes nothing', async () => {
    await cluster.startLbd(h3);
    await cluster.joined();
    await cluster.setEndpoints('web', cluster.hosts);
    const { owner } = await cluster.serve({ name: 'web' });
    await cluster.startWebServers([owner]);
    await cluster.settled();
    await sees(
      cluster.lbd(h1),
      'a Service without a remark',
      ({ services, problems }) =>
        services[0]?.state === 'announced' &&
        services[0].reason === undefined &&
        problems.every(({ code }) => code === 'host-slow'),
    );
    const addresses = async () =>
      (await h1.run(['ip', '-o', 'address', 'show', 'dev', 'eth0'])).stdout.match(/inet6? \S+/g);
    const before = await addresses();
    for (const args of [[], ['default/web']]) {
      const text = await doctor(h1, args);
      assert.match(text, /^(?:ok .+\n(?: .+\n)*)+$/, text);
    }
    assert.deepEqual(await addresses(), before);
  });

  test('members of the group lbd see as much as root, except files that they may not read', {
    skip: needsRealRoot('to be another user'),
  }, async () => {
    await h1.run([
      'sh',
      '-c',
      `chgrp ${SERVICE_GROUP} ${KUBECONFIG} ${KEYS} && chmod 640 ${KUBECONFIG} ${KEYS}`,
    ]);
    const user = ['--reuid=65534', '--regid=65534', `--groups=${SERVICE_GROUP}`];
    const stdout = await doctor(h1, [], user);
    // The lab's configuration is for root only.
    const [hidden, ...others] = stdout.split('\n').filter((line) => !line.startsWith('ok '));
    assert.match(hidden ?? '', /^unknown +Configuration +cannot validate \/etc\/lbd\.toml/, stdout);
    assert.deepEqual(others, [''], stdout);
  });

  test('a user without access to the control socket gets a note, and no error', {
    skip: needsRealRoot('to be another user'),
  }, async () => {
    await h1.run(['chmod', '644', '/etc/lbd.toml']);
    const user = ['--reuid=65534', '--regid=65534', '--clear-groups'];
    const stdout = await doctor(h1, [], user);
    assert.match(stdout, /^unknown +Service +permission denied on \/run\/lbd\/lbd\.sock/, stdout);
    assert.match(stdout, /^unknown +API server +\/etc\/lbd\/kubeconfig/m);
    assert.match(stdout, /^skipped +Members, ARP\/NDP: .*queried/m);
    assert.doesNotMatch(stdout, /^ERROR/m);
  });

  test('all VIPs of the host are dead', async () => {
    const { addresses } = await cluster.lab.api.waitForAddresses('web');
    const owner = await cluster.ownerOf(addresses[0] ?? '');
    // With a pod that refuses connections, the application would be at fault.
    await cluster.startWebServers();
    assert.match(await doctor(owner), /^ok +Traffic +1 VIP .* 1 accepted/m);
    const rule = `ip daddr ${addresses[0]} tcp dport != 7946 reject with tcp reset`;
    await owner.run([
      'nft',
      `table ip dead { chain output { type filter hook output priority -200; ${rule}; }; }`,
    ]);
    await using _end = undo(() => owner.run(['nft', 'delete table ip dead']));
    await finds(owner, /^ERROR +Traffic +default\/web: /);
  });

  test('a cordoned and a NotReady Node are shown, and are no error', async () => {
    await cluster.setReady([h3], false);
    await cordon(h2, true);
    await using _end = undo(async () => {
      await Promise.all([cordon(h2, false), cluster.setConditions([h3], {})]);
      for (const host of cluster.hosts)
        await sees(cluster.lbd(host), 'healthy Nodes', ({ nodes }) => nodes === undefined);
    });
    await sees(cluster.lbd(h1), 'both Nodes', ({ nodes }) => nodes?.cordoned.length === 1);
    await finds(h1, /^WARNING +Nodes +h3 is NotReady; h2 is cordoned$/);
    assert.doesNotMatch(await doctor(h1), /^ERROR/m);
  });

  // lbd reports this conflict for at least 20 s after it has ended, so tests that expect no error come first.
  test('foreign machine answers', async () => {
    const { addresses } = await cluster.lab.api.waitForAddresses('web');
    const ip = addresses[0] ?? '';
    const owner = await cluster.ownerOf(ip);
    const ownership = async () => {
      const { election } = await cluster.lbd(owner).status();
      return election?.owners.map(({ state, epoch }) => `${state} ${epoch}`);
    };
    const before = await ownership();
    const { client } = cluster;
    await client.ipBatch([`address add ${ip}/32 dev eth0`]);
    await using _end = undo(() => client.ipBatch([`address delete ${ip}/32 dev eth0`]));
    const { mac } = client.nic('eth0');
    for (const host of [owner, ...cluster.others(owner).slice(0, 1)])
      await finds(host, new RegExp(`^ERROR +ARP/NDP +${mac}.* not .*lbd host.* ${ip}`));
    // The owner hears of the other machine only because it asked. That moves nothing.
    assert.deepEqual(await ownership(), before);
    assert.deepEqual(await cluster.holders(ip), [owner]);
  });

  test('no ready endpoint', async () => {
    await cluster.setEndpoints('web', []);
    const { services } = await sees(
      cluster.lbd(h1),
      'that no endpoint is ready',
      (status) => status.services[0]?.reason,
    );
    assert.match(services[0]?.reason ?? '', /^no endpoint .*fail/);
    assert.equal(services[0]?.state, 'announced');
    await finds(h1, /^ERROR +Endpoints +default\/web has no endpoints/, ['default/web']);
  });

  test('explain names the UDP port that keeps a VIP on a cordoned Node', async () => {
    const { api } = cluster.lab;
    const { ip, owner } = await cluster.serve({
      name: 'zone',
      spec: { ports: [{ protocol: 'UDP', port: 53 }] },
    });
    await cordon(owner, true);
    await using _end = undo(async () => {
      await cordon(owner, false);
      await api.expect('DELETE', '/api/v1/namespaces/default/services/zone');
    });
    const explanation = async () => (await cluster.lbd(h1).lbctl(['explain', ip])).stdout;
    await waitFor(
      async () => /cordoned, but the VIP stays: .*UDP port 53 of default\/zone/.test(await explanation()),
      {
        describe: 'the reason why the VIP stays',
      },
    );
  });

  test('bad file on disk', async () => {
    await h1.writeFile('/etc/lbd.d/typo.toml', '[local]\nlifetime = "soon"\n', 0o644);
    await using _end = undo(() => h1.run(['rm', '-r', '/etc/lbd.d']));
    await finds(h1, /^ERROR +Configuration +\/etc\/lbd\.d\/typo\.toml:2: local\.lifetime/);
  });

  test('beside a running lbd, doctor finds unusable secrets, and runs no health check or DHCP test', async () => {
    await h1.writeFile('/etc/lbd.d/more.toml', FAULTY_TABLES);
    await using _end = undo(() => h1.run(['rm', '-r', '/etc/lbd.d']));
    await h1.run(['mv', KEYS, `${KEYS}.old`]);
    await using _keys = undo(() => h1.run(['mv', `${KEYS}.old`, KEYS]));
    const text = await doctor(h1);
    assert.match(text, /^ERROR +Host .*gossip\.key/m);
    assert.match(text, MISSING_PASSWORD);
    for (const fault of LEFT_TO_LBD) assert.doesNotMatch(text, fault);
  });

  test('state directory full', async () => {
    const fill = `mount -t tmpfs -o size=16k full ${STATE} && head -c 1M /dev/zero >${STATE}/ballast; true`;
    await h1.run(['sh', '-c', fill], { mayFail: true });
    await using _end = undo(() => h1.run(['umount', '--lazy', STATE]));
    await finds(h1, /^ERROR +Host +\/var\/lib\/lbd is full/);
  });

  test('API server away', async () => {
    await cluster.lab.apiServer.fault('refuseConnections');
    await using _end = undo(() => cluster.lab.apiServer.fault('clear'));
    await finds(h1, /^ERROR +API server .*\/version.*ECONNREFUSED/);
  });

  test('clocks differ', async () => {
    await cluster.lab.apiServer.fault('setClockAhead', 120_000);
    await using _end = undo(() => cluster.lab.apiServer.fault('clear'));
    await finds(h1, /^WARNING +API server .*clock .* behind /);
  });

  test('token expired', async () => {
    const claims = { sub: 'system:serviceaccount:kube-system:lbd', iat: 1_000, exp: 2_000 };
    const token = `e30.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.c2ln`;
    await h1.writeFile(KUBECONFIG, kubeconfig.replace(/token: .*/, `token: ${token}`));
    await using _end = undo(() => h1.writeFile(KUBECONFIG, kubeconfig));
    await finds(h1, /^ERROR +API server .*token .* expired/);
  });

  test('permission missing', async () => {
    const rules = accessRules(DEFAULT_ACCESS).filter(
      ({ resources }) => !resources.includes('services/status'),
    );
    await cluster.lab.apiServer.createUser('less', { rules });
    await h1.writeFile(KUBECONFIG, await cluster.lab.apiServer.kubeconfig('less'));
    await using _end = undo(() => h1.writeFile(KUBECONFIG, kubeconfig));
    await finds(h1, /^ERROR +API server +Missing permission: patch services\/status/);
  });

  test('pool in no subnet', async () => {
    const far = '[[pool]]\nname = "far"\naddresses = ["192.0.2.0/28"]\n';
    const reload = async (more: string) => {
      const digests = await Promise.all(
        cluster.hosts.map(async (host) => (await cluster.lbd(host).status()).config.digest),
      );
      for (const host of cluster.hosts) await cluster.lbd(host).reload(cluster.toml(host) + more);
      for (const [index, host] of cluster.hosts.entries())
        await sees(cluster.lbd(host), 'the new pools', ({ config }) => config.digest !== digests[index]);
      await sees(cluster.lbd(h1), 'no drift', ({ election }) =>
        election?.members.every(({ drift }) => drift === undefined),
      );
    };
    await reload(far);
    await using _end = undo(() => reload(''));
    await finds(h1, /^WARNING +Host +far: 192\.0\.2\.0\/28 .* outside /);
  });

  test('TCP blocked', async () => {
    const match = 'tcp dport 7946 tcp flags & (syn | ack) == syn';
    await using _blocked = await cluster.lab.segment().drop({ from: h1, to: h2, match });
    await finds(h1, /^ERROR +Members +TCP .*7946 .*h2/);
  });

  test('small MTU', async () => {
    await h2.ipBatch(['link set eth0 mtu 1300']);
    await using _end = undo(() => h2.ipBatch(['link set eth0 mtu 1500']));
    await finds(h1, /^ERROR +Members +large packets .*h2/);
    await finds(h2, /^ERROR +Members .*MTU towards h[13]/);
  });

  test('all hosts drained', async () => {
    const all = (isDrained: boolean) => (status: StatusDocument) =>
      status.election?.members.every(({ drained }) => drained === isDrained);
    for (const host of cluster.hosts) await cluster.lbd(host).lbctl(['drain']);
    await sees(cluster.lbd(h1), 'all drained', all(true));
    await using _end = undo(async () => {
      for (const host of cluster.hosts) await cluster.undrain(host);
      await sees(cluster.lbd(h1), 'none drained', all(false));
    });
    await finds(h1, /^WARNING +Members +this host is drained/);
  });

  test('NIC down', async () => {
    await h2.linkDown();
    await using _end = undo(() => h2.linkUp());
    await finds(h2, /^ERROR +Host +eth0 .*down.* 10\.77\.0\.0\/24.* \[nic-down]$/);
  });

  test('own address gone', async () => {
    await h2.ipBatch([`address delete ${h2.ip}/24 dev eth0`]);
    await finds(h2, /^ERROR +Host +eth0 .*(?:lost .*|no IPv4 )address/);
  });
});
