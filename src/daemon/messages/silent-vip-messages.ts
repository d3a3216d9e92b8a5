import type { Refusal } from '../../election/types.ts';
import { SILENCE_WORDS } from '../../election/wire/silence.ts';

/** The member refuses this host's gossip key. */
export const REFUSES_KEY = 'refuses-key' satisfies Refusal;
/** This host refuses what the member sends, for one of the reasons in `REFUSAL_WORDS`. */
export const REFUSED = 'refused' satisfies Refusal;

const WORDS: Readonly<Record<string, string>> = SILENCE_WORDS;

/** Why a member counts as gone, in words; undefined when lbd knows no reason. */
export function silenceWords(silence: string | undefined): string | undefined {
  return silence === undefined ? undefined : (WORDS[silence] ?? silence);
}

export const COMPARE_KEYS = 'compare "lbctl keys list" on both hosts';
const OTHER_VERSION = 'uses a different gossip protocol version';

/**
 * Why this host refuses a sender. Only reasons that an operator can fix: the others are duplicates, attacks and broken networks,
 * and the counters have them.
 */
export const REFUSAL_WORDS: Readonly<Record<string, string>> = {
  version: OTHER_VERSION,
  'malformed-version': OTHER_VERSION,
  sealing: 'has a different encryption setting: set the same [gossip] key_file on both hosts',
  label: 'has a different [gossip] label',
  key: `uses a different gossip key: ${COMPARE_KEYS}`,
  source: 'is not listed in [gossip] allow',
};
