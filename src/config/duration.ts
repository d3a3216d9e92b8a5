import { fail, ok, type Result } from '../lib/result.ts';

/** Matches a duration in whole seconds, such as `30s`, `1m30s` or `7d`. The JSON Schema uses it too. */
export const DURATION_PATTERN = /^(?=.)(?:(\d{1,3})d)?(?:(\d{1,4})h)?(?:(\d{1,5})m)?(?:(\d{1,6})s)?$|^0$/;

/** Parses `30s`, `1m30s`, `2h`, `7d` or `0` into milliseconds. Accepts only whole seconds. The error says what was expected. */
export function parseDuration(text: string): Result<number, string> {
  const match = DURATION_PATTERN.exec(text);
  if (match === null) {
    const fraction = /ms$|\d[.,]\d/.test(text) ? ' without fractions or milliseconds,' : '';
    return fail(`expected a duration${fraction} such as "30s" or "1m30s"`);
  }
  const [days = 0, hours = 0, minutes = 0, seconds = 0] = match.slice(1).map((digits) => Number(digits ?? 0));
  return ok((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000);
}

/** Formats milliseconds as a duration such as `1m30s`, rounded down to whole seconds. */
export function formatDuration(ms: number): string {
  const total = Math.floor(ms / 1000);
  const [hours, minutes, seconds] = [Math.floor(total / 3600), Math.floor(total / 60) % 60, total % 60];
  const text = `${hours > 0 ? `${hours}h` : ''}${minutes > 0 ? `${minutes}m` : ''}${seconds > 0 ? `${seconds}s` : ''}`;
  return text === '' ? '0s' : text;
}

const AMOUNT = String.raw`(\d{1,7}(?:\.\d{1,3})?)`;
/** Matches a duration with millisecond precision, such as `50ms` or `1.5s`. The JSON Schema uses it too. */
export const FINE_DURATION_PATTERN = new RegExp(
  `^(?=\\d)(?:${AMOUNT}h)?(?:${AMOUNT}m)?(?:${AMOUNT}s)?(?:${AMOUNT}ms)?$`,
);

/** Parses `50ms`, `1.5s` or `1m30s` into whole milliseconds. Returns undefined for anything else. */
export function parseFineDuration(text: string): number | undefined {
  const match = FINE_DURATION_PATTERN.exec(text);
  if (match === null) return undefined;
  const [hours = 0, minutes = 0, seconds = 0, ms = 0] = match.slice(1).map((digits) => Number(digits ?? 0));
  return Math.round(((hours * 60 + minutes) * 60 + seconds) * 1_000 + ms);
}

/** Formats milliseconds as `50ms`, `2s` or `5m`, in the largest unit that leaves a whole number. */
export function formatFineDuration(ms: number): string {
  if (ms >= 60_000 && ms % 60_000 === 0) return `${ms / 60_000}m`;
  return ms >= 1_000 && ms % 1_000 === 0 ? `${ms / 1_000}s` : `${ms}ms`;
}
