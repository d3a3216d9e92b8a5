/** Scenarios in which one host after another changes its traits. */

import * as fc from 'fast-check';
import { groupOf, type TraitName } from './host-traits.ts';

export type TraitStep<Command> = {
  /** Modulo the number of hosts. */
  readonly host: number;
  /** They replace those that the host had. */
  readonly traits: readonly TraitName[];
  readonly command: Command | undefined;
  readonly waitMs: number;
};

export type TraitScenario<Command> = {
  /** For each host, the value of its label `rank`. */
  readonly ranks: readonly number[];
  /** The host that has not been upgraded yet, if there is one with this index. */
  readonly oldHost: number | undefined;
  /** With 0, the first steps describe the cluster at its start. */
  readonly warmUpMs: number;
  readonly steps: readonly TraitStep<Command>[];
};

const MAX_EPISODES = 10;
/** Longer than the first delay of a failback. */
const LONG_MS = 20_000;

/** The traits that only the gate for optional moves looks at, or that it treats in a way of their own. */
const FLAW = fc.constantFrom<TraitName>(
  'not-ready',
  'kube-proxy-down',
  'proxy-test-failed',
  'test-failed',
  'boot-test-failed',
  'fails-next-test',
  'blocked',
  'self-contained',
);

/** `movers` are the traits that make a working VIP move. Most rules apply only then, so these traits are frequent. */
export function traitScenarios<Command extends string>(
  names: readonly TraitName[],
  movers: readonly TraitName[],
  commands: readonly (Command | undefined)[],
): fc.Arbitrary<TraitScenario<Command>> {
  const [any, mover] = [fc.constantFrom(...names), fc.constantFrom(...movers)];
  const traits = fc
    .oneof(
      { withCrossShrink: true },
      { weight: 2, arbitrary: fc.constant([]) },
      { weight: 4, arbitrary: fc.tuple(any) },
      { weight: 2, arbitrary: fc.tuple(mover) },
      { weight: 2, arbitrary: fc.tuple(any, mover) },
      { weight: 1, arbitrary: fc.array(any, { minLength: 2, maxLength: 3 }) },
    )
    .map(withoutConflicts);
  const step = fc.record({
    host: fc.nat(11),
    traits,
    command: fc.constantFrom(undefined, ...commands),
    waitMs: fc.constantFrom(LONG_MS, LONG_MS, LONG_MS, 70_000, 4_000, 600, 100, 0),
  });
  // The gate decides only when a VIP should move to a host with a flaw: from a mover, or back after the host itself was one.
  const flaw = fc.oneof({ weight: 3, arbitrary: FLAW }, any);
  const gated = fc.tuple(step, mover, flaw, fc.nat(2)).map(([last, moving, flawed, offset]) => {
    const stepWith = (host: number, trait: TraitName, waitMs: number) => ({
      ...last,
      host,
      traits: [trait],
      waitMs,
    });
    return offset === 0
      ? [stepWith(last.host, moving, LONG_MS), stepWith(last.host, flawed, LONG_MS)]
      : [stepWith(last.host + offset, flawed, last.waitMs), stepWith(last.host, moving, LONG_MS), last];
  });
  const episode = fc.oneof({ weight: 2, arbitrary: fc.tuple(step) }, gated);
  return fc.record({
    ranks: fc.constantFrom([0, 1], [0, 1], [0, 0], [0, 1, 1], [0, 0, 1], [0, 1, 2], [0, 1, 1, 2]),
    oldHost: fc.oneof({ withCrossShrink: true }, { weight: 4, arbitrary: fc.constant(undefined) }, fc.nat(1)),
    warmUpMs: fc.constantFrom(5_000, 5_000, 0),
    steps: fc.array(episode, { maxLength: MAX_EPISODES }).map((episodes) => episodes.flat()),
  });
}

/** Of traits that exclude each other, the last one counts. */
export function withoutConflicts(names: readonly TraitName[]): readonly TraitName[] {
  return [...new Map(names.map((name) => [groupOf(name), name])).values()];
}

export function describeTraits({
  ranks,
  oldHost,
  warmUpMs,
  steps,
}: TraitScenario<string>): readonly string[] {
  const hosts = ranks.map(
    (rank, index) => `${index} (rank=${rank}${index === oldHost ? ', not upgraded' : ''})`,
  );
  return [
    `the hosts ${hosts.join(', ')} start; ${warmUpMs} ms pass`,
    ...steps.map(({ host, traits, command, waitMs }) => {
      const state = `host ${host % ranks.length} is now: ${traits.join(' + ') || 'healthy'}`;
      return [state, command, `${waitMs} ms pass`].filter(Boolean).join('; ');
    }),
  ];
}
