import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { load } from 'js-yaml';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { LBD_RULES } from '../../support/apiserver/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { type Lbd, lbdCommand } from '../../support/lab/lab-lbd.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { ApiEndpoint, authorityOfEndpoints } from '../../support/stand-ins/api-endpoint.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { waitFor } from '../../support/wait.ts';
import { blocksOf } from '../../unit/docs/pages.ts';

/** One configuration for three hosts, in a ConfigMap: set up as docs/config-map.md says, which has these blocks. */

const MANUAL = blocksOf(readFileSync(new URL('../../../docs/config-map.md', import.meta.url), 'utf8'));
const [MANIFEST = '', KUSTOMIZATION = ''] = textsOf('yaml');
const [CONFIG_MAP = ''] = textsOf('toml');
/** What shows the effect of the file before it is applied. */
const [CHECK = '', CHECK_SERVICES = ''] = (textsOf('sh')[1] ?? '').split('\n');

function textsOf(wanted: string): readonly string[] {
  return MANUAL.flatMap(({ language, text }) => (language === wanted ? [text] : []));
}

const PATH = '/api/v1/namespaces/kube-system/configmaps/lbd';
const MERGE = 'application/merge-patch+json';
const POOL = '[[pool]]\nname = "shop"\naddresses = ["10.77.0.200-10.77.0.209"]\n';
const LARGER = POOL.replace('.209', '.220');

/** For `kubectl apply`. */
function manifest(text: string): string {
  const data = { 'lbd.toml': text };
  return JSON.stringify({
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { namespace: 'kube-system', name: 'lbd' },
    data,
  });
}

function revisionOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 8);
}

