import { LbdError } from '../../lib/errors.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';

/** A prompt of `lbctl setup`. Each has an equivalent flag, and nearly all have a default. */
export type Question<Value> = {
  readonly text: string;
  /** The equivalent flag, such as `--addresses`. */
  readonly flag: string;
  /** The flag's value, if it was passed. */
  readonly given: string | undefined;
  /** The default for an empty answer, if there is one. */
  readonly proposal: string | undefined;
  /** Parses and validates a trimmed answer. */
  readonly read: (answer: string) => Result<Value, Misread>;
};

/** An invalid answer: the error message, and a suggested correction. */
export type Misread = { readonly problem: string; readonly meant?: string | undefined };

export function misread(expected: string, answer: string, meant?: string): { ok: false; error: Misread } {
  return fail({ problem: `expected ${expected}, got ${JSON.stringify(answer)}`, meant });
}

export function readYesOrNo(answer: string): Result<boolean, Misread> {
  if (/^(?:y|yes)$/i.test(answer)) return ok(true);
  if (/^(?:n|no)$/i.test(answer)) return ok(false);
  return misread('yes or no', answer);
}

const TAKE_PROPOSALS = '--yes';
/** After this many invalid answers to one prompt, assume that the input is not from a person. */
const WRONG_ANSWERS_MAX = 10;

export class Questions {
  readonly #io: CliIo;
  readonly #takesProposals: boolean;

  /** `acceptsDefaults`: never prompt, as with `--yes`. */
  constructor(io: CliIo, takesProposals: boolean) {
    this.#io = io;
    this.#takesProposals = takesProposals;
  }

  /** Resolves with the flag's value, the user's answer or the default. Throws `LbdError` if there is none. */
  async ask<Value>(question: Question<Value>): Promise<Value> {
    const { text, flag, given, proposal } = question;
    if (given !== undefined) return accepted(question, given, flag);
    if (this.#takesProposals && proposal !== undefined) {
      this.#io.out(`${printable(`${text}: ${proposal}`)}\n`);
      return accepted(question, proposal, flag);
    }
    if (this.#takesProposals || this.#io.prompt === undefined) {
      const why = this.#takesProposals ? 'it has no default' : 'there is no terminal to prompt on';
      const proposes = flag !== TAKE_PROPOSALS && proposal !== undefined;
      const or = proposes ? `, or ${TAKE_PROPOSALS} to accept the default (${proposal})` : '';
      const message = `expected an answer to "${text}", but ${why}; use ${flag}${or}`;
      throw new LbdError('setup.unanswered', message);
    }
    return this.#converse(question, this.#io.prompt);
  }

  /** Asks for confirmation. Without a terminal, this requires `--yes`. */
  async confirm(text: string): Promise<boolean> {
    return this.ask({
      text,
      flag: TAKE_PROPOSALS,
      given: undefined,
      proposal: 'yes',
      read: readYesOrNo,
    });
  }

  async #converse<Value>(question: Question<Value>, ask: NonNullable<CliIo['prompt']>): Promise<Value> {
    let { proposal } = question;
    for (let wrong = 0; wrong < WRONG_ANSWERS_MAX; wrong++) {
      const shown = proposal === undefined ? question.text : `${question.text} [${proposal}]`;
      const typed = await ask(`${printable(shown)}: `);
      if (typed === undefined) {
        this.#io.out('\n');
        break;
      }
      const answer = typed.trim() || proposal;
      if (answer === undefined) continue;
      const read = question.read(answer);
      if (read.ok) return read.value;
      const { problem, meant } = read.error;
      this.#io.out(`  ${printable(problem)}\n`);
      proposal = meant ?? question.proposal;
    }
    throw new LbdError(
      'setup.unanswered',
      `expected an answer to "${question.text}", got none; nothing was changed`,
    );
  }
}

function accepted<Value>({ read }: Question<Value>, answer: string, flag: string): Value {
  const value = read(answer.trim());
  if (value.ok) return value.value;
  const { problem, meant } = value.error;
  const hint = meant === undefined ? '' : `; did you mean ${meant}?`;
  throw new LbdError('cli.bad-option', `${flag}: ${problem}${hint}`);
}
