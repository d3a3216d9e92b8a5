import { distance as levenshteinDistance } from 'fastest-levenshtein';

/** Returns the candidate that `text` most likely misspells, or undefined if no candidate is close enough. */
export function closestMatch(text: string, candidates: readonly string[]): string | undefined {
  if (text.length > MAX_INPUT_LENGTH) return undefined;
  const foldedText = foldKey(text);
  let best: { readonly candidate: string; readonly distance: number } | undefined;
  for (const candidate of candidates) {
    const folded = foldKey(candidate);
    const maxDistance = Math.max(1, Math.floor(Math.max(foldedText.length, folded.length) / 3));
    // A cheap shortcut: the edit distance is at least the difference in length.
    if (Math.abs(foldedText.length - folded.length) > maxDistance) continue;
    const distance = typoCount(foldedText, folded);
    if (distance <= maxDistance && (best === undefined || distance < best.distance))
      best = { candidate, distance };
  }
  return best?.candidate;
}

const MAX_INPUT_LENGTH = 64;

/** Normalises a key, so that `autoAssign`, `auto-assign` and `auto_assign` are equal. */
export function foldKey(text: string): string {
  return text.replaceAll(/[-_\s]/g, '').toLowerCase();
}

/** Two swapped letters are two edits, but one typo. Otherwise a short word such as `dchp` would get no hint. */
function typoCount(left: string, right: string): number {
  const distance = levenshteinDistance(left, right);
  return distance === 2 && [...left].sort().join() === [...right].sort().join() ? 1 : distance;
}
