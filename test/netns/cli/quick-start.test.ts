import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setEndpoints } from '../../support/endpoints.ts';
import { FreshHost, untilAnswered } from '../../support/fresh-host.ts';
import { createLab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { furtherHost, podsOnControlPlane, quickStart, shownStatus } from '../../support/quick-start.ts';
import { NO_SERVICE_GROUP } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';
import { readmeAnswers, readmeTranscript } from '../../vm/support/readme.ts';

/** The labels and the taint that kubeadm sets on control plane nodes. */
const LABELS = {
  'node-role.kubernetes.io/control-plane': '',
  'node.kubernetes.io/exclude-from-external-load-balancers': '',
};
const TAINT = { key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' };
/** An older Service has the first address of the pool, as that of Traefik on k3s. */
const SECOND = '10.0.0.201';
/** Commands to skip: the lab already has the program, and has no container runtime. */
const ELSEWHERE = /^(apt|make) |^kubectl (create deployment|rollout) /;
/** The lab gives them the addresses of the manual. */
const NODES = ['node1', 'node2', 'node3'];

test("the README's quick start yields a reachable VIP on a kubeadm control plane node, two hosts join it, and the status is as shown", {
  skip: SKIP || NO_SERVICE_GROUP,
}, async () => {
  await using lab = await createLab({
    segments: { net: { v4: '10.0.0.0/24' } },
    hosts: { node1: {}, node2: {}, node3: {}, api: {} },
  });
  const server = await lab.startApiServer();
  const [first, ...others] = await Promise.all(NODES.map((name) => FreshHost.install(lab, name)));
  assert.ok(first);
  const { host } = first;
  await lab.api.expect('POST', '/api/v1/nodes', {
    apiVersion: 'v1',
    kind: 'Node',
    metadata: { name: 'node1', labels: LABELS },
    spec: { taints: [TAINT] },
  });
  await host.writeFile('/etc/kubernetes/admin.conf', await server.kubeconfig('admin'));
  await Promise.all(NODES.map((name) => serveWeb(lab.host(name))));

  await lab.api.createService({ name: 'traefik' });
  const { stdout } = await host.run(['sh', '-c', podsOnControlPlane()]);
  assert.equal(stdout, 'node/node1 untainted\n');

  const exports: string[] = [];
  let said = '';
  for (const command of quickStart()) {
    if (ELSEWHERE.test(command)) continue;
    if (command.startsWith('export ')) exports.push(command);
    else if (command === 'lbctl setup') {
      await finished(first, ['setup'], `${readmeAnswers(command, {}).join('\n')}\n`);
    } else {
      const argv = ['bash', '-c', [...exports, command].join('\n')];
      if (command.startsWith('curl ')) {
        await lab.api.waitForAddresses('web');
        said = await untilAnswered(host, argv);
      } else await host.run(argv);
    }
  }
  assert.equal(said, SECOND);

  for (const name of NODES.slice(1)) await lab.api.expect('POST', '/api/v1/nodes', { metadata: { name } });
  const invite = await first.spawnLbctl(['invite', '--hosts', '2']);
  const code = await invite.waitForLine(/^ {2}[0-9A-Z]{4}(?:-[0-9A-Z]{4}){3}$/);
  const [, join = '', ...more] = furtherHost();
  assert.deepEqual(more, []);
  const args = join.split(' ').slice(1);
  for (const other of others) {
    await finished(other, args, `${code}\n`);
  }
  assert.equal((await invite.exit).code, 0);
  // The label of the first host keeps addresses away from it, so another one answers now.
  await waitFor(async () => /^node[23]$/.test((await ownerOf(SECOND, first.lbd)) ?? ''), {
    describe: 'an owner without the label',
  });
  assert.equal(await untilAnswered(lab.host('api'), ['curl', '-s', `http://${SECOND}/`]), SECOND);

  // The README's cluster has only the one Service, and its API server runs on the first node.
  await lab.kubectl(['delete', 'service', 'traefik']);
  await setEndpoints(lab.api, 'web', [host]);
  await waitFor(
    async () => {
      const printed = (await first.lbctl(['status'])).stdout
        .replace(SECOND, '10.0.0.200')
        .replace(server.url, 'https://10.0.0.11:6443');
      assert.equal(withoutChance(printed), withoutChance(shownStatus()));
      return true;
    },
    { describe: "the README's status" },
  );
});

/** A status without what differs between runs: the build, the process, ages, the digest, and which worker was elected. */
function withoutChance(status: string): string {
  return status
    .replace(/^( +lbd +)\S+ \(.*\), pid \d+/m, '$1BUILD')
    .replaceAll(/\b(?:\d+[ms])+\b/g, 'AGE')
    .replace(/\(digest [\da-f]{8,}\)/, '(DIGEST)')
    .replaceAll(/node[23]/g, 'WORKER');
}

test('docs/quick-start.md shows what lbctl setup prints', { skip: SKIP || NO_SERVICE_GROUP }, async () => {
  const segments = { net: { v6: null } };
  await using lab = await createLab({ segments, hosts: { api: {}, h1: {} } });
  const server = await lab.startApiServer();
  const first = await FreshHost.install(lab, 'h1');
  await first.host.writeFile('/etc/kubernetes/admin.conf', await server.kubeconfig('admin'));
  const substitutions = {
    apiServer: server.url,
    pool: '10.77.0.200-10.77.0.220',
    subnet: '10.77.0.0/24',
    host: first.host.ip,
  };
  const typed = readmeAnswers('lbctl setup', substitutions).map((answer) => `${answer}\n`);
  assert.equal(typed.length, 6);
  const said = await finished(first, ['setup'], typed.join(''));
  const shown = readmeTranscript('lbctl setup', substitutions);
  const [questions = '', commands = ''] = shown.split('\nThese commands ');
  for (const [, question = ''] of questions.matchAll(/^(.+ \[).*\]:/gm))
    assert.ok(said.includes(question), question);
  assert.ok(said.includes(`\nThese commands ${commands.trimEnd()}`), said);

  assert.match(await first.check(), /\nno errors\n$/);
});

/** Runs a command that starts lbd on a terminal, with the given typed input. Resolves with the terminal's output. */
async function finished(host: FreshHost, args: readonly string[], typed: string): Promise<string> {
  const [{ code, stdout }] = await Promise.all([host.lbctl(args, { typed }), host.serveStart()]);
  assert.equal(code, 0, stdout);
  return stdout.replaceAll('\r', '');
}

async function ownerOf(address: string, lbd: Lbd): Promise<string | undefined> {
  const { election } = await lbd.status();
  return election?.owners.find(({ ip }) => ip === address)?.owner;
}

/** A pod that every host reaches. */
async function serveWeb(host: LabHost): Promise<void> {
  const program =
    "require('node:http').createServer((request, response) => response.end(request.socket.localAddress)).listen(80, '0.0.0.0', () => console.log('listening'))";
  const web = await host.spawn([process.execPath, '-e', program]);
  await web.waitForLine(/listening/);
}
