import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';

const PROGRAM = fileURLToPath(new URL('kernel-state-program.ts', import.meta.url));

/** Something in a host's kernel, written as in docs/reference/host-changes.md. */
export type KernelObject = {
  readonly kind: string;
  readonly text: string;
  /** The link of which it is a setting. */
  readonly settingOf?: string;
};

/**
 * The tables in the output of nft, and the bits of the marks that its rules change. A table of `ip6` counts as that of `ip`,
 * and a temporary table as the one that it overlaps.
 */
export function* rulesetObjects(ruleset: string): Iterable<KernelObject> {
  for (const [, family, name] of ruleset.matchAll(/^(?:add )?table (ip|[a-z]+)6? (\S+)/gm))
    yield { kind: 'nftables table', text: `${family} ${name?.replace(/-next$/, '')}` };
  const setsMark = /\b(meta|ct) mark set (?:\1 mark(?: & (0x\w+))?(?: [|^] (0x\w+))?)?/g;
  for (const [, owner, kept, set] of ruleset.matchAll(setsMark)) {
    const bits = kept === undefined && set === undefined ? -1 : ~Number(kept ?? -1) | Number(set ?? 0);
    yield {
      kind: owner === 'ct' ? 'Connection mark' : 'Packet mark',
      text: `0x${(bits >>> 0).toString(16)}`,
    };
  }
}

/**
 * The tables that have existed, from the output of `nft monitor`. To remove a table that may be missing, lbd adds and deletes it in one
 * transaction, which changes nothing.
 */
export function createdTables(monitorLog: string): Iterable<KernelObject> {
  const added = monitorLog.match(/^add table (\S+ \S+)(?=\s)(?!.*\ndelete table \1\s)/gm) ?? [];
  return rulesetObjects(added.join('\n'));
}

/** What is new or has another value in `after`, and what is missing there. A new link includes its settings. */
export function changesBetween(
  before: readonly KernelObject[],
  after: readonly KernelObject[],
): readonly KernelObject[] {
  const without = (all: typeof before, others: typeof before, keyOf: (text: string) => string) => {
    const keys = new Set(others.map(({ kind, text }) => `${kind} ${keyOf(text)}`));
    return all.filter(({ kind, text }) => !keys.has(`${kind} ${keyOf(text)}`));
  };
  const oldLinks = new Set([undefined, ...before.map(({ settingOf }) => settingOf)]);
  const added = without(after, before, (text) => text).filter(({ settingOf }) => oldLinks.has(settingOf));
  const removed = without(before, after, (text) => text.replace(/=.*/s, ''));
  return [...added, ...removed.map(({ kind, text }) => ({ kind, text: `${text} (removed)` }))];
}

/** Records the host's state. Resolves with a function that lists the changes since then. */
export async function watchKernel(host: LabHost): Promise<() => Promise<readonly KernelObject[]>> {
  const program = await host.spawn([process.execPath, PROGRAM]);
  let requests = 0;
  const read = async (): Promise<readonly KernelObject[]> => {
    const request = String(++requests);
    program.write(`${request}\n`);
    const answer = await program.waitForLine((line) => line.startsWith(`${request} `));
    return JSON.parse(answer.slice(request.length));
  };
  const before = await read();
  return async () => changesBetween(before, await read());
}
