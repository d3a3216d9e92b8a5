/** An error from a file, a socket or the API server. Bugs throw `AssertionFailure` instead, and bad remote input is a return value. */
export class LbdError extends Error {
  /** A stable error code for programs and tests, such as `config.unknown-key`. */
  readonly code: string;
  /** The message's details, as fields for the structured log. */
  readonly fields: Readonly<Record<string, unknown>>;

  constructor(
    code: string,
    message: string,
    options: { fields?: Record<string, unknown>; cause?: unknown } = {},
  ) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = 'LbdError';
    this.code = code;
    this.fields = options.fields ?? {};
  }
}

/** How many nested `cause`s an error text includes. A longer chain is circular or adds no information. */
const MAX_CAUSES = 8;

/** Formats any thrown value and its causes as one line. */
export function errorText(thrown: unknown): string {
  return textWithCauses(thrown, MAX_CAUSES).replace(/(?<!\s)\s*[\r\n]\s*/g, ' ');
}

function textWithCauses(thrown: unknown, causesLeft: number): string {
  if (!(thrown instanceof Error)) return typeof thrown === 'string' ? thrown : safeString(thrown);
  const message = thrown.message === '' ? fallbackMessage(thrown, causesLeft) : thrown.message;
  if (thrown.cause === undefined || causesLeft === 0) return message;
  const cause = textWithCauses(thrown.cause, causesLeft - 1);
  return message.includes(cause) ? message : `${message}: ${cause}`;
}

/** Describes an error without a message, such as Node's AggregateError when connecting fails on every address of a host name. */
function fallbackMessage(error: Error, causesLeft: number): string {
  if (!(error instanceof AggregateError) || causesLeft === 0) return error.name;
  const texts = error.errors.slice(0, MAX_CAUSES).map((each) => textWithCauses(each, causesLeft - 1));
  return [...new Set(texts)].join('; ') || error.name;
}

function safeString(thrown: unknown): string {
  try {
    return String(thrown);
  } catch {
    return 'something without a text was thrown';
  }
}
