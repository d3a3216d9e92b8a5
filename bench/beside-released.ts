import { execFileSync } from 'node:child_process';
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
  /** Measures all subjects at the same time instead of in turns: subjects at rest, or those that work in lock step. */
  readonly isSimultaneous?: boolean;
  measure(subject: Subject, index: number, lockStep: LockStep): Promise<Times>;
};

/** Resolves when all subjects that are being measured have called it equally often. */
export type LockStep = () => Promise<void>;

type Options = {
  readonly bench?: string;
  /** Multiplies labs and rounds. */
  readonly repeats?: number;
  /** The number of labs of each version, instead of `LABS`. */
  readonly labs?: number;
};

type Version = { readonly binary: string; readonly times: Times[] };
type Versions = readonly [present: Version, released: Version];
type Running<Subject> = readonly (readonly [Version, Subject])[];
type Closable = { close(): Promise<void> };

/** Whether `PARTS` names this part, or none. */
export function isAsked(part: string): boolean {
  return process.env['PARTS']?.split(',').includes(part) ?? true;
}

/** Starts subjects with the executable of each version, and measures both. */
export async function besideReleased<Subject extends Closable>(
  figures: Figures,
  start: (binary: string) => Promise<Subject>,
  comparisons: readonly Comparison<Subject>[],
  options: Options = {},
): Promise<void> {
  const versions = newVersions();
  const labs = options.labs ?? LABS;
  for (let lab = 0; lab < labs * (options.repeats ?? 1); lab++) {
    await withSubjects(inTurn(versions, lab), start, async (running) => {
      for (const comparison of comparisons)
        await compare(running, { ...comparison, rounds: Math.ceil(comparison.rounds / labs) });
    });
  }
  recordRatios(figures, versions, options);
}

/** The same for subjects that are only measured at rest, so that all their labs can run at the same time. */
export async function atRestBesideReleased<Subject extends Closable>(
  figures: Figures,
  start: (binary: string) => Promise<Subject>,
  comparison: Comparison<Subject>,
): Promise<void> {
  const versions = newVersions();
  const labs = Array.from({ length: IDLE_LABS }, (_, lab) => inTurn(versions, lab)).flat();
  await withSubjects(labs, start, (running) => compare(running, { ...comparison, isSimultaneous: true }));
  recordRatios(figures, versions, {});
}

function newVersions(): Versions {
  return [newVersion(process.env['LBD_BINARY'] ?? BINARY), newVersion(releasedBinary())];
}

/** Drops the executable from the page cache. The kernel maps a file that was just written in larger pieces, which count as resident. */
function newVersion(binary: string): Version {
  execFileSync('sync', [binary]);
  execFileSync('dd', [`if=${binary}`, 'iflag=nocache', 'count=0', 'status=none']);
  return { binary, times: [] };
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

function recordRatios(figures: Figures, versions: Versions, { bench = 'released' }: Options): void {
  for (const name of new Set(versions[0].times.flatMap(Object.keys))) {
    const [today = Number.NaN, released = Number.NaN] = versions.map(({ times }) =>
      median(times.flatMap((found) => found[name] ?? [])),
    );
    figures.record({
      bench,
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
  { skipped = 0, rounds, isSimultaneous, measure }: Comparison<Subject>,
): Promise<void> {
  for (let index = 0; index < skipped + rounds; index++) {
    const lockStep = newLockStep(isSimultaneous ? running.length : 1);
    const measureOne = async ([version, subject]: Running<Subject>[number]) => {
      const found = await measure(subject, index, lockStep);
      if (index >= skipped) version.times.push(found);
    };
    if (isSimultaneous) await Promise.all(running.map(measureOne));
    else for (const each of inTurn(running, index)) await measureOne(each);
  }
}

function newLockStep(subjects: number): LockStep {
  const waiting: (() => void)[] = [];
  return () =>
    new Promise((resolve) => {
      // The slower subject goes on first, so that neither is always ahead.
      if (waiting.unshift(resolve) === subjects) for (const resume of waiting.splice(0)) resume();
    });
}

/** What comes second finds warm caches and a fast processor, so both come first in turn. */
function inTurn<Item>(pair: readonly Item[], index: number): readonly Item[] {
  return index % 2 === 0 ? pair : pair.toReversed();
}
