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
    const distance = editDistance(foldedText, folded);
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

/** The Damerau-Levenshtein distance (optimal string alignment): insertions, deletions, substitutions and adjacent swaps. */
export function editDistance(left: string, right: string): number {
  const width = right.length + 1;
  let [beforeLast, last, current] = [new Uint16Array(width), new Uint16Array(width), new Uint16Array(width)];
  for (let column = 0; column < width; column++) last[column] = column;
  for (let row = 1; row <= left.length; row++) {
    current[0] = row;
    for (let column = 1; column < width; column++) {
      const isSameChar = left.charCodeAt(row - 1) === right.charCodeAt(column - 1);
      let distance = Math.min(
        cellAt(last, column) + 1,
        cellAt(current, column - 1) + 1,
        cellAt(last, column - 1) + (isSameChar ? 0 : 1),
      );
      const isSwap =
        row > 1 &&
        column > 1 &&
        left.charCodeAt(row - 1) === right.charCodeAt(column - 2) &&
        left.charCodeAt(row - 2) === right.charCodeAt(column - 1);
      if (isSwap) distance = Math.min(distance, cellAt(beforeLast, column - 2) + 1);
      current[column] = distance;
    }
    [beforeLast, last, current] = [last, current, beforeLast];
  }
  return cellAt(last, right.length);
}

function cellAt(row: Uint16Array, column: number): number {
  return row[column] ?? Number.POSITIVE_INFINITY;
}
