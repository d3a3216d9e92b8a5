/** The zod schemas that several state files share. */

import * as z from 'zod/mini';
import { parseIp } from './ip.ts';

/** Extends `schema` with a conversion. Validation fails if `convert` returns undefined. */
export function withConversion<Stored, Value>(
  schema: z.ZodMiniType<Stored>,
  convert: (stored: Stored) => Value | undefined,
): z.ZodMiniType<Value> {
  return z.pipe(
    schema,
    z.transform((input: Stored, { issues }) => {
      const value = convert(input);
      if (value !== undefined) return value;
      issues.push({ code: 'custom', input });
      return z.NEVER;
    }),
  );
}

export const ipSchema = withConversion(z.string(), parseIp);

/** Accepts any value or none. Unlike with `z.optional()`, an absent field still gets its key in the result. */
const ANY_OR_ABSENT = z.prefault(z.unknown(), undefined);

/** The schema of an optional field. If it is absent, the result still has the key, with the value undefined. */
export function orUndefined<Value>(schema: z.ZodMiniType<Value>): z.ZodMiniType<Value | undefined> {
  return z.pipe(ANY_OR_ABSENT, z.union([schema, z.undefined()]));
}

/** A field that never fails validation: `read` receives the stored value, or undefined. */
export function lenientField<Value>(read: (stored: unknown) => Value): z.ZodMiniType<Value> {
  return z.pipe(ANY_OR_ABSENT, z.transform(read));
}

/** Parses the first `max` items of a stored array and drops invalid ones, so that one corrupt item does not invalidate a state file. */
export function validItems<Item>(schema: z.ZodMiniType<Item>, max: number, stored: unknown): readonly Item[] {
  if (!Array.isArray(stored)) return [];
  // Compile the schema, because parsing thousands of items blocks the event loop and this makes it faster.
  const compiled = z.compile(schema);
  const items: Item[] = [];
  for (const each of stored.slice(0, max)) {
    const parsed = compiled.safeParse(each);
    if (parsed.success) items.push(parsed.data);
  }
  return items;
}
