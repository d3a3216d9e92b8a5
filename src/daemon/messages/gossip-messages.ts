import type { KeyMismatch, MISMATCHES } from '../../election/types.ts';
import { DEPARTURE_TEXTS, departureOf, FAILURE_TEXTS } from '../../election/wire/failure.ts';
import type { MemberFault, MemberStatus } from '../types.ts';

/** The code for a member that seems down because it rejects this host's gossip key. */
export const REFUSES_KEY = 'refuses-key' satisfies KeyMismatch;
/** The code for a member that seems down because this host rejects its gossip, for one of the reasons in `REJECTION_TEXTS`. */
export const REFUSED = 'refused' satisfies KeyMismatch;

const TEXT_BY_CODE: Readonly<Record<string, string>> = FAILURE_TEXTS;

/** Converts the code for why a member is down to a message; undefined if the reason is unknown. */
export function downReasonText(reasonCode: string | undefined): string | undefined {
  return reasonCode === undefined ? undefined : (TEXT_BY_CODE[reasonCode] ?? reasonCode);
}

/** Why a member is down or has left; undefined if it is up, or the reason is unknown. */
export function absenceText(member: MemberStatus): string | undefined {
  const { state, silence } = member;
  return state === 'left' ? DEPARTURE_TEXTS[departureOf(member, silence)] : downReasonText(silence);
}

/** Why a running member cannot serve clients, for its row in a table of hosts. */
export function faultTexts({
  forwardingFault,
  isKubeProxyDown,
  isCiliumAgentDown,
  failsProbes,
  missesPods,
}: MemberFault): readonly string[] {
  return [
    ...(forwardingFault === undefined ? [] : [`cannot forward traffic: ${forwardingFault}`]),
    ...(isKubeProxyDown ? ['its kube-proxy is down'] : []),
    ...(isCiliumAgentDown ? ['its cilium-agent is down'] : []),
    ...(failsProbes ? ['Services do not answer probes through it'] : []),
    ...(missesPods ? ['cannot reach some pods'] : []),
  ];
}

const OTHER_VERSION = 'uses a different gossip protocol version';

/** Messages for why this host rejects another host's gossip. Duplicates, attacks and corruption have none: they are only counted. */
export const REJECTION_TEXTS: Readonly<Record<string, string>> = {
  version: OTHER_VERSION,
  'malformed-version': OTHER_VERSION,
  sealing: 'has a different encryption setting: set the same [gossip] key_file on both hosts',
  label: 'has a different [gossip] label',
  key: 'uses a different gossip key: compare "lbctl keys list" on both hosts',
  source: 'is not listed in [gossip] allow',
} satisfies Record<(typeof MISMATCHES)[number], string>;
