/** Carries the steps of a rotation out. */

import { randomUUID } from 'node:crypto';
import type { GossipKey } from '../../election/io/crypto/key-ring.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { Host } from './host.ts';
import { type Change, nextStep } from './next-step.ts';
import { missingMembers, Obstacles, onAll } from './obstacles.ts';

type Participant = Pick<Host, 'self' | 'claim' | 'release' | 'observe' | 'apply'>;

/** Twice the longest rotation. More means that something else writes the key files. */
const MAX_STEPS = 12;

/** Leaves `key` as the only key of all hosts. Calls `onChange` before each step that edits key files. Throws `Obstacles`. */
export async function rotate(
  hosts: readonly Participant[],
  key: GossipKey,
  onChange: (text: string) => void,
): Promise<void> {
  const names = new Set(hosts.map(({ self }) => self.name));
  const plan = async () => {
    const observations = await onAll(hosts, (host) => host.observe());
    const missing = missingMembers(observations, names);
    if (missing.length > 0) throw new Obstacles(missing);
    const step = nextStep(observations, key.id);
    if (step.kind !== 'mismatch') return step;
    throw new Obstacles([
      `${step.host} lacks the key with which ${step.sender} encrypts: compare "lbctl keys list" on both hosts, and give them the same key file`,
    ]);
  };
  await plan();
  const run = randomUUID();
  try {
    await onAll(hosts, (host) => host.claim(run));
    for (let count = 0; count < MAX_STEPS; count++) {
      const step = await plan();
      if (step.kind === 'done') return;
      if (step.kind !== 'reload') onChange(`${describe(step)} on ${listNames(step.hosts)}`);
      const due = hosts.filter(({ self }) => step.hosts.includes(self.name));
      await onAll(due, (host) => host.apply(step, key));
    }
    throw new Obstacles(['the key files keep changing: stop the program that manages them']);
  } finally {
    // A claim that stays behind blocks nothing.
    await Promise.allSettled(hosts.map((host) => host.release()));
  }
}

function describe(change: Exclude<Change, { kind: 'reload' }>): string {
  if (change.kind === 'remove') return `removing all keys but ${change.keep}`;
  return change.kind === 'add' ? `adding key ${change.key}` : `encrypting with key ${change.key}`;
}
