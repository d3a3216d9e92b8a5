import { ANNOTATIONS, type Service } from '../kube/types.ts';
import { MOST_PREFERENCES, meantSelector, parseLabelSelector } from '../lib/label-selector.ts';
import { remembered } from '../lib/memoize.ts';
import { fail, ok, type Result } from '../lib/result.ts';

/** The annotations by which a Service chooses nodes. */

export type NodeAnnotation = typeof ANNOTATIONS.nodeSelector | typeof ANNOTATIONS.preferNodes;

/** Requirements in one annotation. Every host evaluates them for every node. */
export const MOST_REQUIREMENTS = MOST_PREFERENCES;
/** lbd keeps only this much of an annotation, and a selector that lost its end would match more nodes. */
const LONGEST_VALUE = 1_000;
const PARSED_REMEMBERED = 4_096;

/** The selectors in the annotation, none if it is absent. The failure says what was expected. */
export function requestedNodes(service: Service, name: NodeAnnotation): Result<readonly string[], string> {
  const text = service.annotations[name]?.trim();
  if (!text) return NONE;
  return name === ANNOTATIONS.preferNodes ? parseList(text) : parseOne(text);
}

const NONE = ok([]);
const parseOne = remembered(PARSED_REMEMBERED, (text) => checked(text, [text]));
const parseList = remembered(PARSED_REMEMBERED, (text) => {
  const parts = text.split(';').map((part) => part.trim());
  return checked(text, parts.filter(Boolean));
});

function checked(text: string, parts: readonly string[]): Result<readonly string[], string> {
  if (text.length > LONGEST_VALUE) return fail(`expected at most ${LONGEST_VALUE} characters`);
  let requirements = 0;
  for (const part of parts) {
    const selector = parseLabelSelector(part);
    if (!selector.ok) {
      const meant = meantSelector(part);
      return fail(meant === undefined ? selector.error : `expected a label selector such as "${meant}"`);
    }
    requirements += selector.value.length;
  }
  return requirements > MOST_REQUIREMENTS ? fail(`expected at most ${MOST_REQUIREMENTS} labels`) : ok(parts);
}
