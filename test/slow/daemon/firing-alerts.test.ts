import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Witness } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { hasProblem } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';
import { SKIP as NO_PROMTOOL, testRules } from '../../unit/monitoring/promtool.ts';
import { RULES_FILE } from '../../unit/monitoring/rules.ts';

/** Runs the packaged alerts on the metrics of real hosts with real faults. */

const METRICS = '[metrics]\nlisten = "127.0.0.1:7472"\n';
const skip = SKIP || NO_PROMTOOL;

async function scrape(host: LabHost): Promise<string> {
  return (await host.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics'])).stdout;
}

async function reports(hosts: readonly LabHost[], sample: string): Promise<void> {
  for (const host of hosts)
    await waitFor(async () => (await scrape(host)).includes(`\n${sample}\n`), {
      describe: `${sample} on ${host.name}`,
    });
}

/** Exactly these alerts would fire if the hosts kept their current metrics for ten minutes. */
async function assertFiring(hosts: readonly LabHost[], alerts: readonly string[]): Promise<void> {
  const series = await Promise.all(
    hosts.map(async (host) =>
      [...(await scrape(host)).matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)].map(
        ([, name, labels = '', value]) => ({
          series: `${name}{job="lbd",instance="${host.name}",${labels}}`,
          values: `${value}x10`,
        }),
      ),
    ),
  );
  const firing = {
    expr: 'count by (alertname) (ALERTS{alertstate="firing"})',
    eval_time: '10m',
    exp_samples: alerts.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  };
  const run = { name: 'scraped', interval: '1m', input_series: series.flat(), promql_expr_test: [firing] };
  assert.equal(testRules([RULES_FILE], [run]), '');
}

test('a silent layer 2 VIP fires one alert, and a drain fires none', { skip }, async (t) => {
  const cluster = await Cluster.start({ hosts: 3, toml: METRICS });
  t.after(() => cluster.close());
  const { hosts } = cluster;
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await cluster.drain(owner);
  await reports([owner], 'lbd_drained 1');
  await assertFiring(hosts, []);

  const stdin = `table arp silence { chain input { type filter hook input priority 0; arp daddr ip ${ip} drop; }; }`;
  for (const host of hosts) await host.run(['nft', '-f', '-'], { stdin });
  // After its first failover, the VIP stays where it is for a minute.
  for (const host of hosts) await hasProblem(cluster.lbd(host), 'a move did not help');
  await reports(hosts, 'lbd_silent_addresses 1');
  await assertFiring(hosts, ['LbdVipNotAnswering']);

  for (const host of hosts) await host.run(['nft', 'delete table arp silence']);
  await reports(hosts, 'lbd_silent_addresses 0');
  await assertFiring(hosts, []);
});

test('a Service stays pending without an allocator or a matching pool, and a dead host is named', {
  skip,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 2, toml: METRICS });
  t.after(() => cluster.close());
  const { hosts, lab } = cluster;
  await cluster.startAll();
  await lab.api.createService({ name: 'lost', annotations: { 'lbd.io/pool': 'nowhere' } });
  await reports(hosts, 'lbd_pending_services 1');
  await assertFiring(hosts, ['LbdServicePending']);

  await lab.api.deleteService('lost');
  await reports(hosts, 'lbd_pending_services 0');
  const spec = { holderIdentity: 'gone', leaseDurationSeconds: 3_600 };
  const lease = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/lbd-allocator';
  await lab.api.expect('PATCH', lease, { spec }, 'application/merge-patch+json');
  await reports(hosts, 'lbd_allocator 0');
  await lab.api.createService({ name: 'web' });
  await reports(hosts, 'lbd_pending_services 1');
  await assertFiring(hosts, ['LbdNoAllocator', 'LbdServicePending']);

  await cluster.lbd(lab.host('h2')).stop('SIGKILL');
  await reports([lab.host('h1')], 'lbd_member_dead{member="h2"} 1');
});

for (const gossips of [true, false]) {
  const how = gossips ? 'with' : 'without';
  test(`${how} gossip, a routed VIP without a BGP session fires one critical alert`, { skip }, async (t) => {
    const pool = ['203.0.113.10-203.0.113.50'];
    const cluster = await Cluster.start({ hosts: 2, toml: METRICS, pool, others: ['router'] });
    t.after(() => cluster.close());
    const { hosts, lab } = cluster;
    const [drained, serving] = [lab.host('h1'), lab.host('h2')];
    await cluster.createNodes();
    const router = await Witness.start('bird', lab.host('router'));
    const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "tor"\naddress = "${router.host.ip}"\n`;
    const alone = `${METRICS}[[pool]]\nname = "default"\naddresses = ${JSON.stringify(pool)}\n`;
    await Promise.all(
      hosts.map((host) => cluster.startLbd(host, { toml: `${gossips ? cluster.toml(host) : alone}${bgp}` })),
    );
    await lab.api.createService({ name: 'web' });
    await cluster.setEndpoints('web', hosts);
    await reports(hosts, 'lbd_bgp_told_routes{peer="tor",family="ipv4"} 1');
    await assertFiring(hosts, []);

    await cluster.drain(drained);
    // Without gossip, a drained host keeps the VIP at the lowest preference.
    await reports([drained], `lbd_addresses{state="held"} ${gossips ? 0 : 1}`);
    await reports([drained], 'lbd_drained 1');
    await assertFiring(hosts, []);

    await router.stop();
    await reports(hosts, 'lbd_bgp_session_up{peer="tor"} 0');
    if (gossips) await reports([serving], 'lbd_homeless_addresses 1');
    await assertFiring(hosts, ['LbdBgpSessionDown', gossips ? 'LbdAddressUnserved' : 'LbdVipNotAnswering']);
  });
}
