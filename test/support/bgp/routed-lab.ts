import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Cluster, type ClusterOptions } from '../cluster.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { lbdCommand } from '../lab/lab-lbd.ts';
import { BINARY } from '../scenario.ts';
import { ServiceManager } from '../stand-ins/service-manager.ts';
import { sleep, waitFor } from '../wait.ts';
import { PATIENT_HOLD, type RouterKind, Witness } from './bgp-witness.ts';

/** Hosts under a service manager with one routed VIP, and a router that shows who advertises it. h1 has the label `edge`. */

export const VIP = '203.0.113.1';

export type RoutedLabOptions = Pick<ClusterOptions, 'timers' | 'gossip' | 'gateway'> & {
  readonly hosts?: number;
  readonly router?: RouterKind;
  /** More lines of the pool. */
  readonly pool?: string;
  /** More lines of `[[bgp.peer]]`, and tables after it. Undefined for a host: it has no `[bgp]`. */
  readonly peer?: (host: LabHost) => string | undefined;
  /** The hosts that advertise at first. */
  readonly via: readonly string[];
  readonly binary?: (host: LabHost) => string | undefined;
  readonly prepare?: (cluster: Cluster) => Promise<unknown>;
};

export async function routedLab(context: TestContext, options: RoutedLabOptions) {
  const { hosts = 3, router: kind = 'bird', pool = '', peer = () => PATIENT_HOLD, via, ...rest } = options;
  const { binary, prepare, ...ofCluster } = rest;
  ServiceManager.build();
  const toml = `[[pool]]\nname = "routed"\naddresses = ["${VIP}/32"]\n${pool}\n`;
  const cluster = await Cluster.start({ ...ofCluster, hosts, others: ['router'], toml });
  context.after(() => cluster.close());
  const { lab } = cluster;
  const router = await Witness.start(kind, lab.host('router'));
  await cluster.createNodes();
  await cluster.labelNode(lab.host('h1'), { edge: 'yes' });
  await cluster.setEndpoints('web', cluster.hosts);
  await prepare?.(cluster);
  const tomlOf = (host: LabHost) => {
    const lines = peer(host);
    const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.host.ip}"\nasn = 64513\n${lines}\n`;
    return cluster.toml(host) + (lines === undefined ? '' : bgp);
  };
  const start = (host: LabHost) => ServiceManager.start(lab, host, tomlOf(host), binary?.(host));
  const managers = await Promise.all(cluster.hosts.map(start));
  const lbctl = (name: string, ...args: readonly string[]) =>
    lab.host(name).run([...lbdCommand('lbctl', BINARY), ...args], { mayFail: true });
  const until = (...names: readonly string[]) =>
    router.routes.until(
      VIP,
      names.map((name) => lab.host(name)),
    );
  await lab.api.createService({ name: 'web', annotations: { 'lbd.io/pool': 'routed' } });
  // Hosts that start together may all advertise at first.
  const hasDecided = async ({ name }: LabHost) => {
    const { stdout } = await lbctl(name, 'status', '--json');
    return stdout.includes(`"ip": "${VIP}"`) && !/not known yet|it stays until/.test(stdout);
  };
  for (const host of cluster.hosts)
    await waitFor(() => hasDecided(host), { describe: `${host.name} to decide on the VIP`, everyMs: 200 });
  await until(...via);
  return {
    cluster,
    router,
    tomlOf,
    until,
    start: async (name: string) => void managers.push(await start(lab.host(name))),
    lbd: (name: string) => managers.findLast(({ host }) => host.name === name) ?? assert.fail(),
    lbctl,
    /** Asserts that the router's next hops do not change during the action, nor for `thenMs` after it. */
    async staysDuring(action: () => Promise<unknown>, thenMs: number): Promise<void> {
      const before = router.routes.history(VIP);
      await action();
      await sleep(thenMs);
      const history = router.routes.history(VIP).slice(before.length - 1);
      assert.deepEqual([...new Set(history)], before.slice(-1));
    },
  };
}
