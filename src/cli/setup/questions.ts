import { LbdError } from '../../lib/errors.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';

/** A prompt of `lbctl setup`. Each has an equivalent flag, and nearly all have a default. */
export type Question<Value> = {
  readonly text: string;
  /** The equivalent flag, such as `--addresses`. */
  readonly flag: string;
  readonly flagValue: string | undefined;
  readonly defaultAnswer: string | undefined;
  readonly parse: (answer: string) => Result<Value, InvalidAnswer>;
};

export type InvalidAnswer = { readonly problem: string; readonly suggestion?: string | undefined };

export function invalidAnswer(
  expected: string,
  answer: string,
  suggestion?: string,
): { ok: false; error: InvalidAnswer } {
  return fail({ problem: `expected ${expected}, got ${JSON.stringify(answer)}`, suggestion });
}

export function parseYesOrNo(answer: string): Result<boolean, InvalidAnswer> {
  if (/^(?:y|yes)$/i.test(answer)) return ok(true);
  if (/^(?:n|no)$/i.test(answer)) return ok(false);
  return invalidAnswer('yes or no', answer);
}

const YES_FLAG = '--yes';
/** After this many invalid answers to one prompt, assume that the input is not from a person. */
const MAX_INVALID_ANSWERS = 10;

export class Questions {
  readonly #io: CliIo;
  readonly #acceptsDefaults: boolean;

  /** With `acceptsDefaults` (`--yes`), every question takes its default answer without prompting. */
  constructor(io: CliIo, acceptsDefaults: boolean) {
    this.#io = io;
    this.#acceptsDefaults = acceptsDefaults;
  }

  /** Resolves with the flag's value, the user's answer or the default. Throws `LbdError` if there is none. */
  async ask<Value>(question: Question<Value>): Promise<Value> {
    const { text, flag, flagValue, defaultAnswer } = question;
    if (flagValue !== undefined) return parseOrThrow(question, flagValue, flag);
    if (this.#acceptsDefaults && defaultAnswer !== undefined) {
      this.#io.out(`${printable(`${text}: ${defaultAnswer}`)}\n`);
      return parseOrThrow(question, defaultAnswer, flag);
    }
    if (this.#acceptsDefaults || this.#io.prompt === undefined) {
      const reason = this.#acceptsDefaults ? 'it has no default' : 'there is no terminal to prompt on';
      const hasDefault = flag !== YES_FLAG && defaultAnswer !== undefined;
      const defaultHint = hasDefault ? `, or ${YES_FLAG} to accept the default (${defaultAnswer})` : '';
      const message = `expected an answer to "${text}", but ${reason}; use ${flag}${defaultHint}`;
      throw new LbdError('setup.unanswered', message);
    }
    return this.#prompt(question, this.#io.prompt);
  }

  /** Asks for confirmation. Without a terminal, this requires `--yes`. */
  async confirm(text: string): Promise<boolean> {
    return this.ask({
      text,
      flag: YES_FLAG,
      flagValue: undefined,
      defaultAnswer: 'yes',
      parse: parseYesOrNo,
    });
  }

  async #prompt<Value>(question: Question<Value>, ask: NonNullable<CliIo['prompt']>): Promise<Value> {
    let { defaultAnswer } = question;
    for (let attempt = 0; attempt < MAX_INVALID_ANSWERS; attempt++) {
      const label = defaultAnswer === undefined ? question.text : `${question.text} [${defaultAnswer}]`;
      const typedLine = await ask(`${printable(label)}: `);
      if (typedLine === undefined) {
        this.#io.out('\n');
        break;
      }
      const answer = typedLine.trim() || defaultAnswer;
      if (answer === undefined) continue;
      const parsed = question.parse(answer);
      if (parsed.ok) return parsed.value;
      const { problem, suggestion } = parsed.error;
      this.#io.out(`  ${printable(problem)}\n`);
      defaultAnswer = suggestion ?? question.defaultAnswer;
    }
    throw new LbdError(
      'setup.unanswered',
      `expected an answer to "${question.text}", got none; nothing was changed`,
    );
  }
}

function parseOrThrow<Value>({ parse }: Question<Value>, answer: string, flag: string): Value {
  const value = parse(answer.trim());
  if (value.ok) return value.value;
  const { problem, suggestion } = value.error;
  const hint = suggestion === undefined ? '' : `; did you mean ${suggestion}?`;
  throw new LbdError('cli.bad-option', `${flag}: ${problem}${hint}`);
}
