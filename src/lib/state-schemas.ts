import * as z from 'zod/mini';
import { parseIp } from './ip.ts';

/** The zod schemas that several state files share. */

/** Accepts the values of `schema` that `convert` turns into something other than undefined. */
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

export const address = converted(z.string(), parseIp);

/** Unlike `z.optional()`, this keeps the key of an absent member in the result. */
const ANY_OR_ABSENT = z.prefault(z.unknown(), undefined);

/** A member that may be absent. It is then undefined. */
export function orUndefined<Value>(schema: z.ZodMiniType<Value>): z.ZodMiniType<Value | undefined> {
  return z.pipe(ANY_OR_ABSENT, z.union([schema, z.undefined()]));
}

/** A member that is never invalid: `read` gets whatever is stored, or undefined. */
export function lenient<Value>(read: (stored: unknown) => Value): z.ZodMiniType<Value> {
  return z.pipe(ANY_OR_ABSENT, z.transform(read));
}

/** The valid items among the first `max`, so that one damaged entry does not cost the whole file. Anything but a list is empty. */
export function validItems<Item>(schema: z.ZodMiniType<Item>, max: number, stored: unknown): readonly Item[] {
  if (!Array.isArray(stored)) return [];
  // lbd reads a file in one turn of the event loop. A compiled schema is faster for thousands of items.
  const compiled = z.compile(schema);
  const items: Item[] = [];
  for (const each of stored.slice(0, max)) {
    const parsed = compiled.safeParse(each);
    if (parsed.success) items.push(parsed.data);
  }
  return items;
}
