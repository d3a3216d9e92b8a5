import { boolYaml11Tag, CORE_SCHEMA, load, loadAll, mergeTag, YAMLException } from 'js-yaml';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { nonAsciiIn } from '../../../lib/text/non-ascii.ts';

/** Maps js-yaml's syntax errors to fixed messages. js-yaml's own messages quote the input, which may contain secrets. */
const ERROR_MESSAGES: readonly (readonly [RegExp, string])[] = [
  [/^tab characters/, 'a tab in the indentation, where YAML allows only spaces'],
  [/^duplicated mapping key/, 'a duplicate key'],
  [/quoted scalar/, 'a string without its closing quote'],
  [/flow collection/, 'an unclosed "[" or "{", or a missing comma between two values'],
  [/^unidentified alias|^unknown \w+ tag|tag handle/, 'a value that begins with "*" or "!" and needs quotes'],
  [/non-printable/, 'a control character'],
  [/escape sequence|hexadecimal/, 'an invalid escape after "\\" in double quotes'],
  [/indentation|mapping|separator/, 'wrong indentation, or a key without ": " after it'],
  [/single document/, 'more than one document, where one is expected'],
  [/^nesting exceeded/, 'lists or mappings more than 100 levels deep'],
  [/^aliases exceeded/, 'too many references such as "*name"'],
];

const GENERIC_MESSAGE = 'characters that YAML does not allow there';

/** Parses YAML that contains secrets. An error names the problem and its line, but never quotes the text. */
export function parseSecretYaml(text: string): Result<unknown, string> {
  try {
    return ok(load(text));
  } catch (error) {
    const only = onlyDocument(text);
    return only === undefined ? fail(yamlProblem(error, text)) : ok(only);
  }
}

/** Like `parseSecretYaml()`, but as lenient as kubectl: the first document and the last of equal keys count, `yes` is true, and `<<` merges. */
export function parseKubectlYaml(text: string): Result<unknown, string> {
  try {
    const documents = loadAll(text, { json: true, schema: CORE_SCHEMA.withTags(mergeTag, boolYaml11Tag) });
    return ok(documents.find((document) => document != null) ?? {});
  } catch (error) {
    return fail(yamlProblem(error, text));
  }
}

/** Returns the only non-empty document of a multi-document text, such as one with a trailing `---`. */
function onlyDocument(text: string): unknown {
  if (!/^---/m.test(text)) return undefined;
  try {
    const [only, ...more] = loadAll(text).filter((document) => document != null);
    return more.length === 0 ? only : undefined;
  } catch {
    return undefined;
  }
}

/** Describes a js-yaml error without quoting the text. */
export function yamlProblem(error: unknown, text: string): string {
  // Use a generic message for exceptions other than YAMLException, which js-yaml's documentation says it may throw.
  if (!(error instanceof YAMLException)) return `got ${GENERIC_MESSAGE}`;
  const { reason, mark } = error;
  if (/input is empty/.test(reason)) return 'expected a document, but the input is empty';
  const found = ERROR_MESSAGES.find(([pattern]) => pattern.test(reason))?.[1] ?? GENERIC_MESSAGE;
  if (mark === undefined) return `got ${found}`;
  // Also search the previous line for non-ASCII characters. js-yaml reports a broken key one line too late.
  const lines = text.split('\n').slice(Math.max(0, mark.line - 1), mark.line + 1);
  const nonAscii = nonAsciiIn(lines.join('\n'))?.replace(/^it/, 'that line or the one before');
  const hint = nonAscii === undefined ? '' : `; ${nonAscii}`;
  return `line ${mark.line + 1}, column ${mark.column + 1}: got ${found}${hint}`;
}
