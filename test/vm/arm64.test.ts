/** lbd for arm64, built on this machine, with a kernel whose pages have 16 KiB, as on a Raspberry Pi 5. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { stripTypeScriptTypes } from 'node:module';
import { dirname, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { nodeFor } from '../../scripts/packages/cross.ts';
import { scratchDirectory } from '../artifacts/support/built.ts';
import { manualCommands } from '../artifacts/support/manual.ts';
import { ADDON_TESTS } from '../unit/sys/addon-tests.ts';
import { imageObstacle } from './support/image.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { REPOSITORY_URL, serveRepository } from './support/package.ts';
import { SKIP_ARM64 } from './support/requirements.ts';
import { configure, holds, serve, startWebServer, VIP } from './support/story.ts';

const ROOT = join(import.meta.dirname, '../..');
const VERSION = '0.1.0';
/** It measures milliseconds, for which an emulated machine is too slow. */
const MEASURES_TIME = 'test/unit/sys/sockets/pulse.test.ts';
/** Fewer random arguments. */
const QUICKER = 'LBD_TEST_RUNS=20';
const TIMEOUT_MS = 600_000;
/** The tests of the addon, and what they import. */
const SOURCES = ['{src/lib,src/sys,test/unit/sys,test/system/sys}/**/*.ts', 'test/support/{wait,level}.ts'];

describe('lbd for arm64 on a machine with pages of 16 KiB', {
  skip: SKIP_ARM64 || (await imageObstacle('trixie-arm64')),
}, () => {
  const releases = scratchDirectory();
  let lab: MachineLab;
  let machine: Machine;

  before(async () => {
    const directory = join(releases.path, VERSION);
    mkdirSync(directory);
    build(directory);
    packTests(directory);
    lab = await MachineLab.start({ suite: 'trixie-arm64' });
    machine = lab.machine();
    await serveRepository(lab.lab, { directory: releases.path });
    assert.equal(await machine.output('getconf PAGESIZE'), '16384');
  });
  after(async () => {
    await lab?.close();
    releases.remove();
  });

  test('install.sh of the archive installs lbd, as the manual says', async () => {
    const typed = manualCommands('Any other distribution', REPOSITORY_URL, VERSION);
    await machine.type([`set -e; ${typed.replaceAll('amd64', 'arm64')}`], { timeoutMs: TIMEOUT_MS });
    assert.match(await machine.output('lbd version'), /^lbd \d+\.\d+\.\d+/);
  });

  test('lbd check finds no error, and the daemon serves an address', async () => {
    await configure(lab, machine);
    await startWebServer(machine);
    assert.match(await machine.output('lbd check'), /\nno errors(, 1 warning)?$/);
    await machine.run('systemctl enable --now lbd');
    assert.equal(await serve(lab), VIP);
    await holds(machine, VIP);
    const { stdout } = await lab.client.run(['curl', '-s', `http://${VIP}/`]);
    assert.equal(stdout, `${machine.name}\n`);
    await machine.run('systemctl disable --now lbd');
  });

  test('the tests of the addon pass', async (t) => {
    await machine.run(
      `mkdir /srv/lbd && curl -fsS ${REPOSITORY_URL}/${VERSION}/tests.tar | tar -x -C /srv/lbd`,
    );
    for (const file of ADDON_TESTS.filter((name) => name !== MEASURES_TIME)) {
      const { stdout } = await machine.run(`cd /srv/lbd && ${QUICKER} ./node ${asJs(file)}`, {
        timeoutMs: TIMEOUT_MS,
      });
      const passed = Number(/^\S+ pass (\d+)$/m.exec(stdout)?.[1]);
      assert.ok(passed > 0, stdout);
      t.diagnostic(`${file}: ${passed} passed`);
    }
  });
});

/** Cross-builds lbd and packs its archive. `make release` of another test may do the same, so one waits for the other. */
function build(output: string): void {
  const arm = '--architecture arm64';
  const commands = [
    `scripts/build-native.mjs ${arm}`,
    `scripts/build-sea.mjs ${arm}`,
    `scripts/build-tarball.ts ${arm} --version ${VERSION} --level 1 --output ${output}`,
  ];
  const script = commands.map((command) => `'${process.execPath}' ${command}`).join(' && ');
  // With the lock of build/lbd, each `make` of another test would wait for this build.
  execFileSync('flock', ['.cache/binary-arm64.lock', 'nice', 'sh', '-c', script], {
    cwd: ROOT,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
}

/** Packs the tests of the addon with the Node.js and the addon for arm64. */
function packTests(output: string): void {
  // Strip the types here. In emulation, that takes seconds in each process and each worker.
  const stripped = join(output, 'stripped');
  for (const file of globSync(SOURCES, { cwd: ROOT })) {
    const target = join(stripped, asJs(file));
    mkdirSync(dirname(target), { recursive: true });
    writeFileSync(target, asJs(stripTypeScriptTypes(readFileSync(join(ROOT, file), 'utf8'))));
  }
  const packages = ['fast-check', 'pure-rand', 'ip-address', 'fastest-levenshtein', '@exodus/bytes'].map(
    (name) => `node_modules/${name}`,
  );
  const node = nodeFor('arm64');
  const moved = ['--transform', 's|^build/arm64/|build/|', '--transform', `s|^${node.slice(1)}$|node|`];
  const files = [
    'package.json',
    ...packages,
    'build/arm64/native/lbd_sys.node',
    node,
    '-C',
    stripped,
    'src',
    'test',
  ];
  execFileSync('tar', ['-cf', join(output, 'tests.tar'), ...moved, ...files], { cwd: ROOT, stdio: 'ignore' });
}

/** Changes `.ts` to `.js` at the end of a path, and of each quoted path in a source. */
function asJs(text: string): string {
  return text.replaceAll(/\.ts(?='|$)/g, '.js');
}
