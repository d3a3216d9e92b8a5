/** A remedy is a command that an admin pastes. One that comes from another machine is shown only if this lbd could have written it. */

import { HELM_REMEDY } from '../helm-remedy.ts';
import { kindOf } from './problem-codes.ts';

type Remedied = { readonly code?: string | undefined; readonly remedy?: string | undefined };

/** An argument that needs no quotes, and is not an option. */
const PLAIN_WORD = '[\\w./:@%+][\\w./:@%+-]{0,316}';

/** Removes the problem's remedy, unless it is the command of its code, or Helm's, with plain words as arguments. */
export function withKnownRemedy<Problem extends Remedied>(problem: Problem): Problem {
  const { code, remedy } = problem;
  const own = kindOf(code)?.remedy;
  const templates = own === undefined ? [] : [own, HELM_REMEDY];
  if (remedy === undefined || templates.some((template) => patternOf(template).test(remedy))) return problem;
  const rest = { ...problem };
  Reflect.deleteProperty(rest, 'remedy');
  return rest;
}

function patternOf(template: string): RegExp {
  const literals = template.split(/\{\w+\}/).map((text) => RegExp.escape(text));
  return new RegExp(`^${literals.join(PLAIN_WORD)}$`);
}
