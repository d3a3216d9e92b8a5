import { join } from 'node:path';
import { releasedTree } from '../../support/released.ts';

export function loadReleased<Module>(path: string, commit?: string): Promise<Module> {
  return import(join(releasedTree(commit), path));
}
