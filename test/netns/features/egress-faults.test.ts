import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { drainOwner, followOwner } from '../../support/clients/follow-owner.ts';
import { EgressLab, inPod } from '../../support/egress-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { listed, sharesOn } from '../../support/spread-lab.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const TOML = `[egress]
enabled = true
[[pool]]
name = "far"
addresses = ["203.0.113.8-203.0.113.15"]
auto_assign = false
`;
const COUNT = 20;
const FAR = '203.0.113.8';

/** Opens one connection. Sends each line over it, and prints the echo. */
const ECHO = `
import socket, sys
s = socket.create_connection((sys.argv[1], 80)); print('connected', flush=True)
for line in sys.stdin: s.sendall(line.encode()); print(s.recv(100).decode().strip(), flush=True)
`;

/** Takes a connection and says that its packets are too big, as a router on the way does. */
const TOO_BIG = `
import socket, struct, sys
me, mtu = sys.argv[1], int(sys.argv[2])
six = ':' in me
family = socket.AF_INET6 if six else socket.AF_INET
def csum(b):
    x = sum(struct.unpack('!%dH' % (len(b) // 2), b)); x = (x >> 16) + (x & 0xffff)
    return ~(x + (x >> 16)) & 0xffff
raw = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_ICMPV6 if six else socket.IPPROTO_ICMP)
seen = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP); seen.settimeout(${TIMEOUT_MS / 1_000})
server = socket.create_server(('', 8002), family=family); print('listening', flush=True)
client, (ip, port, *_) = server.accept()
while True:
    p = seen.recv(2000); t = p if six else p[(p[0] & 15) * 4:]
    # A packet with data. The kernel believes only what quotes a number behind it, which it sends next.
    if struct.unpack('!HH', t[:4]) == (port, 8002) and len(t) > (t[12] >> 4) * 4: break
ends = socket.inet_pton(family, ip) + socket.inet_pton(family, me)
inner = struct.pack('!HHI', port, 8002, struct.unpack('!I', t[4:8])[0] + 1)
if six:
    # The kernel adds the checksum.
    raw.sendto(struct.pack('!BBHI', 2, 0, 0, mtu) + struct.pack('!IHBB', 6 << 28, 1460, 6, 60) + ends + inner, (ip, 0))
else:
    body = struct.pack('!HH', 0, mtu) + struct.pack('!BBHHHBBH', 0x45, 0, 1500, 1, 0x4000, 60, 6, 0) + ends + inner
    raw.sendto(struct.pack('!BBH', 3, 4, csum(struct.pack('!BBH', 3, 4, 0) + body)) + body, (ip, 0))
print('told', flush=True); client.recv(10)
`;

/** Gives the pod another address, as when the container runtime sets it up again. */
async function renumberPod(host: LabHost, from: string, to: string): Promise<void> {
  const gateway = to.replace(/\d+$/, '1');
  const steps = [
    `addr del ${from}/24 dev eth0`,
    `addr add ${to}/24 dev eth0`,
    `route add default via ${gateway}`,
  ];
  await host.run(['ip', '-n', `pod-${host.name}`, '-batch', '-'], { stdin: `${steps.join('\n')}\n` });
}

