/** Prepares text for the status ConfigMap, which more people can read than a host's files and control socket. */

import { CONFIG_MAP_PREFIX } from '../../../config/config-map.ts';
import { formatProblem, QUOTED } from '../../../config/problem.ts';
import type { ConfigProblem } from '../../../config/types.ts';
import { REDACTED, SecretFilter } from '../../../lib/text/secret-filter.ts';
import { groupKeyOf } from '../../messages/problems/cause-counts.ts';
import { problemText } from '../../messages/problems/problem.ts';
import { kindOf } from '../../messages/problems/problem-codes.ts';
import type { Problem } from '../../types.ts';
import type { ClusterProblem } from './types.ts';

export const MAX_TEXT_LENGTH = 500;

const SECRET_FILTER = new SecretFilter([]);
/** Matches the query of a URL, without the punctuation that follows it. A health check's may have a key under any name. */
const URL_QUERY = /(:\/\/[^\s?]{0,2000}\?)\S*[^\s",:;)]/g;
/** Matches from a location in a host's files, such as `/etc/lbd.toml:3: `, to the end. */
const ABOUT_HOST_FILE = /\.toml(?::\d+)*: .*/s;

/** Redacts what looks like a secret, and truncates the rest. A parser's message that is only text, as in the journal, loses all it quotes. */
export function publicText(text: string): string {
  return truncate(redact(text.replace(ABOUT_HOST_FILE, withoutQuotes)));
}

/** Formats a problem without the value that was rejected in a host's files: it may be a secret that was pasted in the wrong place. */
export function publicConfigText(problem: ConfigProblem): string {
  const { file, message } = problem;
  const rejected = file.startsWith(CONFIG_MAP_PREFIX) ? [] : problem.rejected;
  const shown = rejected?.reduce((text, part) => text.replaceAll(part, REDACTED), message);
  // Redact the key and the message separately, or `password: expected` would look like a password.
  const location = formatProblem({ ...problem, severity: 'error', message: '' });
  return truncate(redact(location) + redact(shown ?? withoutQuotes(message)));
}

/** Keeps only TOML's punctuation, which syntax errors name. */
function withoutQuotes(text: string): string {
  return text.replaceAll(QUOTED, (quoted) => (/^"[=,\]}#]"$/.test(quoted) ? quoted : REDACTED));
}

function redact(text: string): string {
  return SECRET_FILTER.excerpt(text.replaceAll(URL_QUERY, `$1${REDACTED}`), MAX_TEXT_LENGTH + 1);
}

function truncate(text: string): string {
  return (text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH - 1)}…` : text).toWellFormed();
}

/** The argument `publicReason` is a result of `publicConfigText()`, and replaces `reason`. */
function publicProblemText({ code, text, args }: Problem): string {
  const kind = kindOf(code);
  const reason = args?.['publicReason'];
  if (kind === undefined || reason === undefined) return publicText(text);
  return truncate(problemText(kind, { ...args, reason }));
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

/** Numbers the groups, because readers do not get the arguments from which they follow. */
export function publicProblems(problems: readonly Problem[]): readonly ClusterProblem[] {
  const groups = [...Map.groupBy(problems, groupKeyOf).values()].filter(({ length }) => length > 1);
  const numbers = new Map(
    groups.flatMap((alike, group) => alike.map((problem) => [problem, { group }] as const)),
  );
  return problems.map((problem) => ({ ...publicProblem(problem), ...numbers.get(problem) }));
}

/** Masks durations such as `again in 3.2 s`, so that the passing of time does not count as a change. */
export function withoutDurations(text: string): string {
  return text.replaceAll(/\b\d+(?:\.\d+)? (?:ms|s|min|h)\b/g, '#');
}
