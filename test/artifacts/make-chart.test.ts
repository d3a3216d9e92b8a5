import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { globSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { semanticVersion, treeVersion } from '../../scripts/version.ts';
import { at, find, NO_HELM, ONE_POOL, render } from '../support/helm.ts';
import { helmSteps } from '../support/quick-start.ts';
import { skipWithout } from './support/built.ts';

const ROOT = join(import.meta.dirname, '../..');
const OUTPUT = join(ROOT, 'build/chart');

test("make chart leaves only this version's image and chart, one for each wildcard of the quick start", {
  skip: NO_HELM || skipWithout('mksquashfs'),
}, async () => {
  mkdirSync(OUTPUT, { recursive: true });
  for (const name of ['lbd-0.0.1.tgz', 'lbd-0.0.1-image-amd64.tar']) writeFileSync(join(OUTPUT, name), '');

  const env = { ...process.env, MAKEFLAGS: '', MAKELEVEL: '' };
  execFileSync('make', ['chart'], { cwd: ROOT, env, stdio: 'pipe' });

  const tag = semanticVersion(treeVersion());
  const image = join(OUTPUT, `lbd-${treeVersion()}-image-${process.arch.replace('x64', 'amd64')}.tar`);
  const chart = join(OUTPUT, `lbd-${tag}.tgz`);
  const patterns = helmSteps().flatMap((command) => command.match(/build\/\S+/g) ?? []);
  assert.deepEqual(
    patterns.map((pattern) => globSync(join(ROOT, pattern))),
    [[image], [chart]],
  );
  assert.equal(readdirSync(OUTPUT).length, 2);
  const installer = find(await render({ config: ONE_POOL }, [], chart), 'DaemonSet');
  const index = execFileSync('tar', ['-xOf', image, 'index.json'], { encoding: 'utf8' });
  assert.ok(index.includes(`"${at(installer, 'spec.template.spec.containers.0.image')}"`), index);
});
