import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { ALLOCATED, ANNOUNCED } from '../../../src/kube/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { addressesOf, type NewService, type ServiceObject } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

const NEW_IP = '10.77.0.99';
/** By this address lbd talks to the API server, which is on the host itself where there is only one. */
const API_SOURCE = '10.77.0.98';
/** The port of a pod that has it on the host, and that of a program on the host. */
const HOST_PORT = 9_000;
const OWN_PORT = 9_001;

/** What the CNI plugin `portmap` does for a pod with a `hostPort`. */
const PORTMAP = `table ip cni_hostport {
  chain hostports { tcp dport ${HOST_PORT} dnat to 10.244.1.2:8080; }
  chain prerouting { type nat hook prerouting priority dstnat; jump hostports; }
  chain output { type nat hook output priority -100; fib daddr type local jump hostports; }
  chain masquerading { type nat hook postrouting priority srcnat; ip saddr 127.0.0.1 ip daddr 10.244.1.2 masquerade; }
}`;

describe('with addresses = ["host"] on the only host', { skip: SKIP }, () => {
  let cluster: Cluster;
  let host: LabHost;
  let nodes: Nodes;

  before(async () => {
    cluster = await Cluster.start({ hosts: 1, pool: ['host'] });
    host = cluster.lab.host('h1');
    await cluster.createNodes();
    nodes = await Nodes.start([host]);
    await host.ipBatch([
      `addr add ${API_SOURCE}/32 dev eth0`,
      `route add ${cluster.lab.host('api').ip} dev eth0 src ${API_SOURCE}`,
    ]);
    await cluster.startLbd(host, { toml: '[[pool]]\naddresses = ["host"]\n' });
  });
  after(() => cluster?.close());

  const create = (name: string, port: number, more: Partial<NewService> = {}) =>
    cluster.lab.api.createService({ name, spec: { ports: [{ port }] }, ...more });

  /** Resolves when the status of the Service has exactly this address. */
  const given = (name: string, ip: string) =>
    cluster.lab.api.waitForService(name, (service) => addressesOf(service).join() === ip, {
      describe: `the address ${ip}`,
    });

  const refused = (name: string, reason: RegExp) =>
    waitFor(async () => (await cluster.lab.api.eventsOf(name)).find((text) => reason.test(text)), {
      describe: `an Event of ${name} with ${reason}`,
    });

  const onNics = async () => (await host.run(['ip', '-br', 'addr'])).stdout;

  /** What a client gets back from port 80. */
  const echoed = async (ip: string) => {
    const script = `exec 3<>/dev/tcp/${ip}/80 && echo hello >&3 && read text <&3 && echo "$text"`;
    return (await cluster.client.run(['bash', '-c', script])).stdout.trim();
  };

  test('Services share the address of the host, and lbd puts nothing on a NIC', async () => {
    const before = await onNics();
    await create('web', 80);
    await create('api', 81);
    await Promise.all([given('web', host.ip), given('api', host.ip)]);
    await nodes.serve({ [host.ip]: 'Cluster' });
    assert.equal(await echoed(host.ip), 'hello');
    const isTold = ({ status }: ServiceObject) =>
      status?.conditions?.find(({ type }) => type === ANNOUNCED)?.message === `${host.ip} on h1`;
    const { object } = await cluster.lab.api.waitForService('web', isTold);
    assert.equal(object.status?.conditions?.find(({ type }) => type === ALLOCATED)?.reason, 'HostAddress');
    const { services, problems } = await cluster
      .lbd(host)
      .waitForStatus((status) => status.services.filter(({ state }) => state === 'announced').length === 2, {
        describe: 'two announced Services',
      });
    // Their order depends on whether lbd listed them or heard of each.
    assert.deepEqual(services.map(({ name, state }) => `${name} ${state}`).sort(), [
      'default/api announced',
      'default/web announced',
    ]);
    assert.deepEqual(problems, []);
    assert.equal(await onNics(), before);
    const check = await host.run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true });
    assert.match(check.stdout, /no errors\n/);
    assert.match(check.stdout, /default: .*share .*10\.77\.0\.\d+ .*fd77::\S+/);
    const { stdout } = await cluster.lbd(host).lbctl(['explain', 'web']);
    assert.match(stdout, /10\.77\.0\.\d+, .*"default"\n +owner +h1 .*own address/);
  });

  test('a port that the host needs is refused with the reason', async () => {
    await host.run(['nft', '-f', '-'], { stdin: PORTMAP });
    await host.run(['sysctl', '-qw', 'net.ipv4.conf.pod0.route_localnet=1']);
    const listen = `require('node:net').createServer().listen(22); require('node:net').createServer().listen(${OWN_PORT}, () => console.log('listening'))`;
    await (await host.spawn([process.execPath, '-e', listen])).waitForLine(/listening/);
    await create('ssh', 22);
    await create('node-port', 30_100);
    await create('host-port', HOST_PORT);
    await create('program', OWN_PORT);
    await create('second-web', 80);
    await refused('ssh', / 22 \(TCP\).*SSH/);
    await refused('node-port', / 30100 \(TCP\).*NodePort/);
    await refused('host-port', / 9000 \(TCP\).*hostPort/);
    await refused('program', / 9001 \(TCP\).*program/);
    await refused('second-web', /TCP\/80 .*default\/web/);
  });

  test('a Service that later adds a port of the host loses the VIP until it changes that port', async () => {
    const { api } = cluster.lab;
    const has = (ip: string) =>
      waitFor(async () => addressesOf(await api.getService('api')).join() === ip, {
        describe: `the address "${ip}"`,
      });
    await api.deleteService('host-port');
    for (const [port, reason] of [
      [22, / 22 \(TCP\).*SSH/],
      [HOST_PORT, / 9000 \(TCP\).*hostPort/],
    ] as const) {
      await api.patchService('api', { spec: { ports: [{ port }] } });
      await has('');
      await refused('api', reason);
      await api.patchService('api', { spec: { ports: [{ port: 82 }] } });
      await has(host.ip);
    }
  });

  test('while there is a second host, new Services get no address, and the others keep theirs', async () => {
    const { api } = cluster.lab;
    await api.expect('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata: { name: 'h2' } });
    // Nodes and Services have separate watches. A new reason for a waiting Service shows that lbd knows the Node.
    await refused('ssh', /other hosts.* h2/);
    await create('late', 83);
    await refused('late', /other hosts.* h2/);
    assert.deepEqual(addressesOf(await api.getService('web')), [host.ip]);
    await api.expect('DELETE', '/api/v1/nodes/h2');
    await given('late', host.ip);
  });

  test('beside Cilium, new Services get no address, and status and check say why', async () => {
    await host.ipBatch(['link add cilium_host type veth peer name cilium_net']);
    await waitForProblem(cluster.lbd(host), 'host-pool-cilium');
    await create('beside-cilium', 84);
    await refused('beside-cilium', /defaultLBServiceIPAM=none/);
    assert.deepEqual(addressesOf(await cluster.lab.api.getService('web')), [host.ip]);
    const check = await host.run([...lbdCommand('lbd', BINARY), 'check', '--services'], { mayFail: true });
    assert.match(check.stdout, /"default" .*disabled .*new Services/);
    assert.match(check.stdout, /default\/beside-cilium .*no VIP: .*"default" .*disabled/);
    await host.ipBatch(['link del cilium_host']);
  });

  test('the status follows when the host gets another address', async () => {
    await host.run(['sysctl', '-qw', 'net.ipv4.conf.all.promote_secondaries=1']);
    await host.ipBatch([`addr add ${NEW_IP}/24 dev eth0`, `addr del ${host.ip}/24 dev eth0`]);
    await Promise.all([given('web', NEW_IP), given('api', NEW_IP)]);
    await nodes.serve({ [NEW_IP]: 'Cluster' });
    assert.equal(await echoed(NEW_IP), 'hello');
  });
});
