/** Whether resourceVersion `left` is at most `right`. Only decimal versions are comparable (KEP-5504); others count as newer. */
export function isNotNewer(left: string, right: string): boolean {
  const order = compareResourceVersions(left, right);
  return order !== undefined && order <= 0;
}

/** Compares two resourceVersions, as for sorting. Undefined if either is not a canonical decimal number. */
export function compareResourceVersions(left: string, right: string): number | undefined {
  if (!isDecimal(left) || !isDecimal(right)) return undefined;
  if (left.length !== right.length) return left.length - right.length;
  return left < right ? -1 : left > right ? 1 : 0;
}

function isDecimal(text: string): boolean {
  return /^[1-9]\d*$/.test(text);
}
