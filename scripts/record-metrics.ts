import { writeFileSync } from 'node:fs';
import { Witness } from '../test/support/bgp/bgp-witness.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { lbdCommand } from '../test/support/lab/lab-lbd.ts';
import { BINARY } from '../test/support/scenario.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { waitFor } from '../test/support/wait.ts';

/**
 * Records what three healthy hosts tell Prometheus, for the tests of alerts and dashboard: `node scripts/record-metrics.ts`, as
 * root. Run it again when a metric is new.
 */

const RECORD = new URL('../test/unit/monitoring/three-hosts.txt', import.meta.url);
const PORT = 7472;
const CONFIG = `[local]
spread = true

[metrics]
listen = "127.0.0.1:${PORT}"

[[pool]]
name = "public"
addresses = ["203.0.113.10-203.0.113.50"]
auto_assign = false
`;
const KUBECONFIG = '/etc/lbd/kubeconfig';
const ADMIN = '/run/lab/apiserver/admin.kubeconfig';
const CA = '/run/lab/apiserver/ca.crt';

/** The kubeconfig that operators make, with a token that expires. */
async function kubeconfig(host: LabHost, server: string): Promise<string> {
  await host.run(['sh', '-c', 'cp /etc/group /etc/g && echo lbd:x:990: >>/etc/g && mv /etc/g /etc/group']);
  const options = ['--server', server, '--ca', CA, '--admin-kubeconfig', ADMIN];
  await host.run([...lbdCommand('lbctl', BINARY), 'kubeconfig', ...options]);
  return host.readFile(KUBECONFIG);
}

async function samples(host: LabHost): Promise<readonly string[]> {
  const { stdout } = await host.run(['curl', '-sf', `http://127.0.0.1:${PORT}/metrics`]);
  return stdout.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
}

const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, toml: CONFIG, others: ['router'] });
try {
  const [first] = cluster.hosts;
  if (first === undefined) throw new Error('the lab has no hosts');
  const access = await kubeconfig(first, cluster.lab.apiServer.url);
  await cluster.createNodes();
  const router = cluster.lab.host('router');
  await Witness.start('bird', router);
  const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "tor"\naddress = "${router.ip}"\nbfd = "300ms"\n`;
  await Promise.all(
    cluster.hosts.map((host) =>
      cluster.startLbd(host, { kubeconfig: access, toml: `${cluster.toml(host)}\n${bgp}` }),
    ),
  );
  await cluster.joined();
  await cluster.serve({ name: 'web' });
  await cluster.serve({ name: 'mail' });
  await cluster.lab.api.createService({ name: 'public', annotations: { 'lbd.io/pool': 'public' } });
  await cluster.setEndpoints('public', cluster.hosts);
  await Promise.all(
    cluster.hosts.map((host) =>
      cluster
        .lbd(host)
        .waitForStatus(
          ({ services, problems, bgp }) =>
            bgp?.peers.every(({ state, bfd }) => state === 'established' && bfd?.state === 'up') &&
            problems.every(({ severity }) => severity === 'warning') &&
            services.length === 3 &&
            services.every(({ state }) => state === 'announced'),
          { describe: `three Services, a router and no error on ${host.name}`, timeoutMs: 30_000 },
        ),
    ),
  );
  const isShared = async (host: LabHost) =>
    (await samples(host)).some((line) => line.startsWith('lbd_spread_connections_total'));
  await waitFor(async () => (await Promise.all(cluster.hosts.map(isShared))).includes(true), {
    describe: 'the shares of hosts in the metrics',
    timeoutMs: 60_000,
  });
  const hosts = await Promise.all(
    cluster.hosts.map(async (host) => [`# ${host.name}`, ...(await samples(host)), ''].join('\n')),
  );
  writeFileSync(RECORD, hosts.join('\n'));
} finally {
  await cluster.close();
}
