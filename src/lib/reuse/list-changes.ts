/** Finds what differs between two versions of a list, by the identity of the items. With few changes, it only compares pointers. */

type ListChanges<Item> = {
  readonly added: readonly Item[];
  readonly removed: readonly Item[];
};

/** The items that only one of the lists has. An item that was replaced by a new version is in both results, one version in each. */
export function changesBetween<Item>(before: readonly Item[], after: readonly Item[]): ListChanges<Item> {
  if (before === after) return { added: [], removed: [] };
  const { added, removed } = alignLists(before, after);
  return {
    added: added.map(({ index }) => after[index] as Item),
    removed: removed.map((oldIndex) => before[oldIndex] as Item),
  };
}

type Alignment = {
  /** Runs of items that both lists have. */
  readonly kept: readonly { readonly index: number; readonly oldIndex: number; readonly length: number }[];
  /** The new items. `oldIndex` is that of the item in the same place, which is probably its previous version. */
  readonly added: readonly Place[];
  readonly removed: readonly number[];
};

type Place = { readonly index: number; readonly oldIndex: number };

/** Finds the old index of each item of `after`. No list may have an item twice. */
export function alignLists<Item>(before: readonly Item[], after: readonly Item[]): Alignment {
  const kept: Alignment['kept'][number][] = [];
  const unmatchedBefore = new Map<Item, number>();
  const unmatchedAfter: Place[] = [];
  let index = 0;
  let oldIndex = 0;
  while (oldIndex < before.length || index < after.length) {
    const length = commonLength(before, oldIndex, after, index);
    if (length > 0) {
      kept.push({ index, oldIndex, length });
      index += length;
      oldIndex += length;
      continue;
    }
    // A wrong guess only costs time, because the unmatched items are looked up below.
    const isInserted = oldIndex === before.length || before[oldIndex] === after[index + 1];
    const isDeleted = !isInserted && (index === after.length || before[oldIndex + 1] === after[index]);
    if (!isDeleted) unmatchedAfter.push({ index: index++, oldIndex });
    if (!isInserted) unmatchedBefore.set(before[oldIndex] as Item, oldIndex++);
  }
  const added: Place[] = [];
  for (const place of unmatchedAfter) {
    const item = after[place.index] as Item;
    const movedFrom = unmatchedBefore.get(item);
    if (movedFrom === undefined) added.push(place);
    else kept.push({ index: place.index, oldIndex: movedFrom, length: 1 });
    unmatchedBefore.delete(item);
  }
  return { kept, added, removed: [...unmatchedBefore.values()] };
}

function commonLength<Item>(left: readonly Item[], from: number, right: readonly Item[], rightFrom: number) {
  const limit = Math.min(left.length - from, right.length - rightFrom);
  let length = 0;
  while (length < limit && left[from + length] === right[rightFrom + length]) length++;
  return length;
}
