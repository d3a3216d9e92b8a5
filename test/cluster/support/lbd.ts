import assert from 'node:assert/strict';
import { join, relative } from 'node:path';
import { buildPackage, scratchDirectory } from '../../artifacts/support/built.ts';
import { releasedPackage } from '../../artifacts/support/released-package.ts';
import { aliveMembers } from '../../support/cluster.ts';
import { furtherHost } from '../../support/quick-start.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { CLUSTER_TIMEOUT_MS, type Node } from './node.ts';
import { type RealCluster, until } from './real-cluster.ts';

/** Installs and sets up lbd on the nodes of a real cluster, with the commands of the manual. */

/** Where `make deb` leaves the package, in root's home. */
const BUILD = '/root/build';

/** Puts the package into `build` on each node, in the place of any other. The released one has a lower version. */
export async function uploadPackage(nodes: readonly Node[], which: 'current' | 'released'): Promise<void> {
  const scratch = scratchDirectory();
  try {
    const file = which === 'current' ? buildPackage(scratch.path) : releasedPackage('deb', scratch.path);
    for (const node of nodes) {
      await node.run(['rm', '-rf', BUILD]);
      await node.upload(file, BUILD);
    }
  } finally {
    scratch.remove();
  }
}

export async function installPackage(node: Node): Promise<void> {
  await node.type('apt install -y ./build/lbd_*.deb');
}

/** Runs a command on a terminal, types the text, and waits for its end. Throws if it fails. */
export async function answer(node: Node, command: string, typed: string): Promise<void> {
  const terminal = await node.terminal(command);
  terminal.write(typed);
  assert.equal((await terminal.exit).code, 0, terminal.stdout);
}

/** `lbctl invite` on the first node, and the README's commands on the others. Resolves when all see each other. */
export async function inviteOthers(cluster: RealCluster): Promise<void> {
  const others = cluster.others(cluster.first);
  const invite = await cluster.first.terminal(`lbctl invite --hosts ${others.length}`);
  const code = /[0-9A-Z]{4}(?:-[0-9A-Z]{4}){3}/;
  const line = await invite.waitForLine(code, { timeoutMs: CLUSTER_TIMEOUT_MS });
  const [install = '', joinCommand = ''] = furtherHost();
  for (const node of others) {
    await node.type(`cd build && ${install}`);
    await answer(node, joinCommand, `${code.exec(line)?.[0]}\n`);
  }
  assert.equal((await invite.exit).code, 0, invite.stdout);
  await joined(cluster);
}

/** Waits until lbd on each node sees all nodes alive. */
export async function joined({ nodes }: RealCluster): Promise<void> {
  for (const node of nodes)
    await until(
      `${node.name} to see all nodes`,
      async () => aliveMembers(await node.status()).length === nodes.length,
    );
}

/** Writes a drop-in on each node, and restarts lbd on one after the other. */
export async function configure(cluster: RealCluster, name: string, toml: string): Promise<void> {
  for (const node of cluster.nodes) {
    await node.writeFile(`/etc/lbd.d/${name}.toml`, toml);
    await node.type('systemctl restart lbd');
    await joined(cluster);
  }
}

/** With the default timers, a busy machine would cause failovers that no test has asked for. */
export function usePatientTimers(cluster: RealCluster): Promise<void> {
  return configure(cluster, 'timers', `[gossip]\n${PATIENT_TIMERS}\n`);
}

/** Waits until every lbd names the node that has the VIP as its owner, and a standby. Resolves with the owner. */
export function settledOwner(cluster: RealCluster, vip: string): Promise<Node> {
  return until(`all nodes to know the owner and a standby of ${vip}`, async () => {
    const owner = await cluster.ownerOf(vip);
    const statuses = await Promise.all(cluster.nodes.map((node) => node.status()));
    const views = statuses.map(({ election }) => election?.owners.find(({ ip }) => ip === vip));
    return views.every((view) => view?.owner === owner.name && view.heir !== undefined) && owner;
  });
}

/** The top-level cgroup of the node in which the kernel schedules lbd, and its CPU weight in systemd's unit. */
export async function cpuSlice(node: Node): Promise<{ readonly slice: string; readonly weight: number }> {
  const cgroupOf = async (pid: string) => {
    const lines = await node.type(`cat /proc/${pid}/cgroup`);
    const [, controllers = '', path = ''] =
      /^\d+:(cpu(?:,\w+)*):(.*)$/m.exec(lines) ?? /^0:():(.*)$/m.exec(lines) ?? [];
    return { controllers, path };
  };
  // Commands run outside the node's cgroup namespace, so their paths begin with the cgroup of the node.
  const root = (await cgroupOf('1')).path.replace(/\/init\.scope$/, '');
  const { controllers, path } = await cgroupOf('$(systemctl show --value -p MainPID lbd)');
  const [slice = ''] = relative(root || '/', path).split('/');
  const read = async (file: string) =>
    Number(await node.type(`cat ${join('/sys/fs/cgroup', controllers, slice, file)}`));
  // With cgroup v1, systemd writes the weight 100 as 1,024 shares.
  return {
    slice,
    weight: controllers === '' ? await read('cpu.weight') : ((await read('cpu.shares')) * 100) / 1_024,
  };
}

/** The pid of lbd on each node. It is 0 where lbd does not run. */
export function pidsOf(nodes: readonly Node[]): Promise<readonly number[]> {
  return Promise.all(
    nodes.map(async (node) => Number(await node.type('systemctl show --value -p MainPID lbd'))),
  );
}
