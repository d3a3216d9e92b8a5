import type { KeyMismatch } from '../../election/types.ts';
import { FAILURE_TEXTS } from '../../election/wire/failure.ts';

/** The member rejects this host's gossip key. */
export const REFUSES_KEY = 'refuses-key' satisfies KeyMismatch;
/** This host rejects the member's packets, for one of the reasons in `REJECTION_TEXTS`. */
export const REFUSED = 'refused' satisfies KeyMismatch;

const TEXT_BY_CODE: Readonly<Record<string, string>> = FAILURE_TEXTS;

/** Converts the code for why a member is down to a message; undefined if the reason is unknown. */
export function silenceText(silence: string | undefined): string | undefined {
  return silence === undefined ? undefined : (TEXT_BY_CODE[silence] ?? silence);
}

export const COMPARE_KEYS = 'compare "lbctl keys list" on both hosts';
const OTHER_VERSION = 'uses a different gossip protocol version';

/** Why this host rejects a sender. Has only reasons that an operator can fix; duplicates, attacks and corruption are just counted. */
export const REJECTION_TEXTS: Readonly<Record<string, string>> = {
  version: OTHER_VERSION,
  'malformed-version': OTHER_VERSION,
  sealing: 'has a different encryption setting: set the same [gossip] key_file on both hosts',
  label: 'has a different [gossip] label',
  key: `uses a different gossip key: ${COMPARE_KEYS}`,
  source: 'is not listed in [gossip] allow',
};
