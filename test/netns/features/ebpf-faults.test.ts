import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PATIENCE_MS } from '../../../src/features/service-probe/checks.ts';
import { Cluster } from '../../support/cluster.ts';
import { undo } from '../../support/doctor-lab.ts';
import { closeAll, EbpfLab, THREE_NODES } from '../../support/ebpf-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { addFaultRule } from '../../support/node-faults.ts';
import { findProblem } from '../../support/outcomes.ts';
import { METRICS_LINES, ProbeCounter } from '../../support/probe-counter.ts';
import { inPod, knock } from '../../support/probe-lab.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';
import { podOf } from '../../support/stand-ins/kube-proxy.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';

describe('faults of a node beside Cilium', { skip: SKIP || needsRealRoot('to load eBPF programs') }, () => {
  let lab: EbpfLab;
  /** `web` has a pod on each node, and `single` only one on h1. */
  let vips: Record<'web' | 'single', readonly string[]>;

  const probeCount = async () => {
    const counter = new ProbeCounter();
    await counter.read(lab.cluster.hosts);
    return counter.sent;
  };
  const giveAllTo = async (owner: LabHost) => {
    await lab.moveTo(owner);
    for (const host of lab.cluster.others(owner)) await lab.undrain(host);
  };
  const untilMovedFrom = (host: LabHost, ips: readonly string[]) =>
    lab.untilStatus(lab.h3, `the move from ${host.name}`, ({ election }) =>
      ips.every((vip) =>
        election?.owners.some(({ ip, owner }) => ip === vip && owner && owner !== host.name),
      ),
    );

  before(async () => {
    const toml = ['[metrics]', ...METRICS_LINES].join('\n');
    lab = await EbpfLab.start({ cluster: await Cluster.start({ ...THREE_NODES, toml }) });
    // A hand-over may send probes of its own, so h1 gets the VIPs without one.
    await lab.moveTo(lab.h1);
    vips = {
      web: await lab.serve('web', 'Cluster'),
      single: await lab.serve('single', 'Cluster', { podsOn: [1] }),
    };
    await giveAllTo(lab.h1);
  });
  after(() => lab?.close());

  test('no probe is sent without clients, and one for each port that has answered them', async () => {
    await sleep(3_000);
    assert.equal(await probeCount(), 0);
    await using _clients = await knock(lab.cluster.client, lab.vips);
    await waitFor(async () => (await probeCount()) >= lab.vips.length, {
      describe: 'the probes',
      everyMs: 500,
    });
    await sleep(3_000);
    assert.equal(await probeCount(), lab.vips.length);
  });

  test('a policy that admits only `world` moves nothing, even when the clients of the only pod leave', async () => {
    const { hosts, client } = lab.cluster;
    // Only a pod on the probed node sees the sender.
    const isFromNode = `ip saddr { ${hosts.map(({ ip }) => ip)} } tcp dport 8080 drop`;
    await using _policy = undo(await addFaultRule(lab.h1, 'input', isFromNode, inPod(lab.h1)));
    const before = await probeCount();
    {
      await using _clients = await knock(client, vips.single.slice(0, 1));
      await sleep(PATIENCE_MS);
    }
    await sleep(2 * PATIENCE_MS);
    assert.ok((await probeCount()) > before, 'the silence has caused a check');
    await lab.untilOwner(lab.h1);
    assert.doesNotMatch(lab.manager(lab.h1).output, /probe-failed/);
  });

  test('the VIPs with failing clients leave a host that cannot forward, and its connections go on', async () => {
    const groups = await lab.connect(vips.web);
    await using _clients = await knock(lab.cluster.client, vips.web);
    const nowhere = (ip: string) => podOf(ip, 2).replace(/\d+$/, '99');
    await lab.nodes
      .cilium(lab.h1)
      .serve(vips.web.map((ip) => ({ ip, localPod: podOf(ip, 1), pods: [nowhere(ip)] })));
    await untilMovedFrom(lab.h1, vips.web);
    await lab.untilAnswering(vips.web, 'h1 h2 h3');
    await closeAll(groups);
    await lab.syncBackends();
    await lab.untilStatus(lab.h1, 'the recovery', (status) => !findProblem(status, 'probe-failed'));
  });

  test('a restart of the agent moves nothing. An outage is reported, and moves the VIPs once a pod is gone', async () => {
    await giveAllTo(lab.h2);
    const [node, groups] = [lab.nodes.cilium(lab.h2), await lab.connect()];
    await using _clients = await knock(lab.cluster.client, lab.vips);
    await node.restartAgent();
    await node.agent.stop('SIGTERM');
    await lab.untilStatus(lab.h2, 'the warning', (status) => findProblem(status, 'kube-proxy-down'));
    const { stdout } = await waitFor(
      async () => {
        const result = await lab.lbctl(lab.h3, ['status'], { mayFail: true });
        return result.stdout.includes('member-kube-proxy-down') && result;
      },
      { describe: "the other hosts' warning", everyMs: 1_000 },
    );
    assert.match(stdout, /cilium-agent is down on h2.*cilium-agent on h2 does not answer/s);
    await lab.untilOwner(lab.h2);

    for (const index of vips.web.keys())
      await lab.cluster.lab.api.expect(
        'PATCH',
        `${SLICES}/web-${index}`,
        [{ op: 'remove', path: '/endpoints/0' }],
        'application/json-patch+json',
      );
    await untilMovedFrom(lab.h2, lab.vips);
    await closeAll(groups);
    await node.restartAgent();
    await lab.untilStatus(lab.h2, 'the recovery', (status) => !findProblem(status, 'kube-proxy-down'));
  });

  test('new connections avoid the pod of a node that shuts down, while that pod still answers', async () => {
    const vipsOfAll = await lab.serve('everywhere', 'Cluster');
    await giveAllTo(lab.h1);
    await lab.untilAnswering(vipsOfAll, 'h1 h2 h3');
    await lab.manager(lab.h3).shutDown();
    await lab.untilAnswering(vipsOfAll, 'h1 h2');
  });
});
