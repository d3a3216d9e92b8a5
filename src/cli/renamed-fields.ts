/** The JSON fields of the last release that have another name now. Its daemon may still run after a package upgrade (ADR 25). */
const NEW_NAMES: Readonly<Record<string, string>> = {
  told: 'advertised',
  homeless: 'unplaced',
  homelessCount: 'unplacedCount',
  otherSharers: 'otherActiveHosts',
};

/** Inside a JSON string every quote is escaped, so this matches only field names. */
const OLD_FIELD = new RegExp(`(?<=[{,]\\s*")(?:${Object.keys(NEW_NAMES).join('|')})(?=":)`, 'g');

export function withNewFieldNames(json: string): string {
  return json.replaceAll(OLD_FIELD, (name) => NEW_NAMES[name] ?? name);
}
