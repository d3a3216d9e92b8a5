/**
 * The entry point of `lbd`, `lbctl` and `kubectl-lbd`. From source, pass the name first: `node src/main.ts lbctl status`.
 *
 * New to lbd? `daemon/controllers/reconciler.ts` is the control loop, and follows a Service to its VIP. docs/architecture.md maps the
 * code. Comments cite "safety rule N" from docs/design/safety-rules.md, and "ADR N" from docs/adr.
 */

import { basename } from 'node:path';
import { EXIT_USAGE, processIo } from './cli/cli-io.ts';

async function main(): Promise<number> {
  const [name, args] = chooseProgram(basename(process.argv0), process.argv.slice(2));
  const io = processIo(name ?? 'lbd');
  if (name === 'lbctl') return (await import('./cli/lbctl.ts')).lbctl(args, io);
  if (name === 'kubectl-lbd') return (await import('./cli/lbctl.ts')).kubectlLbd(args, io);
  if (name === 'lbd') return (await import('./cli/lbd.ts')).lbd(args, io);
  io.err('lbd: expected to be called as lbd or lbctl, or with one of them as the first argument\n');
  return EXIT_USAGE;
}

/** Picks the program by the executable's name, ignoring a suffix as in `lbctl-1.2`, or else by the first argument. */
function chooseProgram(
  calledAs: string,
  args: readonly string[],
): readonly [string | undefined, readonly string[]] {
  const programName = /^(lbctl|lbd|kubectl-lbd)(?:[^a-z]|$)/.exec(calledAs)?.[1];
  return programName === undefined ? [args[0], args.slice(1)] : [programName, args];
}

/** Resolves when the program has finished, and rejects only on a bug. Not a top-level await, because the bundle is CommonJS. */
export const ended = main().then((status) => {
  process.exitCode = status;
});
