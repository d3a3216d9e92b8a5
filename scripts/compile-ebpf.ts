/**
 * Compiles each `NAME.bpf.c` to `NAME.bpf.ts`, which is committed, so that building lbd needs no clang. A source has at most one function
 * in each of `SECTIONS`, no global data and no headers of its own. It refers to maps by index, so loading it needs no relocations.
 */

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

const ROOT = join(import.meta.dirname, '..');
/** The ELF section of each export. */
const SECTIONS = { INSTRUCTIONS: '.text', EGRESS_INSTRUCTIONS: 'egress' };

export function ebpfSources(): readonly string[] {
  return globSync('{src,test}/**/*.bpf.c', { cwd: ROOT }).map((path) => join(ROOT, path));
}

export function modulePathOf(source: string): string {
  return source.replace(/\.c$/, '.ts');
}

/** The first line of the compiled module. Its hash shows without a compiler whether the source has changed since. */
export function headerOf(source: string): string {
  const hash = createHash('sha256').update(readFileSync(source)).digest('hex');
  return `// "make ebpf" compiled this from ${basename(source)}, SHA-256 ${hash}\n`;
}

export function compileModule(source: string): string {
  const machine = execFileSync('cc', ['-dumpmachine'], { encoding: 'utf8' }).trim();
  const flags = [
    '-O2',
    '-Wall',
    '-Wextra',
    '-Werror',
    '-target',
    'bpfel',
    '-mcpu=v3',
    `-I/usr/include/${machine}`,
  ];
  const object = execFileSync('clang-19', [...flags, '-c', source, '-o', '-']);
  const programs = Object.entries(SECTIONS).map(([name, section]) => {
    const code = execFileSync('llvm-objcopy-19', ['-O', 'binary', '-j', section, '-', '-'], {
      input: object,
    });
    const lines = code.toString('hex').match(/.{1,96}/g);
    return lines === null ? '' : `export const ${name} = \`\n${lines.join('\n')}\n\`;\n`;
  });
  return headerOf(source) + programs.join('');
}

if (import.meta.main)
  for (const source of ebpfSources()) writeFileSync(modulePathOf(source), compileModule(source));
