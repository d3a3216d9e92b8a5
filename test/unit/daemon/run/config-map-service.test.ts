import assert from 'node:assert/strict';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { formatProblem } from '../../../../src/config/problem.ts';
import { ConfigMapController } from '../../../../src/daemon/run/config-map/config-map-controller.ts';
import { openConfig } from '../../../../src/daemon/run/config-map/config-source.ts';
import { NO_CLUSTER } from '../../../../src/kube/cluster-identity.ts';
import type { AnyEventNote } from '../../../../src/kube/events.ts';
import type { ConfigMapState } from '../../../../src/kube/io/config-map-watch.ts';
import { configMapItem } from '../../../../src/kube/objects.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { temporaryDirectory } from '../../cli/support/fake-daemon.ts';

const NAME = 'kube-system/lbd';
const SUBJECT = { namespace: 'kube-system', name: 'lbd', uid: 'u' };
const POOL = '[[pool]]\nname = "shop"\naddresses = ["192.0.2.0/25"]\n';

async function serviceOn(context: TestContext) {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'lbd.toml');
  const own = '[[pool]]\nname = "own"\naddresses = ["198.51.100.1"]\n';
  writeFileSync(
    file,
    `[kubernetes]\nconfig_map = "${NAME}"\nkubeconfig = "${directory}/none"\n[state]\ndirectory = "${directory}"\n${own}`,
  );
  const opened = await openConfig(file);
  assert.ok(opened.ok);
  const cluster = {
    reachable: true,
    contact: { server: '', proxyUrl: undefined, address: undefined },
    lastResponseAt: undefined,
    ping: () => assert.fail(),
    found: { kind: 'unread', why: undefined } as ConfigMapState,
    isHolder: false,
    notes: [] as AnyEventNote[],
    configMap: () => cluster.found,
    identity: () => NO_CLUSTER,
    isAllocator: () => cluster.isHolder,
    event: (note: AnyEventNote) => void cluster.notes.push(note),
  };
  const taken: string[] = [];
  const service = new ConfigMapController({
    source: opened.value,
    name: NAME,
    cluster: () => cluster,
    stateDirectory: directory,
    hostName: 'edge-1',
    applyConfig: ({ config }) => void taken.push(config.pools.map(({ name }) => name).join()),
    isRouted: () => false,
    healthyRevisions: () => [],
    everySecond: () => assert.fail(),
    logger: SILENT_LOGGER,
  });
  const offer = (text: string | undefined, others = {}, metadata = {}) => {
    const configMap = configMapItem({
      metadata: { ...SUBJECT, ...metadata },
      data: { 'lbd.toml': text, ...others },
    })?.value;
    assert.ok(configMap !== undefined);
    cluster.found = { kind: 'there', configMap };
    service.check();
  };
  const addToFile = (text: string) => {
    appendFileSync(file, text);
    assert.ok(opened.value.reload().ok);
    service.reconfigure();
  };
  return { service, cluster, taken, offer, addToFile, directory, source: opened.value };
}

test('a revision is applied once, saved to disk, and reported only by the allocator', async (context) => {
  const { service, cluster, taken, offer, directory } = await serviceOn(context);
  offer(POOL);
  offer(POOL);
  assert.deepEqual(taken, ['shop,own']);
  assert.deepEqual(cluster.notes, []);
  cluster.isHolder = true;
  offer(`${POOL}# again\n`);
  assert.deepEqual(
    cluster.notes.map(({ reason, type }) => [reason, type]),
    [['ConfigurationTaken', 'Normal']],
  );
  await service.close();
  assert.equal(JSON.parse(readFileSync(join(directory, 'config-map.json'), 'utf8')).text, `${POOL}# again\n`);
});

