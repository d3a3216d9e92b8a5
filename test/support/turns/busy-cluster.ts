import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import type { MadeUpRouter } from '../bgp/bgp-router.ts';
import { Cluster } from '../cluster.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { POOL } from '../scenario.ts';
import { DEFAULT_TIMERS } from '../timers.ts';
import { waitFor } from '../wait.ts';
import { type ClusterSize, load, objectsOf, withLabel } from './many-objects.ts';

/**
 * Everything at once that keeps lbd busy: thousands of Services, each with 60 annotations that lbd does not know, changes of
 * them, scrapes, a router that dies whenever it has all routes, and reloads.
 */

const LOCAL_SERVICES = 6;
const ROUNDS = 5;
const CHANGES = 100;

const ROUTER = fileURLToPath(new URL('../bgp/bgp-router.ts', import.meta.url));
const ROUTERS: readonly MadeUpRouter[] = [{ port: 179, asn: 65_000, routerId: '10.0.0.1', holdTimeS: 90 }];
/** For three hosts to tell all their routes on a busy machine. */
const ROUTES_MS = 120_000;
const SCRAPES =
  'while :; do for path in metrics status.json; do curl -so /dev/null http://127.0.0.1:7472/$path; done; sleep 0.2; done';
/** What lbd logs when it takes another host for dead, or itself for cut off. */
const WRONG = ['gossip.died', 'gossip.verdict', 'gossip.isolated'];

export type BusyResult = {
  /** What hosts logged when they took another one for dead, or themselves for cut off. */
  readonly calledDead: readonly string[];
  readonly moved: readonly string[];
};

export async function keepClusterBusy(size: Pick<ClusterSize, 'services' | 'nodes'>): Promise<BusyResult> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts: 3,
    toml: '[metrics]\nlisten = "127.0.0.1:7472"\nstatus_page = true',
    pool: [...POOL, '10.78.0.0/16'],
  });
  await using lab = cluster.lab;
  const { hosts } = cluster;
  const { services, slices, nodes } = objectsOf({
    services: size.services,
    annotations: 60,
    nodes: size.nodes,
  });
  for (const objects of [nodes, services, slices]) await load(lab, objects);
  await cluster.startAll();
  for (let index = 0; index < LOCAL_SERVICES; index++) await cluster.serve({ name: `local-${index}` });
  await cluster.settled();
  const ownersAt = async (host: LabHost) => {
    const { election } = await cluster.lbd(host).status();
    return election?.owners.map(({ ip, owner, epoch }) => `${ip} ${owner} ${epoch}`).sort();
  };
  const [first] = hosts;
  assert.ok(first);
  const before = await ownersAt(first);
  assert.ok(before && before.length >= LOCAL_SERVICES);
  const router = lab.host('judge');
  for (const host of hosts) await host.spawn(['sh', '-c', SCRAPES]);
  const logged = hosts.map((host) => cluster.lbd(host).logs.length);
  for (let round = 0; round < ROUNDS; round++) {
    const program = await router.spawn([process.execPath, ROUTER, JSON.stringify(ROUTERS)]);
    await program.waitForLine(/listening/);
    program.write(`${hosts.length * size.services}\n`);
    const bgp = `[bgp]\nasn = ${64_512 + round}\n[[bgp.peer]]\naddress = "${router.ip}"\n`;
    for (const host of hosts) await cluster.lbd(host).reload(`${bgp}${cluster.toml(host)}`);
    await load(lab, services.slice(round * CHANGES, (round + 1) * CHANGES).map(withLabel));
    await program.waitForLine(/"routes"/, { timeoutMs: ROUTES_MS, describe: 'the routes of all hosts' });
    await program.stop('SIGKILL');
  }
  const calledDead = hosts.flatMap((host, index) =>
    cluster
      .lbd(host)
      .logs.slice(logged[index])
      .flatMap((line) => (WRONG.includes(line.event ?? '') ? [`${host.name}: ${JSON.stringify(line)}`] : [])),
  );
  const moved = new Set<string>();
  for (const host of hosts) {
    const after = await waitFor(() => ownersAt(host), {
      describe: `the status of ${host.name}`,
    });
    for (const owner of new Set(before).symmetricDifference(new Set(after)))
      moved.add(owner.split(' ')[0] ?? '');
  }
  return { calledDead, moved: [...moved] };
}
