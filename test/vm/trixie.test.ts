import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { Prober } from '../support/clients/prober.ts';
import type { RunResult } from '../support/lab/lab-process.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { imageObstacle } from './support/image.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { APT_COMMANDS, makeRepositoryAsTyped, serveRepository } from './support/package.ts';
import {
  type Command,
  Reader,
  readmeAnswers,
  readmeTranscript,
  type Substitutions,
} from './support/readme.ts';
import { SKIP } from './support/requirements.ts';
import {
  ADMIN_KUBECONFIG,
  assertRemoved,
  changesSince,
  journalHas,
  mainPid,
  makeControlPlane,
  PROBE_MS,
  ROUTED,
  readyAgain,
  seconds,
  serveRouted,
  startWebServer,
  survey,
  VIP,
  watchAddresses,
} from './support/story.ts';

const TYPE_TIMEOUT_MS = 300_000;

/**
 * The life of lbd on one machine, as tests that build on each other. They run exactly the manual's commands until the
 * address answers, then kill lbd, add a routed VIP, and purge the package.
 */
describe('lbd on a machine with trixie', { skip: SKIP || (await imageObstacle('trixie')) }, () => {
  let lab: MachineLab;
  let machine: Machine;
  let reader: Reader;
  let prober: Prober;
  let untouched: ReadonlySet<string>;
  let substitutions: Substitutions;

  before(async () => {
    lab = await MachineLab.start({ suite: 'trixie' });
    machine = lab.machine();
    await makeControlPlane(lab, machine);
    await startWebServer(machine);
    substitutions = {
      apiServer: lab.lab.apiServer.url,
      pool: '10.77.0.200-10.77.0.220',
      subnet: '10.77.0.0/24',
      host: machine.ip,
      address: VIP,
    };
    reader = new Reader(substitutions, (command) => type(lab, command, substitutions));
    // The package is built outside of the machine.
    [untouched] = await Promise.all([survey(machine), buildAndServeRepository(lab)]);
  });
  afterEach(async (t) => {
    if ('passed' in t && !t.passed) console.log(await machine.journal());
  });
  after(() => lab?.close());

  test('is installed by apt, does not start without a configuration, and prints the next steps', async (t) => {
    const startedAt = labTimeMs();
    let said = '';
    for (const command of APT_COMMANDS)
      said = (await machine.run(command, { timeoutMs: TYPE_TIMEOUT_MS })).stdout;
    t.diagnostic(`apt update and apt install took ${seconds(startedAt)}`);
    assert.match(said, /systemctl enable --now lbd/);
    assert.equal(await mainPid(machine), 0);
    assert.match(await machine.output('lbd version'), /^lbd \d+\.\d+\.\d+/);
  });

  test('serves an address for a Service after lbctl setup, with the answers that the page shows', async (t) => {
    const startedAt = labTimeMs();
    const said = await reader.typeUntil('lbctl setup');
    t.diagnostic(`lbctl setup took ${seconds(startedAt)}`);
    const [, commands = ''] = readmeTranscript('lbctl setup', substitutions).split('\nThese commands ');
    assert.ok(said.replaceAll('\r', '').includes(`\nThese commands ${commands.trimEnd()}`), said);
    assert.equal(await machine.output('systemctl is-enabled lbd'), 'enabled');
    const checked = await reader.typeUntil('lbctl check');
    assert.match(checked, /\nno errors\n$/);
    t.diagnostic(`the unit was started and ready in ${await startedInMs(machine)} ms by the machine's clock`);

    prober = await Prober.start(lab.client, { addresses: [VIP], intervalMs: PROBE_MS });
    await reader.typeUntil('kubectl create service');
    const answer = await prober.firstAnswer(VIP, { timeoutMs: 180_000 });
    assert.equal(answer.mac, machine.mac);
    assert.match(await reader.typeUntil('kubectl get service'), /^web +LoadBalancer .* 10\.77\.0\.200 /m);
    assert.match(await reader.typeUntil('lbctl status'), /^default\/web +10\.77\.0\.200 +announced +eth0/m);
    assert.match(await reader.typeUntil('ip addr'), /inet 10\.77\.0\.200 peer .* eth0\n/);
    assert.equal(await reader.typeUntil('curl'), `${machine.name}\n`);
    assert.deepEqual(reader.left, []);
  });

  test('restarts when killed, and its addresses stay', async (t) => {
    const deleted = await watchAddresses(machine);
    const before = await mainPid(machine);
    const killedAt = labTimeMs();
    const upAt = Number(await machine.output('systemctl kill -s KILL lbd; cut -d " " -f 1 /proc/uptime'));
    await readyAgain(machine, before);
    const tookMs = (await unitTimeMs(machine, 'ActiveEnter')) - upAt * 1_000;
    t.diagnostic(
      `killed and ready again in ${seconds(killedAt)}, by the machine's clock in ${Math.round(tookMs)} ms`,
    );
    const gapMs = Math.round(
      prober.longestGap(VIP, { fromMs: killedAt, toMs: labTimeMs() })?.ms ?? Number.POSITIVE_INFINITY,
    );
    t.diagnostic(`longest time without an answer: ${gapMs} ms`);
    assert.deepEqual(await deleted(), []);
    assert.deepEqual(prober.duplicates(VIP), { probes: 0, overlapMs: 0 });
    await journalHas(machine, /is announced .*\(kept from before a restart\)/);
    const story = await machine.output(`journalctl --no-pager -o cat -b -u lbd LBD_ADDRESS=${VIP}`);
    assert.match(story, /is announced/, 'journald finds the events of an address');
    // lbd finds its address by a tag in the kernel, which an `ip` of 2022 does not show.
    assert.match(await machine.output(`ip -o addr show dev eth0 to ${VIP}`), / proto 0x6c /);
    await machine.run('systemctl stop watch-addresses');
  });

  test('is examined by lbctl doctor and lbctl support-bundle', async () => {
    const found = await machine.output('lbctl doctor', { mayFail: true });
    assert.match(
      found,
      /^WARNING +Service +lbd exited unexpectedly once in the last day: .*code=killed, status=9\/KILL/m,
    );
    await machine.run('lbctl support-bundle -o /tmp/bundle.tar.gz');
    const journal = "tar -xzOf /tmp/bundle.tar.gz --wildcards '*/journal.txt'";
    assert.match(await machine.output(journal), /is announced on eth0 \(added\)/);
    await machine.run('rm /tmp/bundle.tar.gz');
  });

  test('leaves nothing when purged with a layer 2 VIP and a routed VIP in use', async (t) => {
    await serveRouted(lab, machine);
    const startedAt = labTimeMs();
    await machine.run('apt-get purge -y lbd', { timeoutMs: TYPE_TIMEOUT_MS });
    t.diagnostic(`apt purge took ${seconds(startedAt)}`);
    await assertRemoved(machine, VIP);
    await assertRemoved(machine, ROUTED.ip);
    await machine.run('rm /etc/apt/sources.list.d/lbd.list /usr/share/keyrings/lbd.gpg');
    assert.deepEqual(changesSince(untouched, await survey(machine)), { added: [], gone: [] });
  });
});

