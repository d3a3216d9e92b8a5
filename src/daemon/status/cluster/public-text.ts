/** Prepares text for the status ConfigMap, which more people can read than a host's files and control socket. */

import { REDACTED, SecretFilter } from '../../../lib/text/secret-filter.ts';
import { problemText } from '../../messages/problems/problem.ts';
import { kindOf } from '../../messages/problems/problem-codes.ts';
import type { Problem } from '../../types.ts';
import type { ClusterProblem } from './types.ts';

export const MAX_TEXT_LENGTH = 500;

const SECRET_FILTER = new SecretFilter([]);
const QUOTED = /"(?:[^"\\]|\\.)*"?/g;
/** Matches the query of a URL, without the punctuation that follows it. A health check's may have a key under any name. */
const URL_QUERY = /(:\/\/[^\s?]{0,2000}\?)\S*[^\s",:;)]/g;
/** Matches the location of a message about the configuration's ConfigMap, as in `ConfigMap kube-system/lbd:3: `. */
const IN_CONFIG_MAP = /^[^"]*?(?:^|: )ConfigMap [^\s"]+: /;
/** The problems whose reason is a message of the configuration parser. */
const CONFIG_CODES: ReadonlySet<Problem['code']> = new Set([
  'reload-refused',
  'config-map-refused',
  'config-warning',
]);

/** Redacts what looks like a secret, and truncates the rest. */
export function publicText(text: string): string {
  return truncate(redact(text));
}

/** Also removes a rejected value that the parser quotes from a host's files: it may be a secret that was pasted in the wrong place. */
export function publicConfigText(text: string): string {
  const shown = IN_CONFIG_MAP.test(text) ? text : withoutRejectedValue(text);
  // Redact the key and the message separately, or `password: expected` would look like a password.
  const messageAt = Math.max(0, shown.indexOf(' expected '));
  return truncate(redact(shown.slice(0, messageAt)) + redact(shown.slice(messageAt)));
}

/** Removes the value after `got`, and the hints that repeat it. An unknown key stays, because the location names it anyway. */
function withoutRejectedValue(text: string): string {
  const gotAt = text.indexOf(', got "');
  const [expectation, rest] = [text.slice(0, gotAt), text.slice(gotAt)];
  if (gotAt < 0 || / expected a known (?:key|table)\b/.test(expectation)) return text;
  const lettersOf = (quoted: string) => quoted.toLowerCase().replaceAll(/[^\p{L}\p{N}]/gu, '');
  const value = lettersOf(rest.match(QUOTED)?.[0] ?? '');
  const repeatsValue = (quoted: string) =>
    value.includes(lettersOf(quoted)) || lettersOf(quoted).includes(value);
  return (
    expectation +
    rest.replaceAll(QUOTED, (quoted) =>
      repeatsValue(quoted) && !expectation.includes(quoted) ? REDACTED : quoted,
    )
  );
}

function redact(text: string): string {
  return SECRET_FILTER.excerpt(text.replaceAll(URL_QUERY, `$1${REDACTED}`), MAX_TEXT_LENGTH + 1);
}

function truncate(text: string): string {
  return (text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH - 1)}…` : text).toWellFormed();
}

/** Redacts a message of the parser by itself, so that the words around it cannot affect what is removed. */
function publicProblemText({ code, text, args }: Problem): string {
  const kind = kindOf(code);
  if (kind === undefined || args === undefined || !CONFIG_CODES.has(code)) return publicText(text);
  return truncate(problemText(kind, { ...args, reason: publicConfigText(args['reason'] ?? '') }));
}

export function publicProblem(problem: Problem): ClusterProblem {
  const { severity, code, remedy, subjects, omitted } = problem;
  return {
    severity,
    ...(code !== undefined && { code }),
    text: publicProblemText(problem),
    ...(remedy !== undefined && { remedy: publicText(remedy) }),
    // Only the host: other subjects may be private, such as the API server's URL.
    ...(subjects?.host !== undefined && { subjects: { host: publicText(subjects.host) } }),
    ...(omitted !== undefined && { omitted }),
  };
}

/** Masks durations such as `again in 3.2 s`, so that the passing of time does not count as a change. */
export function withoutDurations(text: string): string {
  return text.replaceAll(/\b\d+(?:\.\d+)? (?:ms|s|min|h)\b/g, '#');
}
