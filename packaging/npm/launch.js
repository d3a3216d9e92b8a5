// @ts-check
// Checks what the commands of the npm package need. npm only warns about an old Node.js, so this file must load on any version.

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** @param {'lbd' | 'lbctl' | 'kubectl-lbd'} program */
export async function launch(program) {
  const obstacle = findObstacle();
  if (obstacle !== undefined) {
    console.error(`${program}: ${obstacle}`);
    process.exit(1);
  }
  process.argv.splice(2, 0, program);
  await import('./start.js');
}

function findObstacle() {
  const { engines } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
  const minMajor = Number(engines.node.replace('>=', ''));
  if (Number.parseInt(process.versions.node, 10) < minMajor)
    return `needs Node.js ${minMajor} or later, but ${process.execPath} is ${process.versions.node}`;
  // `npx .` and `npm link` run the commands in a clone without installing anything. The npm package has no Makefile.
  if (existsSync(join(ROOT, 'Makefile')) && !existsSync(join(ROOT, 'node_modules/commander')))
    return `this clone has no dependencies yet. Run "npm install" in ${ROOT}`;
  return undefined;
}
