const MAX_QUOTED_LENGTH = 64;

/** Quotes user input for a message, as a JSON string of at most `MAX_QUOTED_LENGTH` characters. */
export function quote(text: string): string {
  const quoted = JSON.stringify(text.slice(0, MAX_QUOTED_LENGTH));
  return text.length > MAX_QUOTED_LENGTH ? `${quoted}…` : quoted;
}
