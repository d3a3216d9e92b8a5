import { join } from 'node:path';
import { OLDER_RELEASES, releasedTree } from '../../support/released.ts';

/** The releases since 0.1.0: its name in titles, and its commit (undefined: the latest one). */
export const RELEASES: readonly (readonly [string, string | undefined])[] = [
  ['the released version', undefined],
  ...Object.entries(OLDER_RELEASES).map(([name, commit]) => [`the release ${name}`, commit] as const),
];

export function loadReleased<Module>(path: string, commit?: string): Promise<Module> {
  return import(join(releasedTree(commit), path));
}
