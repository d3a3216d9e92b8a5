import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { localLogin } from '../../../../src/cli/key-rotation/logins.ts';
import { type PasswordSource, RootShell } from '../../../../src/cli/key-rotation/root-shell.ts';

/** Opens a real shell that finds these scripts as programs in `directory`. By default, `id` says that it is root. */
export function shellWith(
  directory: string,
  programs: Readonly<Record<string, string>>,
  password: PasswordSource = async () => undefined,
): Promise<RootShell> {
  for (const [name, script] of Object.entries({ id: 'echo 0', ...programs }))
    writeFileSync(join(directory, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  return RootShell.open(localLogin({ PATH: `${directory}:/usr/bin:/bin` }), password);
}
