import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';

export type Step = {
  /** The equivalent shell command. */
  readonly command: string;
  /** Resolves with a success message, or with undefined after printing why it failed. May throw `LbdError`. */
  readonly run: () => Promise<string | undefined>;
};

/** The plan for one part of `lbctl setup`, such as the gossip key: messages about what already exists, and the steps still to run. */
export type PlannedSteps = { readonly existingNotes: readonly string[]; readonly steps: readonly Step[] };

/** Runs the steps in order, stopping at the first failure. Resolves with true if all succeeded. */
export async function runSteps(steps: readonly Step[], io: CliIo): Promise<boolean> {
  for (const { run } of steps) {
    const message = await run();
    if (message === undefined) return false;
    if (message !== '') io.out(`${printable(message)}\n`);
  }
  return true;
}

export function shellQuote(value: string): string {
  return /^[\w./:@%+,-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;
}
