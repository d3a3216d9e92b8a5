import { switchLab, VIP } from '../test/support/bgp/switch-lab.ts';
import { BENCH_TIMEOUT_MS, HttpLoad } from '../test/support/clients/http-requests.ts';
import { LongConnections } from '../test/support/clients/long-connections.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { sleep } from '../test/support/wait.ts';
import { type Figures, sized } from './harness.ts';

/**
 * Counts the connections to a routed VIP that fail when lbd takes the BGP sessions over from an old speaker. Three hosts with rules like
 * those of kube-proxy, BIRD with ECMP, and old sessions that end one after the other.
 */

const CONNECTIONS = sized(150, 5);
const REQUESTS_PER_S = sized(100, 10);
const APART_MS = [30, 300].slice(0, sized(2, 1));
/** Long enough for several retransmissions. */
const AFTER_MS = sized(4_000, 100);

export async function run(figures: Figures): Promise<void> {
  for (const apartMs of APART_MS) await measure(figures, apartMs);
}

async function measure(figures: Figures, apartMs: number): Promise<void> {
  await using lab = await switchLab(3);
  const { cluster, router } = lab;
  const { hosts, client } = cluster;
  const nodes = await Nodes.start(hosts);
  await nodes.serve({ [VIP]: 'Cluster' });
  const speakers = await Promise.all(hosts.map((host) => lab.startOld(host)));
  await router.routes.until(VIP, hosts);
  await Promise.all(hosts.map((host) => lab.startLbd(host)));
  await Promise.all(hosts.map(lab.untilWaiting));
  const connections = await LongConnections.open(client, VIP, CONNECTIONS);
  const load = await HttpLoad.start(client, VIP, REQUESTS_PER_S, BENCH_TIMEOUT_MS);
  const startedAtMs = labTimeMs();
  for (const speaker of speakers) {
    await sleep(apartMs);
    speaker.kill('SIGKILL');
  }
  await sleep(AFTER_MS);
  await Promise.all(hosts.map(lab.untilEstablished));
  const { alive, longestMs } = await connections.closeNow();
  const requests = await load.stop();
  const record = (what: string, value: number, unit: string, against: string, atMost?: number) => {
    const target = atMost === undefined ? undefined : { atMost };
    figures.record({
      bench: 'bgp-switch',
      case: `${apartMs} ms apart: ${what}`,
      value,
      unit,
      target,
      against,
    });
  };
  record('open connections lost', CONNECTIONS - alive, '', `of ${CONNECTIONS}`, 0);
  record('new connections failed', requests.filter(({ error }) => error).length, '', `of ${requests.length}`);
  record('longest stall of an open connection', longestMs, 'ms', '');
  const gapsMs = hosts.map((host) => router.routes.absenceMs(VIP, host.ip, startedAtMs));
  record('longest route gap of a host', Math.max(...gapsMs), 'ms', '', 1_000);
}