test('an error in the ConfigMap is reported by the allocator, including a host that becomes the allocator later', async (context) => {
  const { service, cluster, taken, offer } = await serviceOn(context);
  const wrong = '[[pool]]\naddresses = ["192.0.2.300"]\n';
  offer(wrong);
  offer(wrong);
  service.apply();
  assert.deepEqual([taken, cluster.notes], [[], []]);
  assert.equal(service.isRefused, true);
  cluster.isHolder = true;
  service.apply();
  service.apply();
  assert.equal(cluster.notes.length, 1);
  const [note] = cluster.notes;
  assert.ok(note !== undefined && 'configMap' in note);
  assert.deepEqual([note.configMap, note.type, note.reason], [SUBJECT, 'Warning', 'ConfigurationRefused']);
  assert.match(
    note.note,
    /^refused by all hosts: ConfigMap kube-system\/lbd:2: pool\[0\]\.addresses\[0\]: expected .*, got "192\.0\.2\.300"/,
  );
  await service.close();
});

test('a host whose own files conflict with the ConfigMap reports that itself', async (context) => {
  const { service, cluster, offer } = await serviceOn(context);
  offer(POOL.replace('shop', 'own'));
  assert.equal(cluster.notes.length, 1);
  assert.match(cluster.notes[0]?.note ?? '', /^refused by edge-1: .*lbd\.toml:7: pool\[0\]\.name/);
  const [trouble] = service.configProblems();
  assert.equal(trouble?.code, 'config-map-refused');
  assert.equal(trouble?.remedy, 'kubectl --namespace kube-system edit configmap lbd');
  await service.close();
});

test('a host without the [[ipam]] of a pool reports that itself, and only for itself', async (context) => {
  for (const isHolder of [false, true]) {
    const { service, cluster, offer } = await serviceOn(context);
    cluster.isHolder = isHolder;
    offer(`${POOL}ipam = "netbox"\n`);
    assert.equal(cluster.notes.length, 1);
    assert.match(cluster.notes[0]?.note ?? '', /^refused by edge-1: .*:4: pool\[0\]\.ipam: /);
    await service.close();
  }
});

test('a host that lacks the peer of a rule reports that itself', async (context) => {
  const { service, cluster, offer } = await serviceOn(context);
  const bgp = '[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "10.0.0.1"\n';
  offer(POOL + bgp);
  offer(`${POOL}${bgp}[[bgp.advertise]]\npeers = ["tor"]\nwithhold = true\n`);
  assert.match(cluster.notes[0]?.note ?? '', /^refused by edge-1: .*bgp\.advertise\[0\]\.peers\[0\]: /);
  await service.close();
});

test('a new allocator does not report a rejection that a change of its files has resolved', async (context) => {
  const { service, cluster, offer, addToFile } = await serviceOn(context);
  offer('[[bgp.peer]]\naddress = "192.0.2.1"\nasn = 64513\n');
  assert.deepEqual([service.isRefused, cluster.notes], [true, []]);
  addToFile('[bgp]\nasn = 64512\n');
  cluster.isHolder = true;
  service.apply();
  assert.deepEqual([service.isRefused, cluster.notes], [false, []]);
  await service.close();
});

test('a ConfigMap that is missing, has no lbd.toml or is unreachable changes nothing', async (context) => {
  const { service, cluster, taken, offer } = await serviceOn(context);
  offer(POOL);
  const { revision } = service.status();
  cluster.found = { kind: 'missing' };
  service.check();
  assert.match(
    service.configProblems()[0]?.text ?? '',
    new RegExp(` does not exist: lbd continues with revision ${revision}$`),
  );
  offer(undefined);
  assert.match(
    service.configProblems()[0]?.text ?? '',
    /expected an entry "lbd\.toml" in its data, got none$/,
  );
  offer('');
  assert.match(
    service.configProblems()[0]?.text ?? '',
    /expected at least one table such as \[\[pool\]\], got none$/,
  );
  cluster.found = {
    kind: 'unread',
    why: 'list configmaps: forbidden: User "system:serviceaccount:lb:lbd" cannot',
  };
  service.check();
  assert.match(
    service.configProblems()[0]?.remedy ?? '',
    /create rolebinding lbd-config .*--user=system:serviceaccount:lb:lbd$/,
  );
  cluster.reachable = false;
  assert.notEqual(service.configProblems()[0]?.code, 'config-map-unread');
  assert.deepEqual([taken, service.status().revision], [['shop,own'], revision]);
  await service.close();
});

