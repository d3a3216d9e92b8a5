/**
 * Divides the validation between Helm and the template `lbd.checkValue`. A JSON Schema cannot have messages of its own: Helm prints the
 * whole pattern for a string that does not match, and no hint for an unknown key. So Helm lets those two pass, and the template refuses them.
 */

import type { Format, Schema } from './json-schema.ts';
import { keyHints } from './key-hints.ts';

/** What the template checks in a value, and in the values that it contains. */
type Checks = {
  formats?: readonly Format[];
  hints?: Record<string, string>;
  properties?: Record<string, Checks>;
  items?: Checks;
  propertyNames?: Checks;
  additionalProperties?: Checks;
};

export function splitSchema(
  { formats, ...schema }: Schema,
  path: readonly string[] = [],
): { readonly forHelm: Schema; readonly forTemplate: Checks } {
  const forHelm: Record<string, unknown> = { ...schema };
  const forTemplate: Checks = { ...(formats && { formats }) };
  for (const keyword of ['items', 'propertyNames', 'additionalProperties'] as const) {
    if (!schema[keyword]) continue;
    const inner = splitSchema(schema[keyword], path);
    forHelm[keyword] = inner.forHelm;
    if (hasKeys(inner.forTemplate)) forTemplate[keyword] = inner.forTemplate;
  }
  if (schema.properties === undefined) return { forHelm, forTemplate };

  const properties: Record<string, Schema> = {};
  for (const [key, property] of Object.entries(schema.properties)) {
    const inner = splitSchema(property, [...path, key]);
    properties[key] = inner.forHelm;
    if (hasKeys(inner.forTemplate))
      forTemplate.properties = { ...forTemplate.properties, [key]: inner.forTemplate };
  }
  const hints = keyHints(path.join('.'), properties);
  if (hasKeys(hints)) {
    forHelm['patternProperties'] = { [`^(?:${Object.keys(hints).join('|')})$`]: {} };
    forTemplate.hints = hints;
  }
  return { forHelm: { ...forHelm, properties }, forTemplate };
}

function hasKeys(value: object): boolean {
  return Object.keys(value).length > 0;
}
