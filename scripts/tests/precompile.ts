import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { ROOT } from './suites.ts';

/**
 * Puts these modules and their imports into Node's compile cache, without running them.
 *
 * A process that misses even one TypeScript file in the cache loads the type stripper, which costs several times the start of Node.
 * And Node writes the cache only at a normal exit, so the programs of a lab, which are killed, would miss it at each start.
 */
export async function precompile(files: readonly string[]): Promise<void> {
  const imports = files.map((file) => `import ${JSON.stringify(`./${file}`)};`);
  // Node compiles all modules before it links them. This import makes the linking fail, so none of them runs.
  imports.push("import { missing } from 'node:os';");
  const node = spawn(process.execPath, ['--input-type=module'], {
    cwd: ROOT,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  node.stdin.end(imports.join('\n'));
  await once(node, 'exit');
}
