import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

/** The commands of the README's section "Install" and of the manual, so that tests type what a reader does. */

const README = readFileSync(new URL('../../README.md', import.meta.url), 'utf8');
const [, INSTALL = ''] = /^## Install\n([\s\S]*?)^## /m.exec(README) ?? [];

type Commands = readonly string[];

/** The blocks of the README's section, without comments. */
export function installSteps(): Readonly<
  Record<'prepare' | 'firstHost' | 'furtherHost' | 'service', Commands>
> {
  const [prepare, firstHost, furtherHost, service, ...others] = shellBlocksOf(INSTALL);
  assert.ok(
    prepare && firstHost && furtherHost && service && others.length === 0,
    'README.md: expected four blocks of commands under "Install"',
  );
  return { prepare, firstHost, furtherHost, service };
}

/** The quick start's commands for Helm, which replace those for the first host and the further ones. */
export function helmSteps(): Commands {
  return manualCommands('quick-start.md', 'Install with Helm').flat();
}

/** The README's commands from a clone to a Service that answers, with the package on one host. */
export function quickStart(): Commands {
  const { prepare, firstHost, service } = installSteps();
  return [...prepare, ...firstHost, ...service];
}

/** The README's commands for each further host. */
export function furtherHost(): Commands {
  return installSteps().furtherHost;
}

/** The README's command that lets pods run on control plane nodes, after the variables that its reader has exported. */
export function podsOnControlPlane(): string {
  const exports = installSteps().prepare.filter((command) => command.startsWith('export '));
  return [...exports, /`(kubectl taint [^`]*)`/.exec(INSTALL)?.[1] ?? ''].join('\n');
}

/** The output of `lbctl status` that the README shows. */
export function shownStatus(): string {
  return /^\w+# lbctl status\n([^`]+)^```$/m.exec(INSTALL)?.[1] ?? assert.fail('README.md shows no status');
}

/** The shell blocks under a heading of a page in `docs`, up to the next heading, each as its commands. */
export function manualCommands(page: string, heading: string): readonly Commands[] {
  const text = readFileSync(new URL(`../../docs/${page}`, import.meta.url), 'utf8');
  const section = text.split(/^##+ /m).find((each) => each.startsWith(`${heading}\n`));
  if (section === undefined) throw new Error(`docs/${page} has no heading "${heading}"`);
  return shellBlocksOf(section);
}

/** A here-document is part of its command. */
export function shellBlocksOf(text: string): readonly Commands[] {
  return [...text.matchAll(/```sh\n([\s\S]*?)```/g)].map(([, block = '']) =>
    [...block.matchAll(/^.*<<'(\w+)'\n[\s\S]*?\n\1$|^.+$/gm)].map(([command]) =>
      command.replace(/ +# .*$/, ''),
    ),
  );
}