test('a ConfigMap without lbd.toml is rejected, and reported once, on a host that has no revision yet', async (context) => {
  const { service, cluster, taken, offer } = await serviceOn(context);
  cluster.isHolder = true;
  offer(undefined);
  offer(undefined);
  assert.match(
    service.configProblems()[0]?.text ?? '',
    /expected an entry "lbd\.toml" in its data, got none$/,
  );
  assert.deepEqual(
    cluster.notes.map(({ reason }) => reason),
    ['ConfigurationRefused'],
  );
  offer(POOL);
  assert.deepEqual([taken, service.configProblems()], [['shop,own'], []]);
  await service.close();
});

test('the refusal of a ConfigMap with a misnamed entry names that entry', async (context) => {
  const { service, cluster, offer } = await serviceOn(context);
  cluster.isHolder = true;
  offer(undefined, { 'config.toml': POOL });
  assert.deepEqual(
    service.configProblems().map(({ code }) => code),
    ['config-map-refused'],
  );
  for (const text of [service.configProblems()[0]?.text, cluster.notes[0]?.note])
    assert.match(text ?? '', /expected an entry "lbd\.toml" in its data, got "config\.toml"; rename it$/);
  await service.close();
});

test('an entry that lbd ignores is a warning until it is removed, and a new one with settings is refused', async (context) => {
  const { service, offer, source } = await serviceOn(context);
  offer(POOL);
  offer(POOL, { owner: 'network team' });
  const [warning] = source.loaded.warnings.map(formatProblem);
  assert.match(warning ?? '', /^ConfigMap kube-system\/lbd: warning: the entry "owner" has no effect/);
  offer(POOL, { 'rules.toml': '# none yet\n', 'metallb.yaml': 'kind: List\n' });
  assert.deepEqual([service.isRefused, source.loaded.warnings.length], [false, 2]);
  offer(POOL, { 'rules.toml': POOL });
  assert.deepEqual([service.isRefused, source.loaded.config.suspendedPools], [true, undefined]);
  offer(POOL);
  assert.deepEqual([service.isRefused, source.loaded.warnings], [false, []]);
  await service.close();
});

test('an entry with settings that a start finds next to the saved text suspends all pools', async (context) => {
  const { service, offer, source } = await serviceOn(context);
  source.tryApply(POOL);
  offer(POOL, { 'rules.toml': POOL });
  assert.deepEqual([service.isRefused, source.loaded.config.suspendedPools], [false, ['shop', 'own']]);
  offer(POOL, { 'more.toml': POOL, 'rules.toml': POOL });
  assert.equal(service.isRefused, true);
  await service.close();
});

test('a ConfigMap that is created with a misreading is refused', async (context) => {
  const { service, cluster, taken, offer } = await serviceOn(context);
  cluster.found = { kind: 'missing' };
  service.check();
  offer(`${POOL}max_leases = 4\n`);
  assert.deepEqual([taken, service.isRefused], [[], true]);
  await service.close();
});

test('the remedy for a ConfigMap of the chart is a Helm upgrade', async (context) => {
  const { service, offer } = await serviceOn(context);
  const remedyFor = (release: string) => {
    const annotations = { 'meta.helm.sh/release-name': release, 'meta.helm.sh/release-namespace': 'net' };
    offer('[[pool]', {}, { labels: { 'app.kubernetes.io/managed-by': 'Helm' }, annotations });
    return service.configProblems()[0]?.remedy;
  };
  assert.equal(remedyFor('edge'), 'helm upgrade edge CHART --namespace net --values FILE');
  assert.equal(remedyFor('two words'), 'helm upgrade RELEASE CHART --namespace net --values FILE');
  await service.close();
});
