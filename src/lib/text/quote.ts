import { printableJson } from './printable.ts';

const MAX_QUOTED_LENGTH = 64;

/** Quotes user input for a message, as a JSON string of at most `MAX_QUOTED_LENGTH` characters. Control characters are escaped. */
export function quote(text: string): string {
  const quoted = printableJson(JSON.stringify(text.slice(0, MAX_QUOTED_LENGTH)));
  return text.length > MAX_QUOTED_LENGTH ? `${quoted}…` : quoted;
}
