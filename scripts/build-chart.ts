/** Packs the Helm chart, without Helm: `node scripts/build-chart.ts [--version V] [--output DIRECTORY]`. Prints its path. */

import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageDate } from './debian/date.ts';
import { CHART_DIRECTORY, generatedChartFiles } from './helm/generated-files.ts';
import { makePackage, REPRODUCIBLE_TAR } from './packages/pack.ts';
import { PRODUCT_OPTIONS } from './packages/product.ts';
import { semanticVersion, treeVersion } from './version.ts';

process.chdir(join(import.meta.dirname, '..'));
main();

function main(): void {
  const { values: options } = parseArgs({
    options: { version: PRODUCT_OPTIONS.version, output: PRODUCT_OPTIONS.output },
  });
  const version = semanticVersion(options.version ?? treeVersion());
  // The name that `helm package` would give it.
  const output = join(options.output, `lbd-${version}.tgz`);
  makePackage({
    output,
    epoch: packageDate(process.env),
    parameters: [],
    fill: (stage) => {
      const chart = join(stage, 'lbd');
      cpSync(CHART_DIRECTORY, chart, { recursive: true });
      copyFileSync('LICENSE', join(chart, 'LICENSE'));
      for (const [path, text] of generatedChartFiles(version)) writeFileSync(join(chart, path), text);
    },
    pack: (stage, file) => {
      const format = [...REPRODUCIBLE_TAR, '--mode=u=rwX,go=rX,a-s', '-I', 'gzip -n -9'];
      execFileSync('tar', ['-c', '-f', file, ...format, '-C', stage, 'lbd'], { stdio: 'inherit' });
    },
  });
  console.log(output);
}
