/** `make docs`: writes the reference pages, and the files of the chart, that are generated from the source. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { CHART_DIRECTORY, generatedChartFiles } from './helm/generated-files.ts';
import { generatedPages } from './reference/pages.ts';

const ROOT = join(import.meta.dirname, '..');

for (const [path, text] of generatedPages()) writeFileSync(join(ROOT, path), text);
for (const [path, text] of generatedChartFiles()) writeFileSync(join(ROOT, CHART_DIRECTORY, path), text);
