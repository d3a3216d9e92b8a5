/** An equality function for each field of a type. Adding a field to the type is a compile error until it is compared too. */
export type Comparison<Of> = {
  readonly [Field in keyof Of]-?: (left: Of[Field], right: Of[Field]) => boolean;
};

export function isEqual<Of>(left: Of, right: Of, comparison: Comparison<Of>): boolean {
  if (left === right) return true;
  for (const field in comparison) if (!comparison[field](left[field], right[field])) return false;
  return true;
}

export function isSame(left: unknown, right: unknown): boolean {
  return left === right;
}

/** Compares two lists element by element, by default with `===`. */
export function isSameList<Of>(
  left: readonly Of[],
  right: readonly Of[],
  isSameElement: (left: Of, right: Of) => boolean = isSame,
): boolean {
  if (left === right) return true;
  if (left.length !== right.length) return false;
  for (let index = 0; index < left.length; index++)
    if (left[index] !== right[index] && !isSameElement(left[index] as Of, right[index] as Of)) return false;
  return true;
}

export function isSameSet<Item>(
  one: ReadonlySet<Item> | undefined,
  other: ReadonlySet<Item> | undefined,
): boolean {
  return one === other || (other !== undefined && one?.size === other.size && one.isSubsetOf(other));
}

export function isSameMap<Key, Value>(
  left: ReadonlyMap<Key, Value>,
  right: ReadonlyMap<Key, Value>,
  isSameValue: (left: Value, right: Value) => boolean,
): boolean {
  if (left.size !== right.size) return false;
  for (const [key, value] of left)
    if (!right.has(key) || !isSameValue(value, right.get(key) as Value)) return false;
  return true;
}