/** The time from the unit's last start until READY=1. */
async function startedInMs(machine: Machine): Promise<number> {
  return Math.round((await unitTimeMs(machine, 'ActiveEnter')) - (await unitTimeMs(machine, 'InactiveExit')));
}

/** When the unit last had this state change, in ms since the boot. */
async function unitTimeMs(machine: Machine, change: 'ActiveEnter' | 'InactiveExit'): Promise<number> {
  const us = await machine.output(`systemctl show --property ${change}TimestampMonotonic --value lbd`);
  return Number(us) / 1_000;
}

async function buildAndServeRepository(lab: MachineLab): Promise<void> {
  const { directory } = await makeRepositoryAsTyped('make apt-repo');
  await serveRepository(lab.lab, { directory });
  // Set the machine's clock, which fell behind during the packing. apt refuses a signature from the future.
  await lab.machine().setClock();
}

/** Types a command of the quick start in its place, and answers questions as the page shows. */
async function type(
  lab: MachineLab,
  { place, text }: Command,
  substitutions: Substitutions,
): Promise<RunResult> {
  switch (place) {
    case 'host': {
      const answers = text === 'lbctl setup' ? readmeAnswers(text, substitutions) : undefined;
      const typed = answers?.map((answer) => `'${answer}'`).join(' ');
      const command =
        typed === undefined ? text : `printf '%s\\n' ${typed} | script -qec '${text}' /dev/null`;
      return lab.machine().run(command, { timeoutMs: TYPE_TIMEOUT_MS });
    }
    case 'kubectl':
      // The lab has no pods: a web server on the machine answers. test/cluster types these commands, too.
      if (/^kubectl (create deployment|rollout) /.test(text)) return lab.client.run(['true']);
      return lab.lab.apiServer.host.run(['bash', '-c', text], { env: { KUBECONFIG: ADMIN_KUBECONFIG } });
    case 'client':
      return lab.client.run(['bash', '-c', text]);
    default:
      throw new Error(`no place ${place satisfies never}`);
  }
}
