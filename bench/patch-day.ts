import { deploy, rolledOut } from '../test/cluster/support/app.ts';
import { startRouter } from '../test/cluster/support/bgp.ts';
import { configure } from '../test/cluster/support/lbd.ts';
import type { Node } from '../test/cluster/support/node.ts';
import { allPodsAnswer, serveEverywhere } from '../test/cluster/support/pods-everywhere.ts';
import { RealCluster, until } from '../test/cluster/support/real-cluster.ts';
import { SKIP } from '../test/cluster/support/requirements.ts';
import { type Connection, failed, type Report, Traffic } from '../test/cluster/support/traffic.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import type { Figures } from './harness.ts';

/**
 * A patch day on three kubeadm nodes with the default timers: `kubectl drain`, a reboot and `kubectl uncordon`, on one node after another.
 * A client behind the router opens long connections before and after each drain, and a short one every 50 ms. A connection's entry node
 * is the one whose kube-proxy chose its pod.
 */

export const LONGEST_MIN = 25;

/** For each VIP, at each of the six times. */
const HELD = 15;
/** A connection's last answer comes up to one request interval before it breaks. */
const LAST_ANSWER_MS = 1_000;

const ANNOTATED_APPS = [
  {
    title: 'active-active, Local',
    name: 'spread',
    annotations: { 'lbd.io/pool': 'default', 'lbd.io/spread': 'true' },
    spec: { externalTrafficPolicy: 'Local' },
  },
  { title: 'routed', name: 'routed', annotations: { 'lbd.io/pool': 'routed' } },
];

type App = { readonly title: string; readonly name: string; readonly vip: string };
type Round = { readonly node: string; readonly drainMs: number; readonly rebootMs: number };

export async function run(figures: Figures): Promise<void> {
  if (SKIP !== false) return void process.stderr.write(`patch-day is skipped: it ${SKIP}\n`);
  const cluster = await RealCluster.boot();
  try {
    const apps = await deployApps(cluster);
    await allServe(cluster, apps);
    using traffic = await Traffic.start(
      cluster.remote,
      apps.map(({ vip }) => vip),
    );
    const day = new PatchDay(cluster, traffic);
    for (const node of cluster.nodes.toReversed()) {
      await day.patch(node);
      await allServe(cluster, apps);
    }
    const report = await traffic.stop();
    for (const app of apps) day.record(figures, app, report);
  } finally {
    await cluster.close();
  }
}

async function deployApps(cluster: RealCluster): Promise<readonly App[]> {
  const [vip] = await serveEverywhere(cluster, { proxyMode: 'iptables' });
  await cluster.kubectl('label node node1 node.kubernetes.io/exclude-from-external-load-balancers-');
  await configure(cluster, 'routed', await startRouter(cluster));
  const others = ANNOTATED_APPS.map(async (app) => ({
    ...app,
    vip: (await deploy(cluster, { ...app, nodes: cluster.nodes }))[0],
  }));
  return [{ title: 'default', name: 'web', vip }, ...(await Promise.all(others))];
}

async function allServe(cluster: RealCluster, apps: readonly App[]): Promise<void> {
  for (const { name, vip } of apps) {
    note(`waiting for all pods of ${name}`);
    await rolledOut(cluster, name);
    await allPodsAnswer(cluster, vip, cluster.remote);
  }
}

function note(step: string): void {
  console.error(`${new Date().toISOString()} patch-day: ${step}`);
}

class PatchDay {
  readonly #cluster: RealCluster;
  readonly #traffic: Traffic;
  readonly #rounds: Round[] = [];
  /** The entry nodes of each batch of connections, by the VIP and the client's port. A later batch may reuse a port. */
  readonly #batches: { readonly startedMs: number; readonly entryNodes: ReadonlyMap<string, string> }[] = [];

  constructor(cluster: RealCluster, traffic: Traffic) {
    this.#cluster = cluster;
    this.#traffic = traffic;
  }

  async patch(node: Node): Promise<void> {
    const cluster = this.#cluster;
    note(`draining ${node.name}`);
    await this.#connect();
    const drainMs = labTimeMs();
    await cluster.kubectl(`drain ${node.name} --ignore-daemonsets`);
    await this.#connect();
    this.#rounds.push({ node: node.name, drainMs, rebootMs: labTimeMs() });
    note(`rebooting ${node.name}`);
    await node.shutDown();
    await node.powerOn();
    const bootId = (await node.type('cat /proc/sys/kernel/random/boot_id')).trim();
    await until(`${node.name} to report its boot`, () =>
      cluster.kubectl(`wait node ${node.name} --for=jsonpath=.status.nodeInfo.bootID=${bootId}`),
    );
    await cluster.kubectl(`uncordon ${node.name}`);
  }

  record(figures: Figures, { title, vip }: App, report: Report): void {
    const [held = [], opened = []] = [report.held, report.opened].map((all) =>
      all.filter((each) => each.vip === vip),
    );
    const { pod = [], entry = [], other = [] } = Object.groupBy(failed(held), (each) => this.#causeOf(each));
    if (other.length + failed(opened).length > 0)
      console.error(
        this.#rounds,
        other.map((each) => ({ ...each, entry: this.#entryOf(each) })),
        failed(opened),
      );
    figures.record({
      bench: 'patch-day',
      case: `${title}: lost, although the pod and the entry node stayed up`,
      value: other.length,
      unit: 'connections',
      target: { atMost: 0 },
      against:
        `of ${held.length} long: ${pod.length} lost with their pod, ${entry.length} with their entry node; ` +
        `of ${opened.length} new: ${failed(opened).length} failed`,
    });
  }

  async #connect(): Promise<void> {
    const entryNodes = new Map<string, string>();
    this.#batches.push({ startedMs: labTimeMs(), entryNodes });
    const wanted = new Set(await this.#traffic.hold(HELD));
    for (const { name, host } of this.#cluster.nodes) {
      const { stdout } = await host.run([
        'conntrack',
        '-L',
        '-p',
        'tcp',
        '--dst-nat',
        '--state',
        'ESTABLISHED',
      ]);
      for (const [, vip, port] of stdout.matchAll(/ESTABLISHED src=\S+ dst=(\S+) sport=(\d+).*\[ASSURED\]/g))
        if (wanted.has(`${vip} ${port}`)) entryNodes.set(`${vip} ${port}`, name);
    }
  }

  #entryOf({ vip, port, startedMs }: Connection): string | undefined {
    return this.#batches.findLast((batch) => batch.startedMs <= startedMs)?.entryNodes.get(`${vip} ${port}`);
  }

  #causeOf(connection: Connection): 'pod' | 'entry' | 'other' {
    const brokeByMs = (connection.lastAnswerMs ?? connection.startedMs) + LAST_ANSWER_MS;
    const round = this.#rounds.findLast(({ drainMs }) => drainMs <= brokeByMs);
    if (round === undefined) return 'other';
    if (connection.node === round.node) return 'pod';
    return this.#entryOf(connection) === round.node && round.rebootMs <= brokeByMs ? 'entry' : 'other';
  }
}
