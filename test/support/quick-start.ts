import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const README = fileURLToPath(new URL('../../README.md', import.meta.url));

/** The commands of the README's quick start, in their order and without comments; a here-document is part of its command. */
export function quickStart(): readonly string[] {
  const [setUp = '', serve = ''] = section().blocks;
  return [...commandsOf(setUp), ...commandsOf(serve)];
}

/** The commands of the quick start for each further host. */
export function furtherHost(): readonly string[] {
  const [, , join = ''] = section().blocks;
  return commandsOf(join);
}

/** The shell blocks under a heading of a page in `docs`, up to the next heading, each as its commands. */
export function manualCommands(page: string, heading: string): readonly (readonly string[])[] {
  const text = readFileSync(new URL(`../../docs/${page}`, import.meta.url), 'utf8');
  const section = text.split(/^##+ /m).find((each) => each.startsWith(`${heading}\n`));
  if (section === undefined) throw new Error(`docs/${page} has no heading "${heading}"`);
  return [...section.matchAll(/```sh\n([\s\S]*?)```/g)].map(([, block = '']) => commandsOf(block));
}

function commandsOf(block: string): readonly string[] {
  return [...block.matchAll(/^.*<<'(\w+)'\n[\s\S]*?\n\1$|^.+$/gm)].map(([command]) =>
    command.replace(/ +# .*$/, ''),
  );
}

/** The command that lets pods run on control plane nodes. It stands before the others, because the last ones wait for a pod. */
export function podsOnControlPlane(): string {
  return /`(kubectl [^`]* taint [^`]*)`/.exec(section().text)?.[1] ?? '';
}

function section(): { readonly text: string; readonly blocks: readonly string[] } {
  const [, text = ''] = /^## Install\n([\s\S]*?)^## /m.exec(readFileSync(README, 'utf8')) ?? [];
  const blocks = [...text.matchAll(/```sh\n([\s\S]*?)```/g)].map(([, block = '']) => block);
  return { text, blocks };
}