describe('egress IPs under faults and special cases', { skip: SKIP }, () => {
  let lab: EgressLab;
  let first: LabHost;

  before(async () => {
    lab = await EgressLab.start({ hosts: 3, toml: TOML, pool: [...POOL, 'fd77::200-fd77::220'] });
    await lab.cluster.startAll();
    first = lab.cluster.hosts[0] ?? assert.fail();
  });
  after(() => lab?.close());

  test('a routed VIP: replies arrive at any host, and each forwards them', async () => {
    const { cluster } = lab;
    const { client, hosts } = cluster;
    const hops = hosts.map(({ ip }) => `nexthop via ${ip}`).join(' ');
    await client.run(['sh', '-c', 'echo 1 >/proc/sys/net/ipv4/fib_multipath_hash_policy']);
    await client.ipBatch([`route add ${FAR}/32 ${hops}`]);
    await lab.setPods('far', hosts);
    const annotations = { 'lbd.io/egress': 'true', 'lbd.io/pool': 'far' };
    await cluster.lab.api.createService({ name: 'far', annotations, spec: { selector: { app: 'far' } } });
    await lab.untilSeenAs(FAR);
    for (const host of hosts)
      for (let count = 0; count < 10; count++) assert.equal((await lab.seen(host))?.ip, FAR, host.name);
    await cluster.lab.api.deleteService('far');
  });

  for (const family of ['IPv4', 'IPv6'] as const)
    test(`"fragmentation needed" reaches the pod: ${family}`, async () => {
      const { cluster } = lab;
      const { ip, owner } = await lab.serve('mtu', cluster.hosts, { families: [family] });
      await lab.untilSeenAs(ip);
      const [host] = cluster.others(owner);
      assert.ok(host);
      const to = family === 'IPv4' ? cluster.client.ip : cluster.client.ip6;
      const server = await cluster.client.spawn(['python3', '-u', '-c', TOO_BIG, to, '1400']);
      await server.waitForLine(/listening/);
      const program = `import socket, sys; s = socket.create_connection(('${to}', 8002)); s.sendall(b'x'); sys.stdin.read()`;
      const pod = await host.spawn(inPod(host, ['python3', '-c', program]));
      await server.waitForLine(/told/);
      await waitFor(
        async () => (await host.run(inPod(host, ['ip', 'route', 'get', to]))).stdout.includes('mtu 1400'),
        { describe: 'the smaller MTU' },
      );
      await pod.stop('SIGTERM');
      await server.stop('SIGTERM');
    });

  test("a Service's port stays with the Service, and pods use other source ports", async () => {
    const { cluster } = lab;
    const { ip } = await lab.serve('ports', [first]);
    await lab.untilSeenAs(ip, [first]);
    const [port = 0] = await lab.untilBlocks(first, 8);
    await cluster.lab.api.patchService('ports', {
      spec: {
        ports: [
          { name: 'web', port: 80 },
          { name: 'other', port },
        ],
      },
    });
    await waitFor(
      async () => (await listed(first, `map ip lbd-egress detours-${port}`)).includes(lab.podOf(first)),
      {
        describe: 'the pod to skip the block',
      },
    );
    assert.equal((await lab.seen(first))?.ip, ip);
  });

  test("an EndpointSlice names a pod of another namespace: its connections continue, with the node's IP", async () => {
    const { api } = lab.cluster.lab;
    await lab.stopServing();
    await lab.untilSeenAs(first.ip, [first]);
    const connections = await lab.connections(first, COUNT);
    await api.expect('POST', '/api/v1/namespaces', {
      apiVersion: 'v1',
      kind: 'Namespace',
      metadata: { name: 'tenant' },
    });
    await lab.setPods('forged', [first], [first], ['IPv4'], 'tenant');
    const annotations = { 'lbd.io/egress': 'true' };
    await api.createService({
      name: 'forged',
      namespace: 'tenant',
      annotations,
      spec: { selector: { app: 'none' } },
    });
    await waitForProblem(lab.cluster.lbd(first), 'egress', {
      service: 'tenant/forged',
      detail: /Pod .*namespace/,
    });
    assert.equal((await lab.seen(first))?.ip, first.ip);
    await connections.closeAndAssert();
    await api.expect('DELETE', '/api/v1/namespaces/tenant/services/forged');
  });

  test('a pod whose link and route appear after its endpoint gets the egress IP', async () => {
    const pod = lab.podOf(first);
    await first.ipBatch(['route del 10.244.1.0/24 dev pod0']);
    try {
      await lab.serve('late', [first]);
      await waitForProblem(lab.cluster.lbd(first), 'egress', { service: 'default/late' });
      await first.ipBatch(['link add late0 type veth', 'link set late0 up', `route add ${pod}/32 dev late0`]);
      await waitFor(async () => (await listed(first, 'map ip lbd-egress pods')).includes(pod), {
        describe: 'the rule for the pod',
      });
    } finally {
      await first.ipBatch(['route add 10.244.1.0/24 dev pod0 proto kernel src 10.244.1.1', 'link del late0']);
    }
  });

  test("a host that could own the VIP has egress disabled: pods use their node's IP", async () => {
    const { cluster } = lab;
    const last = cluster.lab.host('h3');
    const { ip } = await lab.serve('part', [first]);
    await lab.untilSeenAs(ip, [first]);
    await cluster.lbd(last).stop('SIGTERM');
    await cluster.startLbd(last, { toml: cluster.toml(last).replace('enabled = true', 'enabled = false') });
    await lab.untilExplained(first, 'part', /h3 .*owner .*\[egress\] enabled = true/);
    await lab.untilSeenAs(first.ip, [first]);
    await cluster.lbd(last).stop('SIGTERM');
    await cluster.startLbd(last);
    await cluster.joined();
    await lab.untilSeenAs(ip, [first]);
  });

  test("a hostNetwork pod, and any pod on a node with Cilium, uses the node's IP, and lbctl explain says why", async () => {
    const { cluster } = lab;
    const { api } = cluster.lab;
    const { ip } = await lab.serve('refused', [first]);
    await lab.untilSeenAs(ip, [first]);
    const reason = (pattern: RegExp) => lab.untilExplained(first, 'refused', pattern);

    await first.ipBatch(['route del 10.244.1.0/24 dev pod0']);
    await reason(/no direct route/);
    await first.ipBatch([
      'link add cilium_host type veth peer name ebpf0',
      'link set cilium_host up',
      'link set ebpf0 up',
      'addr add 10.244.1.110/32 dev cilium_host',
      'route add 10.244.1.110 dev cilium_host scope link',
      'route add 10.244.1.0/24 via 10.244.1.110 dev cilium_host src 10.244.1.110',
    ]);
    await reason(/Cilium .*eBPF.*egress gateway/);
    // The lab has no eBPF program that would deliver the answers.
    await first.ipBatch(['route replace 10.244.1.0/24 dev pod0']);
    await lab.untilSeenAs(first.ip, [first]);
    await first.ipBatch(['link delete cilium_host']);
    await lab.untilSeenAs(ip, [first]);

    const path = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/refused-ipv4';
    const endpoints = [{ addresses: [first.ip], nodeName: first.name, conditions: { ready: true } }];
    await api.expect('PATCH', path, { endpoints }, 'application/merge-patch+json');
    await reason(/a pod uses hostNetwork/);
    const asked = await first.run(['bash', '-c', `cat </dev/tcp/${cluster.client.ip}/8000`]);
    assert.match(asked.stdout, new RegExp(`^${first.ip} `));
  });

  test('a Service gets a different first VIP: connections from the old one continue until no Service has it', async () => {
    const { cluster } = lab;
    const { ip } = await lab.serve('second', [first]);
    await lab.untilSeenAs(ip, [first]);
    const [early, connections] = [await lab.connections(first, COUNT), await lab.connections(first, COUNT)];
    const echo = await first.spawn(inPod(first, ['python3', '-c', ECHO, cluster.client.ip]));
    await echo.waitForLine(/connected/);
    const allocator = await waitFor(
      async () => {
        const statuses = await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).status()));
        return cluster.hosts[statuses.findIndex(({ kubernetes }) => kubernetes.allocator.self)];
      },
      { describe: 'an allocator' },
    );
    await cluster.lbd(allocator).lbctl(['reassign', 'default/second', '--keep-old']);
    const { addresses } = await cluster.lab.api.waitForAddresses('second', { count: 2 });
    const next = addresses.find((each) => each !== ip) ?? assert.fail();
    await lab.untilSeenAs(next, [first]);
    await early.closeAndAssert();

    // The old address goes to an lbd that has never seen it as the first one.
    const restarted = cluster.others(first).find((host) => host !== allocator) ?? assert.fail();
    // Without systemd, the rules end with the process. An owner would reset connections until it has programmed them again.
    await cluster.drain(restarted);
    await followOwner(cluster, ip, restarted);
    await cluster.lbd(restarted).stop('SIGTERM');
    await cluster.startLbd(restarted);
    await cluster.joined();
    await cluster.undrain(restarted);
    for (const host of cluster.others(restarted)) await cluster.drain(host);
    await cluster.ownerOf(ip, { but: cluster.others(restarted) });
    echo.write('after the restart\n');
    await echo.waitForLine(/after the restart/);
    await echo.stop('SIGTERM');
    for (const host of cluster.others(restarted)) await cluster.undrain(host);

    await cluster.lbd(allocator).lbctl(['reassign', 'default/second', '--finish']);
    // No host would forward their replies.
    await connections.closeAndAssert({ ended: COUNT });
  });

  test('hosts that serve a VIP active-active also forward replies to pods', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('spread', cluster.hosts, {
      annotations: { 'lbd.io/spread': 'true' },
    });
    await lab.untilSeenAs(ip);
    await waitFor(async () => (await sharesOn(owner, ip)).size === 3, { describe: 'a share for each host' });
    for (const host of cluster.hosts)
      for (const kind of ['tcp', 'udp'] as const)
        assert.equal((await lab.seen(host, kind, { length: 4_000 }))?.ip, ip, `${host.name} ${kind}`);
  });

  // Last, because the hosts would need a while to find the API server again.
  test("the API server is unreachable: existing pods keep their egress IP, and new pods or those with a new VIP use their node's IP", async () => {
    const { cluster } = lab;
    const [, second] = cluster.hosts;
    assert.ok(second);
    const { ip, owner } = await lab.serve('away', [first]);
    await lab.untilSeenAs(ip, [first]);
    await lab.untilSeenAs(second.ip, [second]);
    await cluster.lab.segment().disconnect(cluster.lab.host('api'));
    const connections = await lab.connections(first, COUNT);
    await drainOwner(cluster, ip, owner);
    await lab.untilSeenAs(ip, [first]);
    assert.equal((await lab.seen(second))?.ip, second.ip);
    await cluster.undrain(owner);
    await connections.closeAndAssert();
    const before = lab.podOf(first);
    await renumberPod(first, before, '10.244.1.9');
    assert.equal((await lab.seen(first))?.ip, first.ip);
    await renumberPod(first, '10.244.1.9', before);
    assert.equal((await lab.seen(first))?.ip, ip);
  });
});
