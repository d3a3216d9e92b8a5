/**
 * Packs the Helm chart, without Helm: `node scripts/build-chart.ts [--version V] [--output DIRECTORY] [--registry-prefix PREFIX]`.
 * Prints its path. With a prefix, the chart's default image is PREFIX/lbd.
 */

import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageDate } from './debian/date.ts';
import { CHART_DIRECTORY, generatedChartFiles } from './helm/generated-files.ts';
import { withPublishedImage } from './packages/image-name.ts';
import { makePackage, REPRODUCIBLE_TAR } from './packages/pack.ts';
import { PRODUCT_OPTIONS } from './packages/product.ts';
import { semanticVersion, treeVersion } from './version.ts';

process.chdir(join(import.meta.dirname, '..'));
main();

function main(): void {
  const { values: options } = parseArgs({
    options: {
      version: PRODUCT_OPTIONS.version,
      output: PRODUCT_OPTIONS.output,
      'registry-prefix': { type: 'string' },
    },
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
      const prefix = options['registry-prefix'];
      const values = join(chart, 'values.yaml');
      if (prefix !== undefined)
        writeFileSync(values, withPublishedImage(readFileSync(values, 'utf8'), prefix));
    },
    pack: (stage, file) => {
      const format = [...REPRODUCIBLE_TAR, '--mode=u=rwX,go=rX,a-s', '-I', 'gzip -n -9'];
      execFileSync('tar', ['-c', '-f', file, ...format, '-C', stage, 'lbd'], { stdio: 'inherit' });
    },
  });
  console.log(output);
}
