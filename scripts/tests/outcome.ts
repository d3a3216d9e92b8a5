export type Failure = { readonly title: string; readonly place: string; readonly error: unknown };
export type Skip = { readonly title: string; readonly reason: string };
export type Timing = { readonly title: string; readonly file: string; readonly durationMs: number };

/** The result of one test file. */
export type Outcome = {
  readonly file: string;
  tookMs: number;
  passed: number;
  /** Values that tests reported with `t.diagnostic()`. */
  figures: string[];
  /** Errors that came after the end of their test. node:test ignores them, or ends the file without a message. */
  lateErrors: string[];
  failures: Failure[];
  skips: Skip[];
  timings: Timing[];
};

export function emptyOutcome(file: string): Outcome {
  return { file, tookMs: 0, passed: 0, figures: [], lateErrors: [], failures: [], skips: [], timings: [] };
}
