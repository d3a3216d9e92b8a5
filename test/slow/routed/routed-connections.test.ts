import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { MAX_UNKNOWN_PER_S } from '../../../src/features/routed-connections/ring-table.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { eventually, hasProblem, reloaded } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { RING_VIPS, type RingLab, startRingLab, untilRing } from '../../support/ring-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';

/** Arguments: VIP, port, TTL and count. Sends stray FINs, which leave no conntrack entry, and all take the same ECMP path. */
const FLOOD = `
import socket, struct, sys
port, ttl, count = map(int, sys.argv[2:])
s = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
s.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, ttl)
packet = struct.pack('!HHIIBBHHH', 999, port, 1, 1, 80, 17, 1, 0, 0)
for _ in range(count): s.sendto(packet, (sys.argv[1], 0))
`;

describe('connections to routed VIPs', { skip: SKIP }, () => {
  let lab: RingLab;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let systemdOfH3: ServiceManager;
  const open = () => LongConnections.open(lab.cluster.client, RING_VIPS, 20);
  const podsOn = (...hosts: readonly LabHost[]) => lab.setPods(hosts).then(() => lab.routedTo(hosts));
  const counted = async (chain: string) => {
    const chains = await Promise.all([h1, h2, h3].map((host) => listed(host, `chain ip lbd-ring ${chain}`)));
    return chains.reduce((sum, text) => sum + Number(/packets (\d+)/.exec(text)?.[1]), 0);
  };
  /** Connections of h1, whose packets enter at h2 and pass through h3. */
  async function openDetoured(): Promise<LongConnections> {
    await podsOn(h1);
    const connections = await open();
    await podsOn(h2);
    await connections.roundTrip();
    return connections;
  }

  before(async () => {
    ServiceManager.build();
    lab = await startRingLab();
    const { cluster } = lab;
    [h1, h2, h3] = [cluster.lab.host('h1'), cluster.lab.host('h2'), cluster.lab.host('h3')];
    [systemdOfH3] = await Promise.all([
      ServiceManager.start(cluster.lab, h3, cluster.toml(h3)),
      cluster.startLbd(h1),
      cluster.startLbd(h2),
    ]);
    await untilRing(cluster.hosts);
    await lab.routedTo(cluster.hosts);
  });
  after(() => lab?.cluster.close());

  test('survive a drain, which counts them, and an undrain', async () => {
    const connections = await open();
    const { served } = await lab.nodes.connectionsOn(h1);
    await lab.cluster.drain(h1);
    await lab.routedTo([h2, h3]);
    await connections.roundTrip();
    const { stdout } = await lab.cluster.lbd(h1).lbctl(['drain', '--wait', '--json']);
    await lab.cluster.undrain(h1);
    await lab.routedTo([h1, h2, h3]);
    await connections.closeAndAssert();
    assert.equal(JSON.parse(stdout).connections, served);
  });

  test('are shown by explain', async () => {
    const { stdout } = await lab.cluster.lbd(h1).lbctl(['explain', 'web']);
    assert.match(stdout, /ring +3 hosts +keeps TCP connections among h1, h2, h3\n/);
  });

  test('are counted in the metrics', async () => {
    const scrape = "fetch('http://127.0.0.1:7472/metrics').then((reply) => reply.text()).then(console.log)";
    await eventually('the metrics', async () => {
      const { stdout } = await h1.run([process.execPath, '-e', scrape]);
      assert.match(stdout, /^lbd_ring_hosts 3$/m);
      assert.match(stdout, /^lbd_ring_packets_total\{outcome="delivered"\} [1-9]/m);
    });
  });

  test('stay on their host if conntrack forgets them', async () => {
    // If the pod sends first after the flush, its packet creates an entry without DNAT. That ends the connection, also without lbd.
    const connections = await LongConnections.open(lab.cluster.client, RING_VIPS, 20, 'idle');
    for (const host of [h1, h2, h3]) await host.run(['conntrack', '-F']);
    await connections.closeAndAssert();
  });

  test('survive the start of another host', async () => {
    await lab.cluster.lbd(h2).stop();
    await Promise.all([untilRing([h1, h3]), lab.routedTo([h1, h3])]);
    const connections = await open();
    await lab.cluster.startLbd(h2);
    await Promise.all([untilRing([h1, h2, h3]), lab.routedTo([h1, h2, h3])]);
    await connections.closeAndAssert();
  });

  test('survive a rollout with a low TTL, and path MTU errors follow them', async () => {
    await lab.cluster.client.run(['sh', '-c', 'echo 10 >/proc/sys/net/ipv4/ip_default_ttl']);
    await (await openDetoured()).closeAndAssert();
    await eventually('the relay to h1', async () =>
      assert.ok((await listed(h2, 'table ip lbd-mtu')).includes(`dup to ${h1.ip} `)),
    );
  });

  test("survive a crash and a restart of their host's lbd", async () => {
    await podsOn(h3);
    const connections = await open();
    await podsOn(h1);
    for (const how of ['kill', 'restart'] as const) await systemdOfH3.restartUntilRules('ip lbd-ring', how);
    await connections.closeAndAssert();
  });

  test("survive while their host's lbd is frozen", async () => {
    const connections = await openDetoured();
    lab.cluster.lbd(h1).kill('SIGSTOP');
    await hasProblem(lab.cluster.lbd(h2), /h1/);
    await connections.roundTrip();
    lab.cluster.lbd(h1).kill('SIGCONT');
    await connections.closeAndAssert();
  });

  test('take detours again after a flood, which is limited whatever its TTL', async () => {
    await podsOn(h2);
    for (const ttl of [64, 170]) {
      const limited = await counted('limited');
      const flood = [RING_VIPS[0], 80, ttl, 6 * MAX_UNKNOWN_PER_S].map(String);
      await eventually('the limit', async () => {
        await lab.cluster.client.run(['python3', '-c', FLOOD, ...flood]);
        assert.ok((await counted('limited')) > limited);
      });
    }
    await eventually('the end of the pause', async () =>
      assert.doesNotMatch(await listed(h2, 'set ip lbd-ring flooded'), /elements/),
    );
    await (await openDetoured()).closeAndAssert();
  });

  test('begin a detour during a flood on another port', async (t) => {
    const flood = await lab.cluster.client.spawn([
      'python3',
      '-c',
      FLOOD,
      RING_VIPS[0],
      '443',
      '64',
      '1000000000',
    ]);
    t.after(() => flood.stop('SIGKILL'));
    await eventually('the limit', async () =>
      assert.match(await listed(h2, 'set ip lbd-ring flooded'), / 443 /),
    );
    await (await openDetoured()).closeAndAssert();
  });

  test('bypass a host whose firewall begins to drop them', async () => {
    const connections = await openDetoured();
    await h3.run([
      'nft',
      'table inet wall { chain out { type filter hook output priority 0; tcp dport 80 drop; }; }',
    ]);
    await untilRing([h1, h2]);
    await connections.roundTrip();
    await h3.run(['nft', 'delete table inet wall']);
    await untilRing([h1, h2, h3]);
    await connections.closeAndAssert();
  });

  test('are reset, and do not hang, if their host turns the ring off', async () => {
    const connections = await openDetoured();
    const toml = lab.cluster.toml(h1);
    await reloaded(lab.cluster.lbd(h1), `${toml}[virtual]\nkeep_connections = false\n`);
    await connections.closeAndAssert({ ended: 40 });
    await eventually('no table', async () => assert.equal(await listed(h1, 'table ip lbd-ring'), ''));
    await reloaded(lab.cluster.lbd(h1), toml);
    await untilRing([h1, h2, h3]);
  });

  test('are reset, and do not hang, if their round ends on a host without an endpoint', async (t) => {
    await podsOn(h2);
    const connections = await open();
    // The lower TTL ends the round on h3, as if h2 knew fewer hosts. There, kube-proxy drops the packets.
    const rules = `table inet short {
      chain early { type filter hook prerouting priority -300; ip ttl 162 ip ttl set 160; ip6 hoplimit 162 ip6 hoplimit set 160; };
      chain proxy { type filter hook prerouting priority -110; tcp dport 80 drop; }; }`;
    await h3.run(['nft', rules]);
    t.after(() => h3.run(['nft', 'delete table inet short']));
    await h2.run(['conntrack', '-F']);
    await connections.closeAndAssert({ ended: 40 });
  });

  test('are reset, and do not hang, if their host stops forwarding, and it still passes others on', async () => {
    const others = await openDetoured();
    await podsOn(h3);
    const own = await LongConnections.open(lab.cluster.client, RING_VIPS[0], 20);
    await podsOn(h2);
    await h3.run(['sh', '-c', 'echo 0 >/proc/sys/net/ipv4/ip_forward']);
    await own.closeAndAssert({ ended: 20 });
    await others.closeAndAssert();
    await h3.run(['sh', '-c', 'echo 1 >/proc/sys/net/ipv4/ip_forward']);
  });

  test('bypass a dead host', async () => {
    const connections = await openDetoured();
    await lab.cluster.lab.segment().disconnect(h3);
    await connections.closeAndAssert();
  });
});
