import assert from 'node:assert/strict';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { favoured } from '../test/support/lab/lab-process.ts';
import { Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../test/support/stand-ins/service-manager.ts';
import { load, objectsOf } from '../test/support/turns/many-objects.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';

/** How soon the port filter follows Services that change while the lbd of their VIPs' owner restarts. A part of `many-vips`. */

const POOL = '10.77.128.0/17';
const ROUNDS = Number(process.env['ROUNDS'] ?? sized(5, 1));
const SETTLE_MS = sized(5_000, 0);
const WITHIN_MS = 300_000;
/** The stand-in for kube-proxy serves only the first. */
const [SERVED_PORT, OTHER_PORT] = [80, 81];

/** Connects to each IP every 50 ms, and prints when the first attempt with a new outcome began. */
const CLIENT = `for (const ip of process.argv.slice(1)) {
  let last = { at: 0 };
  setInterval(() => {
    const at = Date.now();
    const socket = require('node:net').connect({ host: ip, port: ${SERVED_PORT}, timeout: 900 });
    const ended = (state) => () => {
      socket.destroy();
      if (at < last.at) return;
      if (state !== last.state) console.log(ip, state, state === 'closed' && last.at ? last.at : at);
      last = { at, state };
    };
    socket.on('connect', ended('open')).on('timeout', ended('closed')).on('error', ended('closed'));
  }, 50);
}`;

export async function timePortChanges(figures: Figures, count: number): Promise<void> {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 2, segments: { lan: { v4: '10.77.0.0/16' } }, pool: [POOL] });
  await using lab = cluster.lab;
  const { services, slices, nodes } = objectsOf({ services: count, local: count, annotations: 0, nodes: 3 });
  const plain = services.map((each) => ({ ...each, spec: { ...(each['spec'] as object), externalIPs: [] } }));
  for (const objects of [nodes, plain, slices]) await load(lab, objects);
  const proxies = await Nodes.start(cluster.hosts);
  const managers = await ServiceManager.startAll(cluster);
  const vips = await waitFor(
    async () => {
      const byHost = await Promise.all(cluster.hosts.map(vipsOn));
      return byHost.flat().length === count && byHost;
    },
    { describe: `${count} VIPs`, timeoutMs: WITHIN_MS, everyMs: 1_000 },
  );
  const busiest = vips.findIndex(({ length }) => length >= count / 2);
  const owner = managers[busiest] ?? assert.fail('no owner');
  const [early = '', late = '', removed = '', unchanged = ''] = vips[busiest] ?? [];
  const probed = [early, late, removed, unchanged];
  await proxies.serve(Object.fromEntries(probed.map((ip) => [ip, 'Cluster'])));
  const client = await cluster.client.spawn(favoured([process.execPath, '-e', CLIENT, ...probed]));
  const changesOf = (ip: string) =>
    client.lines.map(({ text }) => text.split(' ')).filter(([each]) => each === ip);

  /** Changes the port of a VIP's Service, and resolves with the seconds until a client sees it. */
  const change = async (ip: string, wanted: 'open' | 'closed'): Promise<number> => {
    const [, , high = 0, low = 0] = ip.split('.').map(Number);
    const ports = [{ port: wanted === 'open' ? SERVED_PORT : OTHER_PORT, protocol: 'TCP' }];
    const changedAt = Date.now();
    await lab.api.patchService(`web-${((high - 128) << 8) + low}`, { spec: { ports } });
    const seenAt = await waitFor(
      () => {
        const [, state, at] = changesOf(ip).at(-1) ?? [];
        return state === wanted && Number(at);
      },
      { describe: `${ip} ${wanted}`, timeoutMs: WITHIN_MS },
    );
    return Math.max(0, seenAt - changedAt) / 1_000;
  };

  const rounds: number[][] = [];
  for (let round = 0; round < ROUNDS; round++) {
    await Promise.all([change(early, 'closed'), change(late, 'closed'), change(removed, 'open')]);
    await sleep(SETTLE_MS);
    // A kill, because a stopping lbd may still see the changes.
    const ready = owner.restart('kill');
    const changes = [
      change(early, 'open'),
      ready.then(() => change(late, 'open')),
      change(removed, 'closed'),
    ];
    rounds.push(await Promise.all(changes));
  }

  const common = { bench: 'many-vips', against: `with ${count} VIPs` };
  const cases = [
    'port added while lbd is down',
    'port added when lbd is ready',
    'port removed while lbd is down',
  ];
  for (const [index, name] of cases.entries()) {
    const times = rounds.map((seconds) => seconds[index] ?? Number.NaN);
    const against = `${common.against}, ${Math.min(...times).toFixed(1)} to ${Math.max(...times).toFixed(1)} s`;
    figures.record({
      ...common,
      case: `restart: ${name}, median`,
      value: median(times),
      unit: 's',
      target: undefined,
      against,
    });
  }
  const value = changesOf(unchanged)
    .slice(1)
    .filter(([, state]) => state === 'closed').length;
  figures.record({
    ...common,
    case: 'restart: outages of an unchanged port',
    value,
    unit: '',
    target: { atMost: 0 },
  });
}

async function vipsOn(host: LabHost): Promise<readonly string[]> {
  const { stdout } = await host.run(['ip', '-o', 'addr', 'show', 'dev', 'eth0', 'to', POOL]);
  return stdout.match(/(?<=inet )[\d.]+/g) ?? [];
}
