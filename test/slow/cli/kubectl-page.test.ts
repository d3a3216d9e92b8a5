import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { commandsUnder, QUERIES, typed } from '../../support/kubectl-page.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { manualCommands } from '../../support/quick-start.ts';
import { NO_ROUTING, RoutingDaemon, routerConfig } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { ROUTED_RANGE, vipFrom } from '../../support/selector-lab.ts';
import { waitFor } from '../../support/wait.ts';

const TOML = `[[pool]]\nname = "routed"\naddresses = ["${ROUTED_RANGE}"]\nauto_assign = false\n`;
const KEYS = '/etc/lbd/gossip.keys';
/** Each poll starts kubectl, which takes CPU time from the hosts. */
const POLL_MS = 500;

/** The command below the comment that begins with this question. */
function query(question: string): string {
  const lines = QUERIES.flat();
  const index = lines.findIndex((line) => line.startsWith(`# ${question}`));
  assert.ok(index >= 0, `the page has no question "${question}"`);
  return lines[index + 1] ?? '';
}

describe("the manual's commands for kubectl", { skip: SKIP || NO_ROUTING }, () => {
  let cluster: Cluster;
  let bgp: string;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      toml: TOML,
      others: ['router'],
      gossip: (host) => `${cluster.seeds(host)}\nkey_file = "${KEYS}"\ndrain_on_stop = true`,
    });
    const keys = await cluster.writeKeys(cluster.lab.host('h1'), KEYS);
    for (const host of cluster.hosts) await host.writeFile(KEYS, keys);
    const router = cluster.lab.host('router');
    await RoutingDaemon.startBird(router, routerConfig(router, cluster.hosts));
    await cluster.createNodes([...cluster.hosts, { name: 'bare', ip: '10.77.0.99' }]);
    for (const name of ['web', 'routed', 'moving']) await cluster.setEndpoints(name, cluster.hosts);
    bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.ip}"\nasn = 64513\n`;
    await Promise.all(
      cluster.hosts.map((host) => cluster.startLbd(host, { toml: cluster.toml(host) + bgp })),
    );
    await cluster.joined();
    await vipFrom(cluster, 'routed', { name: 'routed' });
  });
  after(() => cluster?.close());

  /** Waits until the commands print what `expected` matches. */
  async function prints(commands: readonly string[], expected: RegExp, node?: LabHost): Promise<void> {
    await waitFor(
      async () => {
        assert.match(await typed(cluster.lab, commands, node), expected);
        return true;
      },
      { describe: `${commands.join('; ')} to print ${expected}`, everyMs: POLL_MS },
    );
  }

  test('show why a Service is pending', async () => {
    await cluster.lab.api.createService({ name: 'web', annotations: { 'lbd.io/pool': 'typo' } });
    const [[conditions = '', description = ''] = []] = manualCommands(
      'troubleshooting.md',
      'EXTERNAL-IP stays pending',
    );
    await prints([conditions], /"reason":"UnknownPool"/);
    await prints([description], /Warning +AllocationFailed .*"typo"/);
    await cluster.lab.api.deleteService('web');
  });

  test('answer the everyday questions', async () => {
    const { ip, owner } = await cluster.serve({ name: 'web' });
    const standby = cluster
      .others(owner)
      .map(({ name }) => name)
      .join('|');
    await prints(
      [query('Who owns')],
      new RegExp(`^{"ip":"${ip}".*"owner":"${owner.name}","standby":"(${standby})"}\n$`),
    );
    await prints(
      manualCommands('reference/status-config-map.md', 'Read the summary').flat(),
      new RegExp(`^${ip} +default/web .*${owner.name}`, 'm'),
    );
    await prints(
      [query('Which versions')],
      /^({"name":"h\d","version":"\d[^"]+","configDigest":"\w+"}\n){3}$/,
    );
    const plugin = `${lbdCommand('lbctl').join(' ')} --context "$(kubectl config current-context)"`;
    await prints([`${plugin} status`], new RegExp(`^${ip} +default/web +announced +${owner.name}`, 'm'));
    await prints([`${plugin} explain web`], new RegExp(`Announced +True.*owner +${owner.name}`, 's'));
    await prints([query('Which Nodes')], /^\["bare"\]\n$/);
    await prints([query('How full')], /"name":"routed".*"size":"16","used":1,"free":"15"/);
    await prints(
      [query('Are the BGP')],
      /^({"host":"h\d","peer":"[^"]+","state":"established","routes":1}\n){3}$/,
    );
    await prints([query('Is lbd healthy'), query('Was my configuration')], /^$/);
    await prints([query('Is the document stale')], /^false\n$/);
  });

  test('show that a labelled node has no VIPs left', async () => {
    const [label = [], unlabel = []] = commandsUnder('Drain with the label');
    const check = QUERIES.at(-1) ?? [];
    const { ip, owner } = await cluster.serve({ name: 'moving' });
    await prints(check, new RegExp(`"vips":\\[.*"${ip}".*"routes":1`), owner);
    await typed(cluster.lab, label, owner);
    await prints(check, /^{"health":"(ok|warning)","omitted":null,"vips":\[\],"routes":0}\n$/, owner);
    await typed(cluster.lab, unlabel, owner);
    await prints(check, /"routes":1/, owner);
  });

  // A lab has no kubelet. test/cluster runs lbctl in such a pod.
  test("find a node's installer pod", async () => {
    for (const [nodeName, component] of [
      ['h1', 'installer'],
      ['h2', 'installer'],
      ['h2', 'uninstall'],
    ]) {
      const labels = { 'app.kubernetes.io/name': 'lbd', 'app.kubernetes.io/component': component };
      await cluster.lab.api.expect('POST', '/api/v1/namespaces/kube-system/pods', {
        metadata: { name: `${component}-${nodeName}`, labels },
        spec: { nodeName, containers: [{ name: 'installer', image: 'lbd' }] },
      });
    }
    const find = commandsUnder('Run lbctl on a node').flat().slice(0, -1);
    assert.equal(
      await typed(cluster.lab, [...find, 'echo "$pod"'], cluster.lab.host('h2')),
      'pod/installer-h2\n',
    );
  });

  test('show a rejected configuration', async () => {
    const host = cluster.lab.host('h2');
    await host.writeFile('/etc/lbd.toml', `${cluster.toml(host)}${bgp}[logg]\n`);
    await cluster.lbd(host).lbctl(['reload'], { mayFail: true });
    await prints([query('Was my configuration')], /^{"hosts":\["h2"\],"source":"files","errors":\[".*logg/);
    await prints([query('Is lbd healthy')], /^{"name":"h2",.*"health":"(warning|error)"/m);
  });

  test('show a stopped host as a Node without lbd', async () => {
    await cluster.lbd(cluster.lab.host('h2')).stop('SIGTERM');
    await prints([query('Which Nodes')], /^\["bare","h2"\]\n$/);
    assert.doesNotMatch(await typed(cluster.lab, [query('Is lbd healthy')]), /"name":"h2"/);
  });

  test('show that the document is stale', async () => {
    for (const name of ['h1', 'h3']) await cluster.lbd(cluster.lab.host(name)).stop('SIGKILL');
    // Move the time of the last document back, instead of waiting for it to expire.
    const document = JSON.parse(await typed(cluster.lab, ['lbd_status .']));
    const staleAt = document.staleAt.replace(/^\d{4}/, '2001');
    const data = { 'status.json': JSON.stringify({ ...document, staleAt }) };
    await cluster.lab.kubectl([
      '-n',
      'kube-system',
      'patch',
      'configmap',
      'lbd-status',
      '-p',
      JSON.stringify({ data }),
    ]);
    await prints([query('Is the document stale')], /^true\n$/);
  });
});
