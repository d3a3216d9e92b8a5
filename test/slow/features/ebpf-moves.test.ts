import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { assertAlive, closeAll, countPackets, EbpfLab, PER_VIP } from '../../support/ebpf-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

/** Sends one ACK of a connection that does not exist. */
const STRAY = `
import socket, struct, sys
source, to = sys.argv[1:]; family = socket.AF_INET6 if ':' in to else socket.AF_INET
tcp = struct.pack('!HHIIBBH', 3333, 80, 1, 1, 5 << 4, 0x10, 1000)
summed = socket.inet_pton(family, source) + socket.inet_pton(family, to) + struct.pack('!HH', 6, 20) + tcp
checksum = -int.from_bytes(summed) % 0xffff
socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP).sendto(tcp + struct.pack('!HH', checksum, 0), (to, 0))
`;

/** Sends SYNs from ever new sources in 198.18.0.0/15. It prints a line for each round, which is more than any map of the program holds. */
const FLOOD = `
import itertools, socket, struct, sys
raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW); to = sys.argv[1]; vip = socket.inet_aton(to)
packet = struct.Struct('!BBHIBBHI4sHHIIBBHI').pack
for n in itertools.count(1):
    raw.sendto(packet(0x45, 0, 40, 0, 64, 6, 0, 0xc6120000 + n % 65536, vip, 1024 + (n >> 16), 80, n, 0, 5 << 4, 2, 1000, 0), (to, 0))
    if n % 300000 == 0: print('round', flush=True)
`;

describe('connections to VIPs that move under Cilium', { skip: SKIP }, () => {
  let lab: EbpfLab;
  let localVips: readonly string[];

  before(async () => {
    lab = await EbpfLab.start();
    await lab.serve('cluster', 'Cluster');
    localVips = await lab.serve('local', 'Local');
  });
  after(() => lab?.close());

  /** Resolves with connections that h1 serves and h2 forwards, and others that h2 serves. */
  async function connectAroundMove() {
    await lab.moveTo(lab.h1);
    const forwarded = await lab.connect();
    await lab.moveTo(lab.h2);
    return [...forwarded, ...(await lab.connect())];
  }

  test('a drained host counts those that it still serves, and a drain can wait for them', async () => {
    await lab.moveTo(lab.h1);
    const groups = await lab.connect();
    const count = groups.length * lab.vips.length * PER_VIP;
    await lab.undrain(lab.h2);
    const drain = async (...args: readonly string[]) => {
      const { code, stdout } = await lab.lbctl(lab.h1, ['drain', '--json', ...args], { mayFail: true });
      return [code, JSON.parse(stdout).connections];
    };
    const wait = `--wait=${TIMEOUT_MS / 2_000}s`;
    assert.deepEqual(await drain(wait), [0, count]);
    assert.deepEqual(await drain('--wait=1s', '--connections'), [1, count]);
    await lab.untilOwner(lab.h2);
    const waiting = drain(wait, '--connections');
    await closeAll(groups);
    assert.deepEqual(await waiting, [0, 0]);
  });

  test("a packet that no host knows visits all of them, and reaches only the owner's Cilium", async () => {
    const { hosts, client } = lab.cluster;
    for (const host of hosts) await lab.moveTo(host);
    for (const vip of localVips) {
      const send = () =>
        client.run(['python3', '-c', STRAY, vip.includes(':') ? client.ip6 : client.ip, vip]);
      const counters = await Promise.all(
        hosts.map((host) =>
          countPackets(host, `tcp sport 3333 tcp dport ${host === lab.h1 ? '{ 80, 8080 }' : 8080}`),
        ),
      );
      const resets = await countPackets(client, 'tcp dport 3333 tcp flags rst');
      await send();
      await waitFor(async () => (await resets()) > 0, { describe: `a reset from ${vip}` });
      assert.deepEqual(await Promise.all(counters.map((count) => count())), [1, 0, 1], vip);
    }
  });

  for (const how of ['restart', 'kill'] as const)
    test(`they survive a ${how} of lbd on both hosts, and the next move`, async () => {
      const groups = await connectAroundMove();
      for (const host of [lab.h2, lab.h1]) {
        await lab.manager(host).restartUntilRules('ip lbd', how);
        await lab.untilState(host, 'attached');
        await lab.untilPrograms(host, 1);
        await assertAlive(groups, `the ${how} on ${host.name}`);
      }
      await lab.moveTo(lab.h3);
      await closeAll(groups);
    });

  test('they survive while the helpers are dead, and the next move after their return', async () => {
    const groups = await connectAroundMove();
    const { hosts } = lab.cluster;
    for (const host of hosts) await lab.nodes.cilium(host).helperSocket.stop();
    for (const host of hosts) await lab.untilState(host, 'off');
    await assertAlive(groups, 'the kill');
    for (const host of hosts) await lab.nodes.cilium(host).helperSocket.start();
    for (const host of hosts) {
      await lab.untilState(host, 'attached');
      await lab.untilPrograms(host, 1);
    }
    await lab.moveTo(lab.h3);
    await closeAll(groups);
  });

  test('they survive a move and a restart of lbd while the agents are down, and the start of the agents', async () => {
    const groups = await connectAroundMove();
    for (const host of lab.cluster.hosts) await lab.nodes.cilium(host).agent.stop();
    await lab.moveTo(lab.h3);
    await assertAlive(groups, 'the move');
    await lab.manager(lab.h3).restart();
    await lab.untilStatus(lab.h3, "the helper's answer", ({ ebpf }) => ebpf);
    await assertAlive(groups, 'the restart');
    for (const host of lab.cluster.hosts) await lab.nodes.cilium(host).restartAgent();
    await lab.untilState(lab.h3, 'attached');
    await closeAll(groups);
  });

  test('they survive the hand-over of a stop, and the next start of that lbd', async () => {
    await lab.moveTo(lab.h1);
    const groups = await lab.connect();
    await lab.undrain(lab.h2);
    await lab.manager(lab.h1).stop();
    await lab.untilOwner(lab.h2, lab.h1);
    await lab.untilPrograms(lab.h1, 0);
    await assertAlive(groups, 'the stop');
    await lab.startLbd(lab.h1);
    await lab.moveTo(lab.h1);
    await closeAll(groups);
  });

  test('they survive a drain during a SYN flood', async () => {
    const { client } = lab.cluster;
    // The stand-in drops the SYNs after lbd's program has recorded them, so they fill no table of the machine.
    const [vip = ''] = await lab.serve('flooded', 'Cluster', {
      sourceRanges: [`${client.ip}/32`, `${client.ip6}/128`],
    });
    const groups = await connectAroundMove();
    const flood = await client.spawn(['python3', '-c', FLOOD, vip]);
    await flood.waitForLine(/round/);
    await lab.moveTo(lab.h1);
    const rounds = flood.lines.length;
    await waitFor(() => flood.lines.length > rounds + 1, { describe: 'a whole round of SYNs at h1' });
    await closeAll(groups);
    await flood.stop('SIGKILL');
  });
});
