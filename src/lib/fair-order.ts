/**
 * Orders items so that a limit that cuts the list at any point is fair between their groups (max-min fairness): an item comes after
 * all those whose group has used less so far. Items of one group, and items that tie, keep their order. `costOf`: how much of the limit an
 * item uses.
 */
export function fairOrder<Item>(
  items: Iterable<Item>,
  groupOf: (item: Item) => string,
  costOf: (item: Item) => number = () => 1,
): readonly Item[] {
  const used = new Map<string, number>();
  const ranked = Array.from(items, (item) => {
    const group = groupOf(item);
    const total = (used.get(group) ?? 0) + costOf(item);
    used.set(group, total);
    return { item, total };
  });
  return ranked.sort((left, right) => left.total - right.total).map(({ item }) => item);
}
