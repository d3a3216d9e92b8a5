import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { EgressLab, inPod } from '../../support/egress-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { loggedProblem } from '../../support/outcomes.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

/** One test waits for the end of the lifetime. */
const TOML = '[egress]\nenabled = true\n[local]\nlifetime = "8s"\n';
const COUNT = 20;

/** Opens connections to one server until so many are open or 8 have timed out, and says how many are open. */
const FILL = `
import resource, socket, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (10000, 10000))
kept, failed, wanted = [], 0, int(sys.argv[2])
while len(kept) < wanted and failed < 8:
    s = socket.socket(); s.settimeout(int(sys.argv[3]) / 1000)
    try: s.connect((sys.argv[1], 80)); kept.append(s)
    except OSError: failed += 1; s.close()
print('open', len(kept), flush=True)
sys.stdin.read()
`;

describe('egress IPs with a released host, long timeouts and many connections', { skip: SKIP }, () => {
  let lab: EgressLab;
  let first: LabHost;

  before(async () => {
    lab = await EgressLab.start({ hosts: 3, toml: TOML });
    await lab.cluster.startAll();
    first = lab.cluster.hosts[0] ?? assert.fail();
  });
  after(() => lab?.close());

  test('pods keep the egress IP when they are not ready, and when no host with a ready pod runs lbd', async () => {
    const { cluster } = lab;
    const [host, other] = cluster.hosts;
    assert.ok(host && other);
    const spec = { externalTrafficPolicy: 'Local' };
    const { ip } = await lab.serve('starting', [host], { spec, isReady: false });
    await lab.untilSeenAs(ip, [host]);

    await lab.setPods('starting', [host, other], [host]);
    await cluster.ownerOf(ip, { but: cluster.others(host) });
    await lab.untilSeenAs(ip, [host, other]);
    const connections = await lab.connections(host, COUNT);
    await cluster.lbd(host).stop('SIGTERM');
    await cluster.ownerOf(ip, { but: [host] });
    await lab.untilSeenAs(ip, [other]);
    const unserved = `${ip} does not serve default/starting: its externalTrafficPolicy is Local, and its endpoints are on h1, where no host is eligible`;
    await cluster.lbd(other).waitForStatus(({ problems }) => problems.some(({ text }) => text === unserved), {
      describe: unserved,
    });
    await connections.closeAndAssert();
    await cluster.startLbd(host);
    await cluster.joined();
    await cluster.ownerOf(ip, { but: cluster.others(host) });
  });

  test('with a released host that is eligible for the VIP but has egress disabled, pods use their node IP', {
    skip: NO_RELEASED,
  }, async () => {
    const { cluster } = lab;
    const binary = releasedBinary();
    const last = cluster.lab.host('h3');
    const { ip } = await lab.serve('part', [first]);
    await lab.untilSeenAs(ip, [first]);
    await cluster.lbd(last).stop('SIGTERM');
    await cluster.startLbd(last, { toml: cluster.toml(last).replace(/\[egress\]\n.*\n/, ''), binary });
    await lab.untilExplained(
      first,
      'part',
      /h3 may become the owner of the VIP, but does not have \[egress\] enabled = true/,
    );
    await lab.untilSeenAs(first.ip, [first]);
    await cluster.lbd(last).stop('SIGTERM');
    await cluster.startLbd(last, { binary });
    await lab.untilSeenAs(ip, [first]);
    await cluster.lbd(last).stop('SIGTERM');
    await cluster.startLbd(last);
    await cluster.joined();
    await lab.untilSeenAs(ip, [first]);
  });

  test('while another machine has the VIP, pods use their node IP', async () => {
    const { cluster } = lab;
    const [, second] = cluster.hosts;
    assert.ok(second);
    const { ip, owner } = await lab.serve('taken', [first, second]);
    await lab.untilSeenAs(ip, [first, second]);
    for (const host of cluster.hosts) await cluster.lbd(host).stop('SIGTERM');
    await owner.ipBatch([`addr flush dev eth0 to ${ip}`]);
    const rival = cluster.lab.host('api');
    await rival.ipBatch([`addr add ${ip}/32 dev eth0`]);
    await cluster.startAll();
    for (const host of [first, second]) await lab.untilExplained(host, 'taken', /another machine is using/);
    await lab.untilSeenAs(first.ip, [first]);
    await lab.untilSeenAs(second.ip, [second]);
    await rival.ipBatch([`addr del ${ip}/32 dev eth0`]);
    await lab.untilSeenAs(ip, [first, second], { timeoutMs: 2 * TIMEOUT_MS });
  });

  test('behind a switch that drops packets from the VIP of another host, pods use their node IP', async () => {
    const { cluster } = lab;
    const guarded = cluster.hosts[2] ?? assert.fail();
    const guard = `table netdev guard {
      chain out { type filter hook egress device eth0 priority 0; ip saddr 10.77.0.200-10.77.0.220 drop; }
    }`;
    await cluster.drain(guarded);
    await guarded.run(['nft', '-f', '-'], { stdin: guard });
    await cluster.lbd(guarded).stop('SIGTERM');
    await cluster.startLbd(guarded);
    await cluster.joined();
    const { ip } = await lab.serve('guarded');
    await lab.untilSeenAs(ip, cluster.others(guarded));
    await loggedProblem(cluster.lbd(guarded), 'egress-blocked');
    assert.equal((await lab.seen(guarded))?.ip, guarded.ip);
    await lab.untilExplained(
      guarded,
      'guarded',
      /pods on h3 do not use the egress IP: replies through h\d do not arrive/,
    );
    await guarded.run(['nft', 'delete', 'table', 'netdev', 'guard']);
    await cluster.undrain(guarded);
  });

  test('when lbd hangs, connections continue, and new ones use the node IP after 30 s', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('hangs');
    await lab.untilSeenAs(ip);
    const [host] = cluster.others(owner);
    assert.ok(host);
    const connections = await lab.connections(host, COUNT);
    cluster.lbd(host).kill('SIGSTOP');
    assert.equal((await lab.seen(host))?.ip, ip);
    await lab.untilSeenAs(host.ip, [host]);
    cluster.lbd(host).kill('SIGCONT');
    await connections.closeAndAssert();
    await cluster.joined();
  });

  // Last, because conntrack remembers the connections for two minutes, and their ports are not free.
  test('a node opens more than 1,024 connections to one server, and warns before its ports are used up', async () => {
    const { cluster } = lab;
    const { ip } = await lab.serve('busy', [first]);
    await lab.untilSeenAs(ip, [first]);
    await lab.untilBlocks(first, 8);
    const fill = async (count: number, timeoutMs = TIMEOUT_MS) => {
      const argv = inPod(first, ['python3', '-c', FILL, cluster.client.ip, String(count), String(timeoutMs)]);
      const program = await first.spawn(argv);
      await program.waitForLine(/open \d+/);
      return { program, open: Number(/open (\d+)/.exec(program.stdout)?.[1]) };
    };
    const before = await lab.connections(first, COUNT);
    const many = await fill(6_200 - COUNT);
    assert.equal(many.open, 6_200 - COUNT);
    await cluster
      .lbd(first)
      .waitForStatus(
        ({ problems }) =>
          problems.some(({ text }) =>
            /have 62\d\d connections to one port of \S+, and the limit is 8192/.test(text),
          ),
        {
          describe: 'the problem',
        },
      );
    await waitFor(
      async () => (await cluster.lab.api.eventsOf('busy')).some((each) => /FewPorts/.test(each)),
      {
        describe: 'the Event',
      },
    );
    const more = await fill(1_000);
    assert.equal(more.open, 1_000);
    // The kernel drops the first packet when it finds no free port. A slow machine can only lower the count.
    const rest = await fill(1_000, 300);
    assert.ok(rest.open <= 8_192 - 7_200, `${rest.open} more`);
    await before.closeAndAssert();
    for (const { program } of [many, more, rest]) await program.stop('SIGTERM');
  });
});
