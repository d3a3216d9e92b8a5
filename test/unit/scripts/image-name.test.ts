import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { withPublishedImage } from '../../../scripts/packages/image-name.ts';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

const ROOT = join(import.meta.dirname, '../../..');
const VALUES = readFileSync(join(ROOT, 'packaging/helm/lbd/values.yaml'), 'utf8');

test('a registry prefix changes only the repository in the values of the packed chart', (t) => {
  const options = { cwd: ROOT, encoding: 'utf8', stdio: 'pipe' } as const;
  const args = ['--output', temporaryDirectory(t), '--registry-prefix', 'registry.example:5000/team'];
  const chart = execFileSync(process.execPath, ['scripts/build-chart.ts', ...args], options).trim();
  assert.equal(
    execFileSync('tar', ['-xOf', chart, 'lbd/values.yaml'], options),
    VALUES.replace(/^ {2}repository: .*/m, '  repository: registry.example:5000/team/lbd'),
  );
});

test('withPublishedImage() refuses a prefix that names no registry', () => {
  for (const prefix of ['', 'team', 'https://registry.example', 'registry.example/', 'registry.example/Team'])
    assert.throws(() => withPublishedImage(VALUES, prefix), /expected a registry prefix/, prefix);
});

test('withPublishedImage() refuses values that lack the line', () => {
  assert.throws(() => withPublishedImage('image: {}\n', 'registry.example'), /once in values\.yaml/);
});
