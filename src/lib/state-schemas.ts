import * as z from 'zod/mini';
import { parseIp } from './ip.ts';

/** The zod schemas that several state files share. */

/** Extends `schema` with a conversion. Validation fails if `convert` returns undefined. */
export function converted<Stored, Value>(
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

export const ipSchema = converted(z.string(), parseIp);

/** Unlike `z.optional()`, this keeps the key of an absent field in the result. */
const ANY_OR_ABSENT = z.prefault(z.unknown(), undefined);

/** An optional field, which is present in the result as undefined. */
export function orUndefined<Value>(schema: z.ZodMiniType<Value>): z.ZodMiniType<Value | undefined> {
  return z.pipe(ANY_OR_ABSENT, z.union([schema, z.undefined()]));
}

/** A field that never fails validation: `read` receives the stored value, or undefined. */
export function lenient<Value>(read: (stored: unknown) => Value): z.ZodMiniType<Value> {
  return z.pipe(ANY_OR_ABSENT, z.transform(read));
}

/** Returns the valid items among the first `max`, so that one corrupt entry does not invalidate the file. A non-array yields no items. */
export function validItems<Item>(schema: z.ZodMiniType<Item>, max: number, stored: unknown): readonly Item[] {
  if (!Array.isArray(stored)) return [];
  // Parsing blocks the event loop, and a compiled schema is faster for thousands of items.
  const compiled = z.compile(schema);
  const items: Item[] = [];
  for (const each of stored.slice(0, max)) {
    const parsed = compiled.safeParse(each);
    if (parsed.success) items.push(parsed.data);
  }
  return items;
}
