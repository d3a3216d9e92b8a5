import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { MANUAL_VERSION } from '../artifacts/support/manual.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { NO_RELEASED, RELEASED } from '../support/released.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import {
  buildReleasedRepository,
  buildRepository,
  INSTALL_COMMANDS,
  type Repository,
  serveRepository,
} from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import { Session, Traffic } from './support/session.ts';
import {
  assertRemoved,
  CONFIG,
  changesSince,
  holdsBoth,
  mainPid,
  ROUTED,
  readyAgain,
  registerNode,
  seconds,
  serveRouted,
  survey,
  VIP,
} from './support/story.ts';

const NO_OLDER = SKIP || NO_RELEASED;
const APT_TIMEOUT_MS = 300_000;

/** The remains of a removed package: the configuration, lbd's state, its users and groups, and dpkg's records. */
const KEPT = [
  /^(file \S+ \S+|content \w+) +\/etc\/lbd(\.toml|\.d|\.d\/routed\.toml|\/kubeconfig)?$/,
  /^(file \S+ \S+|content \w+) +\/etc\/ufw(\/applications\.d(\/lbd)?)?$/,
  /^file \S+ \S+ \/var\/lib\/lbd(\/[a-z-]+\.json|\/host-lock)?$/,
  /^file \S+ \S+ \/etc\/systemd\/system\/multi-user\.target\.wants\/lbd\.service$/,
  /^file \S+ \S+ \/var\/lib\/systemd\/deb-systemd-helper-enabled(\/.*)?$/,
  /^(passwd|shadow|group|gshadow) (lbd|lbctl):/,
  /^package lbd deinstall ok config-files$/,
  // The unit stays enabled, as with any Debian package, so systemd still knows its name.
  /^unit lbd\.service +not-found /,
];

/** An older package with state and an edited configuration, through upgrade, removal and purge. */
describe('the package', { skip: SKIP }, () => {
  let session: Session;
  let machine: Machine;
  let current: Repository;
  let untouched: ReadonlySet<string>;

  before(async () => {
    current = await buildRepository(MANUAL_VERSION);
    const first = NO_OLDER === false ? await buildReleasedRepository() : current;
    const lab = await MachineLab.start();
    try {
      machine = lab.machine();
      untouched = await survey(machine);
      const stopServing = await serveRepository(lab.lab, first);
      await machine.type(INSTALL_COMMANDS, { timeoutMs: APT_TIMEOUT_MS });
      await stopServing();
      session = await Session.begin(lab);
    } catch (error) {
      await lab.close();
      throw error;
    }
  });
  beforeEach(() => session.mark());
  after(() => session?.lab.close());

  /** Runs the README's commands before `apt install lbd`, with the repository of the current package. Returns that last step. */
  async function prepareInstall(): Promise<() => Promise<void>> {
    const stopServing = await serveRepository(session.lab.lab, current);
    // Either repository may have been signed first, and apt refuses a repository that is older than its last one.
    await machine.run('rm -rf /var/lib/apt/lists/lab-server*');
    await machine.type(INSTALL_COMMANDS.slice(0, -1), { timeoutMs: APT_TIMEOUT_MS });
    return async () => {
      await machine.run(`${INSTALL_COMMANDS.at(-1)} </dev/null`, { timeoutMs: APT_TIMEOUT_MS });
      await stopServing();
    };
  }

  /** The current state of the machine, without the files for apt that the README tells the administrator to write. */
  async function surveyed(): Promise<ReadonlySet<string>> {
    await machine.run('rm /etc/apt/sources.list.d/lbd.list /usr/share/keyrings/lbd.gpg');
    return survey(machine);
  }

  test('upgrades from the last release under traffic without a lost request, and uses the saved state while the API server is down', {
    skip: NO_OLDER,
  }, async (t) => {
    assert.match(await machine.output('lbd version'), new RegExp(RELEASED.slice(0, 12)));
    await machine.waitFor('cat /var/lib/lbd/services.json', {
      describe: 'the Service among those that the older lbd remembers',
      predicate: (text) => text.includes(VIP),
    });
    const install = await prepareInstall();
    const { lab } = session.lab;
    const away = await lab.segment().drop({ from: lab.host('server'), match: 'tcp sport 6443' });
    const traffic = await Traffic.start(session);
    const pid = await mainPid(machine);
    const startedAt = labTimeMs();
    await install();
    await readyAgain(machine, pid);
    t.diagnostic(`apt install took ${seconds(startedAt)}`);
    await machine.waitFor('lbctl status', {
      describe: 'the Service announced, without an API server',
      predicate: (text) =>
        /default\/web +10\.77\.0\.200 +announced/.test(text) && !/API server .* reachable,/.test(text),
    });
    const { answered, slowestMs, lost } = await traffic.stop();
    t.diagnostic(`${answered} requests, the slowest ${slowestMs} ms`);
    t.diagnostic(`longest time without an ARP answer: ${await session.neverGone()} ms`);
    await away.remove();
    assert.deepEqual(lost, []);
    assert.equal(await installedVersion(), MANUAL_VERSION);
    assert.doesNotMatch(await machine.output('lbd version'), new RegExp(RELEASED.slice(0, 12)));
    assert.equal(await machine.output('cat /etc/lbd.toml'), CONFIG.trimEnd());
  });

  test('keeps configuration and state when removed with a layer 2 VIP and a routed VIP in use, and serves both after a new install', async (t) => {
    await registerNode(session.lab, machine);
    await serveRouted(session.lab, machine);
    const startedAt = labTimeMs();
    await machine.run('apt-get remove -y lbd', { timeoutMs: APT_TIMEOUT_MS });
    t.diagnostic(`apt-get remove took ${seconds(startedAt)}`);
    await assertRemoved(machine, VIP);
    await assertRemoved(machine, ROUTED.ip);
    const { added, gone } = changesSince(untouched, await surveyed());
    assert.deepEqual(gone, []);
    assert.deepEqual(
      added.filter((line) => !KEPT.some((kept) => kept.test(line))),
      [],
    );
    assert.equal(await machine.output('cat /etc/lbd.toml'), CONFIG.trimEnd());
    const install = await prepareInstall();
    await install();
    await holdsBoth(machine);
  });

  test('leaves nothing when purged with a layer 2 VIP and a routed VIP in use', async (t) => {
    const startedAt = labTimeMs();
    await machine.run('apt-get purge -y lbd', { timeoutMs: APT_TIMEOUT_MS });
    t.diagnostic(`apt-get purge took ${seconds(startedAt)}`);
    await assertRemoved(machine, VIP);
    await assertRemoved(machine, ROUTED.ip);
    assert.deepEqual(changesSince(untouched, await surveyed()), { added: [], gone: [] });
  });

  function installedVersion(): Promise<string> {
    return machine.output(`dpkg-query --show --showformat '\${Version}' lbd`);
  }
});
