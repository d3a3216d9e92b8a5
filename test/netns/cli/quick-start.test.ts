import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FreshHost, untilAnswered } from '../../support/fresh-host.ts';
import { createLab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { furtherHost, podsOnControlPlane, quickStart } from '../../support/quick-start.ts';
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
const SECOND = '10.77.0.246';
/** Commands to skip: the lab already has the program, and has no container runtime. */
const ELSEWHERE = /^(apt|make) |^kubectl (create deployment|rollout) /;
/** Takes each proposal. */
const ENTER = '\n'.repeat(6);

test("the README's quick start yields a reachable VIP on a kubeadm control plane node, and two hosts join it", {
  skip: SKIP,
}, async () => {
  await using lab = await createLab({ hosts: { api: {}, h1: {}, h2: {}, h3: {} } });
  const server = await lab.startApiServer();
  const [first, ...others] = await Promise.all(
    ['h1', 'h2', 'h3'].map((name) => FreshHost.install(lab, name)),
  );
  assert.ok(first);
  const { host } = first;
  await lab.api.expect('POST', '/api/v1/nodes', {
    apiVersion: 'v1',
    kind: 'Node',
    metadata: { name: 'h1', labels: LABELS },
    spec: { taints: [TAINT] },
  });
  await host.writeFile('/etc/kubernetes/admin.conf', await server.kubeconfig('admin'));
  await Promise.all(['h1', 'h2', 'h3'].map((name) => serveWeb(lab.host(name))));

  await lab.api.createService({ name: 'traefik' });
  const { stdout } = await host.run(['sh', '-c', podsOnControlPlane()]);
  assert.equal(stdout, 'node/h1 untainted\n');

  const exports: string[] = [];
  let said = '';
  for (const command of quickStart()) {
    if (ELSEWHERE.test(command)) continue;
    if (command.startsWith('export ')) exports.push(command);
    else if (command === 'lbctl setup') {
      await finished(first, ['setup'], ENTER);
    } else {
      const argv = ['bash', '-c', [...exports, command].join('\n')];
      if (command.startsWith('curl ')) {
        await lab.api.waitForAddresses('web');
        said = await untilAnswered(host, argv);
      } else await host.run(argv);
    }
  }
  assert.equal(said, SECOND);

  const invite = await first.spawnLbctl(['invite', '--hosts', '2']);
  const code = await invite.waitForLine(/^ {2}[0-9A-Z]{4}(?:-[0-9A-Z]{4}){3}$/);
  const [, join = '', ...more] = furtherHost();
  assert.deepEqual(more, []);
  const args = join.replace('10.0.0.11', host.ip).split(' ').slice(1);
  for (const other of others) {
    await finished(other, args, `${code}\n`);
  }
  assert.equal((await invite.exit).code, 0);
  // The label of the first host keeps addresses away from it, so another one answers now.
  await waitFor(async () => /^h[23]$/.test((await ownerOf(SECOND, first.lbd)) ?? ''), {
    describe: 'an owner without the label',
  });
  assert.equal(await untilAnswered(lab.host('api'), ['curl', '-s', `http://${SECOND}/`]), SECOND);
});

test('docs/quick-start.md shows what lbctl setup prints', { skip: SKIP }, async () => {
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
