/** Prepares text for the status ConfigMap, which more people can read than a host's files and control socket. */

import { REDACTED, SecretFilter } from '../../../lib/text/secret-filter.ts';
import type { Problem } from '../../types.ts';
import type { ClusterProblem } from './types.ts';

export const MAX_TEXT_LENGTH = 500;

const SECRET_FILTER = new SecretFilter([]);
const QUOTED = /"(?:[^"\\]|\\.)*"?/g;
/** Matches the location of a message about the configuration's ConfigMap, as in `ConfigMap kube-system/lbd:3: `. */
const IN_CONFIG_MAP = /^[^"]*?(?:^|: )ConfigMap [^\s"]+: /;
/** The problems whose text is a message of the configuration parser. */
const CONFIG_CODES: ReadonlySet<Problem['code']> = new Set([
  'reload-refused',
  'config-map-refused',
  'config-warning',
]);

/** Redacts what looks like a secret, and truncates the rest. */
export function publicText(text: string): string {
  const excerpt = SECRET_FILTER.excerpt(text, MAX_TEXT_LENGTH + 1);
  return (
    excerpt.length > MAX_TEXT_LENGTH ? `${excerpt.slice(0, MAX_TEXT_LENGTH - 1)}…` : excerpt
  ).toWellFormed();
}

/** Also removes the values that the parser quotes from a host's files: any of them may be a secret that was pasted in the wrong place. */
export function publicConfigText(text: string): string {
  if (IN_CONFIG_MAP.test(text)) return publicText(text);
  return publicText(text.replace(/, got .*/s, (values) => values.replaceAll(QUOTED, REDACTED)));
}

export function publicProblem({ severity, code, text, remedy }: Problem): ClusterProblem {
  return {
    severity,
    ...(code !== undefined && { code }),
    text: CONFIG_CODES.has(code) ? publicConfigText(text) : publicText(text),
    ...(remedy !== undefined && { remedy: publicText(remedy) }),
  };
}

/** Masks durations such as `again in 3.2 s`, so that the passing of time does not count as a change. */
export function withoutDurations(text: string): string {
  return text.replaceAll(/\b\d+(?:\.\d+)? (?:ms|s|min|h)\b/g, '#');
}
