/** Derives from an event's sentence the fields that its log line needs, so that a sentence with a gap does not compile. */

import type { EventName, LOG_EVENTS } from './log-events.ts';

type WithoutOptionalParts<Text> = Text extends `${infer Before}[${string}]${infer After}`
  ? `${Before}${WithoutOptionalParts<After>}`
  : Text;

type Placeholders<Text> = Text extends `${string}{${infer Placeholder}}${infer Rest}`
  ? [Placeholder, ...Placeholders<Rest>]
  : [];

/** The fields that can fill a placeholder: `other` and `mac` for `{other|mac}`, `claim` for `{claim.ip}`, `count` for `{count:VIP}`. */
type FieldsIn<Placeholder> = Placeholder extends `${infer First}|${infer Others}`
  ? FieldsIn<First> | FieldsIn<Others>
  : Placeholder extends `${infer Name}:${string}`
    ? FieldsIn<Name>
    : Placeholder extends `${infer Name}.${string}`
      ? Name
      : Placeholder;

/** A field may be absent if `valueTexts` has words for that case. */
type OneOf<Name, Event> = Name extends string
  ? Event extends { valueTexts: Record<Name, { '': string }> }
    ? unknown
    : Readonly<Record<Name, NonNullable<unknown>>>
  : never;

type AllOf<List, Event> = List extends [infer First, ...infer Others]
  ? OneOf<FieldsIn<First>, Event> & AllOf<Others, Event>
  : unknown;

type RequiredFields<Event extends { readonly text: string }> = AllOf<
  Placeholders<WithoutOptionalParts<Event['text']>>,
  Event
>;

export type LogFields<Name extends EventName> = Readonly<Record<string, unknown>> &
  { [Each in EventName]: RequiredFields<(typeof LOG_EVENTS)[Each]> }[Name];