describe('three hosts with one configuration in a ConfigMap', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3 });
  });
  after(() => cluster?.close());

  /** The files of a host have no pool. */
  function toml(host: LabHost): string {
    return [
      CONFIG_MAP,
      '[gossip]',
      cluster.seeds(host),
      'insecure = true',
      PATIENT_TIMERS,
      'drain_on_stop = false',
      '',
    ].join('\n');
  }

  function start(host: LabHost, kubeconfig?: string): Promise<Lbd> {
    return cluster.startLbd(host, { toml: toml(host), ...(kubeconfig === undefined ? {} : { kubeconfig }) });
  }

  const daemons = (): readonly Lbd[] => cluster.hosts.map((host) => cluster.lbd(host));

  function apply(text: string) {
    return cluster.lab.kubectl(['apply', '--filename', '-'], { stdin: manifest(text) });
  }

  /** Waits until each host has applied the text. */
  async function taken(text: string): Promise<void> {
    const revision = revisionOf(text);
    for (const lbd of daemons()) {
      await lbd.waitForLog('config-map.taken', { revision });
      await lbd.waitForStatus(({ config }) => config.configMap?.revision === revision, {
        describe: `revision ${revision}`,
      });
    }
  }

  const problemOf = (status: StatusDocument, code: string) =>
    status.problems.find((one) => one.code === code);

  async function missing(lbd: Lbd, instead: string): Promise<StatusDocument> {
    const status = await lbd.waitForStatus((now) => problemOf(now, 'config-map-missing'), {
      describe: 'the missing ConfigMap',
    });
    assert.match(
      problemOf(status, 'config-map-missing')?.text ?? '',
      new RegExp(`kube-system/lbd .*${instead}`),
    );
    return status;
  }

  test('they start without a pool, and one "kubectl apply" gives all of them one', async () => {
    await Promise.all(cluster.hosts.map((host) => start(host)));
    await cluster.joined();
    for (const lbd of daemons()) await missing(lbd, 'files');
    const written = MANIFEST.replace(/"10\.0\.0\..*"/, '"10.77.0.200-10.77.0.209"');
    const { data } = load(written) as { data: Readonly<Record<string, string>> };
    const text = data['lbd.toml'] ?? '';
    await cluster.lab.api.createService({ name: 'web' });
    const [host] = cluster.hosts;
    assert.ok(host !== undefined);
    await host.writeFile('/run/lbd.yaml', written);
    const type = async (command: string, stdin = '') => {
      const [program, ...args] = command.split(' ');
      const argv = [...lbdCommand(program === 'lbd' ? 'lbd' : 'lbctl', BINARY), ...args];
      return (await host.run(argv, { cwd: '/run', stdin })).stdout;
    };
    assert.ok((await type(CHECK)).includes(revisionOf(text)));
    assert.ok((await type(CHECK.replace('lbd.yaml', '-'), written)).includes(revisionOf(text)));
    assert.match(await type(CHECK_SERVICES), /default\/web .*a VIP .*pool "default"/);

    await cluster.lab.kubectl(['apply', '--filename', '-'], { stdin: written });
    await taken(text);
    assert.deepEqual((await cluster.lab.api.waitForAddresses('web')).addresses, ['10.77.0.200']);
  });

  test('they apply a change of a pool, and "lbctl members" shows it', async () => {
    const digests = () => Promise.all(daemons().map(async (lbd) => (await lbd.status()).config.digest));
    const before = await digests();
    await cluster.lab.api.expect('PATCH', PATH, { data: { 'lbd.toml': LARGER } }, MERGE);
    await taken(LARGER);
    for (const digest of await digests()) assert.ok(!before.includes(digest), digest);
    for (const lbd of daemons()) {
      const { pools } = await lbd.status();
      assert.deepEqual(
        pools.map(({ name, size }) => [name, size]),
        [['shop', '21']],
      );
    }
    const [first] = daemons();
    assert.ok(first !== undefined);
    await first.waitForStatus(
      ({ election }) => election?.members.every(({ configMap }) => configMap === revisionOf(LARGER)),
      { describe: 'one revision on all members' },
    );
    const { stdout } = await first.lbctl(['members']);
    assert.equal(stdout.split(revisionOf(LARGER)).length - 1, cluster.hosts.length, stdout);
  });

  test('Kustomize keeps the name of the ConfigMap with the line of the manual', async () => {
    const text = `${LARGER}# by Kustomize\n`;
    const api = cluster.lab.host('api');
    await api.writeFile('/root/kustomize/kustomization.yaml', KUSTOMIZATION);
    await api.writeFile('/root/kustomize/lbd.toml', text);
    await cluster.lab.kubectl(['apply', '--kustomize', '/root/kustomize']);
    await taken(text);
  });

  test('a setting that needs a restart is reported and waits for one, and the rest applies at once', async () => {
    const text = `${LARGER}[virtual]\ntable = 120\n[local]\nlifetime = "20s"\n[egress]\nenabled = true\n`;
    await apply(text);
    await taken(text);
    for (const lbd of daemons())
      assert.match(problemOf(await lbd.status(), 'restart-needed')?.text ?? '', /^\[virtual\] .*ConfigMap/);
    const [host] = cluster.hosts;
    assert.ok(host !== undefined);
    const shownConfig = async () => (await cluster.lbd(host).lbctl(['config', 'show'])).stdout;
    assert.match(await shownConfig(), /^# table is not set$/m);
    assert.match(await shownConfig(), /^lifetime = "20s" +# ConfigMap kube-system\/lbd:7$/m);
    assert.match(await shownConfig(), /^enabled = true +# ConfigMap kube-system\/lbd:9$/m);
    await cluster.lbd(host).stop();
    const lbd = await start(host);
    assert.equal(problemOf(await lbd.status(), 'restart-needed'), undefined);
    assert.match(await shownConfig(), /^table = 120 +# ConfigMap kube-system\/lbd:5$/m);
    await apply(LARGER);
    await taken(LARGER);
  });

  test('none applies an invalid text, which status and an Event report with its line', async () => {
    const wrong = `${LARGER}[[pool]]\nname = "more"\naddresses = ["10.77.0.300"]\n`;
    await apply(wrong);
    const reason =
      /ConfigMap kube-system\/lbd:6: pool\[1\]\.addresses\[0\]: expected .*, got "10\.77\.0\.300"/;
    for (const lbd of daemons()) {
      const status = await lbd.waitForStatus((now) => problemOf(now, 'config-map-refused'), {
        describe: 'the refusal',
      });
      assert.match(problemOf(status, 'config-map-refused')?.text ?? '', reason);
      assert.equal(status.config.configMap?.revision, revisionOf(LARGER));
      assert.equal(status.config.configMap?.refused, revisionOf(wrong));
      assert.equal(status.pools[0]?.size, '21');
    }
    const events = await waitFor(
      async () => {
        const found = await eventsOfConfigMap();
        return found.some((text) => reason.test(text)) ? found : undefined;
      },
      { describe: 'an Event on the ConfigMap' },
    );
    // Only the allocator tells what is the same on all hosts.
    assert.equal(
      events.filter((text) => text.startsWith('ConfigurationRefused')).length,
      1,
      events.join('\n'),
    );
    assert.deepEqual(addressesOf(await cluster.lab.api.getService('web')), ['10.77.0.200']);
  });

  async function eventsOfConfigMap(): Promise<readonly string[]> {
    const path = '/apis/events.k8s.io/v1/namespaces/kube-system/events';
    const { body } = await cluster.lab.api.expect('GET', path);
    const items = (body['items'] ?? []) as readonly {
      readonly reason?: string;
      readonly note?: string;
      readonly regarding?: { readonly kind?: string };
    }[];
    return items
      .filter(({ regarding }) => regarding?.kind === 'ConfigMap')
      .map(({ reason, note }) => `${reason}: ${note}`);
  }

  test('a deleted ConfigMap changes nothing, and is reported', async () => {
    await cluster.lab.api.expect('DELETE', PATH);
    for (const lbd of daemons()) {
      const status = await missing(lbd, `revision ${revisionOf(LARGER)}`);
      assert.equal(status.pools[0]?.size, '21');
    }
    const { ip } = await cluster.serve({ name: 'later' });
    assert.equal(ip, '10.77.0.201');
    assert.deepEqual(addressesOf(await cluster.lab.api.getService('web')), ['10.77.0.200']);
  });

  test('a host that may not read the ConfigMap prints the command that grants the permission', async () => {
    const [host] = cluster.hosts;
    assert.ok(host !== undefined);
    const { apiServer } = cluster.lab;
    const rules = LBD_RULES.filter(({ resources }) => !resources.includes('configmaps'));
    await apiServer.createUser('older', { rules });
    await cluster.lbd(host).stop();
    await apply(POOL);
    const lbd = await start(host, await apiServer.kubeconfig('older'));
    const status = await lbd.waitForStatus((now) => problemOf(now, 'config-map-unread'), {
      describe: 'the missing right',
    });
    // It goes on with the text that it had.
    assert.equal(status.config.configMap?.revision, revisionOf(LARGER));
    const command = problemOf(status, 'config-map-unread')?.remedy ?? '';
    for (const part of command.split(' && ')) {
      const [program, ...args] = part.split(' ');
      assert.equal(program, 'kubectl', command);
      await cluster.lab.kubectl(args);
    }
    await lbd.waitForLog('config-map.taken', { revision: revisionOf(POOL) });
  });

  test('they roll back a text that removes the VIP in their kubeconfig, also across a restart', async () => {
    const { lab, hosts } = cluster;
    const vip = '10.77.0.100';
    const good = `${POOL}[[address]]\nname = "control-plane"\nv4 = "${vip}"\ncheck = "https://:6443/readyz"\n`;
    const upstream = `https://${lab.host('api').ip}:6443`;
    await Promise.all(hosts.map((host) => ApiEndpoint.start(host, { names: [vip], upstream })));
    const direct = await lab.kubeconfig();
    const authority = Buffer.from(authorityOfEndpoints().certPem).toString('base64');
    const throughVip = direct
      .replace(/server: .*/, `server: https://${vip}:6443`)
      .replace(/(certificate-authority-data:) .*/, `$1 ${authority}`);
    await apply(good);
    await taken(good);
    await cluster.ownerOf(vip);
    const until = (describe: string, holds: (status: StatusDocument) => unknown) =>
      Promise.all(daemons().map((lbd) => lbd.waitForStatus(holds, { describe })));
    const restart = async (host: LabHost, kubeconfig: string) => {
      await cluster.lbd(host).stop();
      await start(host, kubeconfig);
    };
    for (const host of hosts) await restart(host, throughVip);
    await until(
      'the API server through the VIP',
      ({ kubernetes }) => kubernetes.reachable && !kubernetes.fromCache,
    );

    const owner = await cluster.ownerOf(vip);
    await apply(LARGER);
    await cluster.lbd(owner).waitForLog('config-map.taken', { revision: revisionOf(LARGER) });
    await restart(owner, throughVip);
    // The first host that rolls back brings the VIP back for all.
    await waitFor(
      async () => {
        const statuses = await Promise.all(daemons().map((lbd) => lbd.status()));
        return statuses.some(({ config }) => config.configMap?.rolledBack === revisionOf(LARGER));
      },
      { describe: 'a rollback' },
    );
    await cluster.ownerOf(vip);
    await until(
      'a report',
      (now) => problemOf(now, 'config-map-rolled-back') ?? problemOf(now, 'config-map-unconfirmed'),
    );

    // The VIP is retired: the kubeconfigs point elsewhere, and the table goes.
    for (const host of hosts) await restart(host, direct);
    await apply(POOL);
    await taken(POOL);
    await until('no report', ({ problems }) => problems.every(({ code }) => !code?.startsWith('config-map')));
    await waitFor(async () => (await cluster.holders(vip)).length === 0, { describe: 'the VIP to go' });
  });

  test('a host starts with the last good text while the API server is unreachable', async () => {
    const [, host] = cluster.hosts;
    assert.ok(host !== undefined);
    await cluster.lbd(host).waitForLog('config-map.taken', { revision: revisionOf(POOL) });
    await cluster.ownerOf('10.77.0.200');
    const kubeconfig = await cluster.lab.kubeconfig();
    await cluster.lbd(host).stop();
    await cluster.lab.apiServer.stop('SIGKILL');
    const lbd = await start(host, kubeconfig);
    const status = await lbd.status();
    assert.equal(status.kubernetes.reachable, false);
    assert.equal(status.config.configMap?.revision, revisionOf(POOL));
    const { stdout } = await lbd.lbctl(['config', 'show']);
    assert.match(stdout, /^name = "shop" +# ConfigMap kube-system\/lbd:2$/m);
    await cluster.ownerOf('10.77.0.200');
  });
});
