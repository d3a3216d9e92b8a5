import { Witness } from '../test/support/bgp/bgp-witness.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { setPods, startNodes, untilAnswered } from '../test/support/probe-lab.ts';
import { BEHIND_ROUTER } from '../test/support/ring-lab.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';

/**
 * Measures how long clients lose the VIPs of a live node that cannot forward. The fault begins at rest. Each round has a new lab,
 * because repeats are damped.
 */

export const LONGEST_MIN = 20;

const ROUNDS = sized(5, 1);
/** The checks that follow a change end within the first time. The rounds spread the fault over the second, the interval of probes at rest. */
const [SETTLE_MS, TURN_MS] = [sized(10_000, 10), sized(5_000, 10)];
const SERVICES = [
  { name: 'web', kind: 'layer 2 TCP', ip: '10.77.0.200', protocol: 'TCP', goalS: 15 },
  { name: 'dns', kind: 'layer 2 UDP', ip: '10.77.0.201', protocol: 'UDP', goalS: 20 },
  { name: 'api', kind: 'routed TCP', ip: '203.0.113.1', protocol: 'TCP', goalS: 15 },
] as const;
const [WEB, DNS, ROUTED] = SERVICES;
const IPS = SERVICES.map(({ ip }) => ip);

const table = (hook: string, rule: string) =>
  `nft 'table inet broken { chain c { type filter hook ${hook}; ${rule}; }; }'`;
const FAULTS = {
  'routes to the pods lost': 'ip route flush root 10.244.0.0/16 scope global',
  "kube-proxy's rules lost": 'nft delete table ip kube-proxy',
  'forward chain blocked': table('forward priority 0', 'drop'),
  "kube-proxy's rules outdated": table('prerouting priority raw', `ip daddr { ${IPS} } th dport 80 drop`),
};

export async function run(figures: Figures): Promise<void> {
  for (const [name, command] of Object.entries(FAULTS)) {
    const rounds: (readonly number[])[] = [];
    for (let round = 0; round < ROUNDS; round++)
      rounds.push(await secondsToServe(command, SETTLE_MS + (round * TURN_MS) / ROUNDS));
    for (const [index, { kind, goalS }] of SERVICES.entries()) {
      const samples = rounds.flatMap((seconds) => seconds[index] ?? []);
      figures.record({
        bench: 'ownership',
        case: `${name}, ${kind}: time until clients are served again`,
        value: median(samples),
        unit: 's',
        target: { atMost: goalS },
        against: `median of ${ROUNDS}; worst ${Math.max(...samples).toFixed(1)} s`,
      });
    }
  }
}

/** Resolves with the time for each of `SERVICES`. */
async function secondsToServe(command: string, restMs: number): Promise<readonly number[]> {
  const pool = IPS.map((ip) => `${ip}/32`);
  const cluster = await Cluster.start({ ...BEHIND_ROUTER, timers: DEFAULT_TIMERS, pool });
  try {
    const { routes } = await Witness.start('bird', cluster.lab.host('router'));
    const owner = await serveOnOneHost(cluster);
    await routes.until(ROUTED.ip, cluster.hosts);
    await sleep(restMs);
    await owner.run(['sh', '-c', command]);
    const startedMs = performance.now();
    return await Promise.all(
      SERVICES.map(async ({ ip, protocol }) => {
        // The broken node may still reach its own pod, so one answer proves nothing while the VIP is there.
        if (ip === ROUTED.ip) await routes.until(ip, cluster.others(owner));
        else await cluster.ownerOf(ip, { but: [owner] });
        const request = `exec 3<>/dev/${protocol.toLowerCase()}/${ip}/80 && echo >&3 && head -c1 <&3`;
        await waitFor(() => cluster.client.run(['timeout', '0.2', 'bash', '-c', request]), {
          describe: `an answer from ${ip}`,
        });
        return (performance.now() - startedMs) / 1_000;
      }),
    );
  } finally {
    await cluster.close();
  }
}

/** Starts lbd and creates the Services. Resolves with the owner of both layer 2 VIPs, once all hosts are known to forward. */
async function serveOnOneHost(cluster: Cluster): Promise<LabHost> {
  const nodes = await startNodes(cluster);
  await nodes.serve(Object.fromEntries(IPS.map((ip) => [ip, 'Cluster'])));
  const owner = cluster.lab.host('h1');
  await cluster.startAll();
  for (const host of cluster.others(owner)) await cluster.drain(host);
  const pods = cluster.hosts.map((host) => ({ host }));
  for (const { name, ip, protocol } of SERVICES) {
    await setPods(cluster, name, pods, protocol);
    const spec = { loadBalancerIP: ip, ports: [{ port: 80, protocol }] };
    await cluster.lab.api.createService({ name, spec });
  }
  for (const { ip } of [WEB, DNS]) await cluster.ownerOf(ip, { but: cluster.others(owner) });
  for (const host of cluster.others(owner)) await cluster.undrain(host);
  await untilAnswered(cluster, [WEB.ip]);
  for (const each of cluster.hosts)
    await cluster
      .lbd(each)
      .waitForStatus(({ host }) => host.forwarding?.v4 === 'proven', { describe: 'a passed test' });
  return owner;
}
