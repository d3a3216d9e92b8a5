import { releasedBinary } from '../test/support/released.ts';
import { type Figures, median, sized } from './harness.ts';
import { BINARY } from './service-times.ts';

/** Measures the present lbd and the released one in turns, so that a busy machine slows both. */

/** The limit, as a factor of the released version's median: two equal versions can differ by it because of noise. */
const NO_WORSE = 1.1;
/**
 * The rounds are spread over this many labs of each version. Two labs with the same executable differ by up to an eighth for as
 * long as they run, and more rounds in one lab do not change that.
 */
const LABS = Number(process.env['LABS'] ?? sized(6, 1));

/** The same for idle labs, which all run at once. */
const IDLE_LABS = Number(process.env['LABS'] ?? sized(3, 1));

/** One value or several by the name of the figure: milliseconds, unless the name has another unit. */
export type Times = Readonly<Record<string, number | readonly number[]>>;

export type Comparison<Subject> = {
  /** Measurements at the start of each lab that do not count. */
  readonly skipped?: number;
  /** In all labs of a version together, at least. */
  readonly rounds: number;
  measure(subject: Subject, index: number): Promise<Times>;
};

type Version = { readonly binary: string; readonly times: Times[] };
type Versions = readonly [present: Version, released: Version];
type Running<Subject> = readonly (readonly [Version, Subject])[];
type Closable = { close(): Promise<void> };

/** Whether `PARTS` names this part, or none. */
export function isAsked(part: string): boolean {
  return process.env['PARTS']?.split(',').includes(part) ?? true;
}

/** Starts subjects with the executable of each version, and measures both. `repeats` multiplies labs and rounds. */
export async function besideReleased<Subject extends Closable>(
  figures: Figures,
  start: (binary: string) => Promise<Subject>,
  comparisons: readonly Comparison<Subject>[],
  repeats = 1,
): Promise<void> {
  const versions = newVersions();
  for (let lab = 0; lab < LABS * repeats; lab++) {
    await withSubjects(inTurn(versions, lab), start, async (running) => {
      for (const comparison of comparisons) await compare(running, comparison);
    });
  }
  recordRatios(figures, versions);
}

/** The same for what idle subjects need. These do not disturb each other, so all are measured at the same time. */
export async function atRestBesideReleased<Subject extends Closable>(
  figures: Figures,
  start: (binary: string) => Promise<Subject>,
  { skipped = 0, rounds, measure }: Comparison<Subject>,
): Promise<void> {
  const versions = newVersions();
  const labs = Array.from({ length: IDLE_LABS }, (_, lab) => inTurn(versions, lab)).flat();
  await withSubjects(labs, start, async (running) => {
    for (let index = 0; index < skipped + rounds; index++) {
      const measuring = running.map(async ([version, subject]) => {
        const found = await measure(subject, index);
        if (index >= skipped) version.times.push(found);
      });
      await Promise.all(measuring);
    }
  });
  recordRatios(figures, versions);
}

function newVersions(): Versions {
  return [
    { binary: process.env['LBD_BINARY'] ?? BINARY, times: [] },
    { binary: releasedBinary(), times: [] },
  ];
}

async function withSubjects<Subject extends Closable>(
  versions: readonly Version[],
  start: (binary: string) => Promise<Subject>,
  work: (running: Running<Subject>) => Promise<void>,
): Promise<void> {
  const running: [Version, Subject][] = [];
  try {
    for (const version of versions) running.push([version, await start(version.binary)]);
    await work(running);
  } finally {
    for (const [, subject] of running) await subject.close();
  }
}

function recordRatios(figures: Figures, versions: Versions): void {
  for (const name of new Set(versions[0].times.flatMap(Object.keys))) {
    const [today = Number.NaN, released = Number.NaN] = versions.map(({ times }) =>
      median(times.flatMap((found) => found[name] ?? [])),
    );
    figures.record({
      bench: 'released',
      case: `${name}, median beside the released version`,
      value: today / released,
      unit: '×',
      target: { atMost: NO_WORSE },
      against: `${today.toFixed(1)} of ${released.toFixed(1)}`,
    });
  }
}

async function compare<Subject>(
  running: Running<Subject>,
  { skipped = 0, rounds, measure }: Comparison<Subject>,
): Promise<void> {
  for (let index = 0; index < skipped + Math.ceil(rounds / LABS); index++) {
    for (const [version, subject] of inTurn(running, index)) {
      const found = await measure(subject, index);
      if (index >= skipped) version.times.push(found);
    }
  }
}

/** What comes second finds warm caches and a fast processor, so both come first in turn. */
function inTurn<Item>(pair: readonly Item[], index: number): readonly Item[] {
  return index % 2 === 0 ? pair : pair.toReversed();
}
