import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { load } from 'js-yaml';
import { CHART_DIRECTORY, generatedChartFiles } from '../../../scripts/helm/generated-files.ts';
import { IMAGE_REPOSITORY } from '../../../scripts/packages/image-name.ts';
import { ROOT } from '../docs/pages.ts';

const CHART = join(ROOT, CHART_DIRECTORY);
const read = (path: string): string => readFileSync(join(CHART, path), 'utf8');

test("the chart's generated files are current", () => {
  const outdated = [...generatedChartFiles()].flatMap(([path, text]) => (read(path) === text ? [] : path));
  assert.deepEqual(outdated, [], `run "make docs" to update ${outdated.join(', ')}`);
});

test('the default image is the one that containerd imports', () => {
  assert.equal(
    (load(read('values.yaml')) as { image: { repository: string } }).image.repository,
    IMAGE_REPOSITORY,
  );
});

test('no template depends on the cluster, the time, the revision or chance', () => {
  const impure =
    /\b(?:lookup|now|date\w*|rand\w+|uuidv4|shuffle|gen[A-Z]\w+|getHostByName|Release\.(?:Revision|Is\w+))\b/;
  const files = globSync('templates/*', { cwd: CHART });
  assert.ok(files.length > 5);
  for (const file of files)
    for (const [action] of read(file).matchAll(/\{\{(?!-? ?\/\*).*?\}\}/gs))
      assert.doesNotMatch(action, impure, file);
});

test('packing gives the same bytes under any umask, with the version as SemVer', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-chart-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [first = '', second = ''] = ['022', '077'].map((umask) => {
    const command = [
      process.execPath,
      join(ROOT, 'scripts/build-chart.ts'),
      '--version',
      '1.2.3~rc1',
      '--output',
      join(directory, umask),
    ];
    return execFileSync('sh', ['-c', `umask ${umask}; exec "$@"`, 'sh', ...command], {
      encoding: 'utf8',
      stdio: 'pipe',
    }).trim();
  });
  assert.equal(basename(first), 'lbd-1.2.3-rc1.tgz');
  assert.ok(readFileSync(first).equals(readFileSync(second)));
  const metadata = execFileSync('tar', ['-xOf', first, 'lbd/Chart.yaml'], { encoding: 'utf8' });
  assert.partialDeepStrictEqual(load(metadata), { version: '1.2.3-rc1', appVersion: '1.2.3-rc1' });
});
