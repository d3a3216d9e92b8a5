import type { StatusDocument, WireDocument } from '../../daemon/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { fetchProbeReplies } from '../control-client.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';

/** Who answers for addresses of Services on their segment. The daemon asks, because only it has the privilege. */

/** lbd asks five times a second for all callers together. */
const ADDRESSES_ASKED_MAX = 8;

/** What lbd heard about one address, or why it could not ask. */
export type Asked = { readonly ip: Ip; readonly heard: WireDocument | string };

/** Local addresses that some host should answer for. Those of other hosts come first: only there can the owner be heard. */
export function addressesToAsk({ addresses, election }: StatusDocument): readonly Ip[] {
  const theirs = (election?.owners ?? []).filter(({ state }) => state === 'theirs').map(({ ip }) => ip);
  const own = addresses.filter(
    ({ kind, state }) => kind === 'local' && (state === 'held' || state === 'conflict'),
  );
  return [...new Set([...theirs, ...own.map(({ ip }) => ip)])].slice(0, ADDRESSES_ASKED_MAX);
}

export function askWire(socket: string, ips: readonly Ip[]): Promise<readonly Asked[]> {
  return Promise.all(ips.map((ip) => askOne(socket, ip)));
}

/** Asks again when nobody answered, because a frame may get lost. */
async function askOne(socket: string, ip: Ip): Promise<Asked> {
  try {
    const heard = await fetchProbeReplies(socket, ip);
    const isMissed = !heard.isHere && heard.owner !== undefined && heard.answers.length === 0;
    return { ip, heard: isMissed ? await fetchProbeReplies(socket, ip) : heard };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return { ip, heard: errorText(error) };
  }
}

export function diagnoseWire(asked: readonly Asked[]): Diagnosis {
  const findings = asked.flatMap(({ ip, heard }) =>
    typeof heard === 'string' ? [finding('unseen', `cannot probe ${ip}: ${heard}`)] : strangers(heard),
  );
  const summary =
    asked.length === 0
      ? 'no layer 2 VIP to probe'
      : `${plural(asked.length, 'VIP')} probed: no duplicate owners`;
  return { title: 'Wire', summary, findings };
}

/** Machines that answer and should not, or an owner that does not answer. */
export function strangers({ ip, isHere, owner, host, answers }: WireDocument): readonly Finding[] {
  const expected = isHere ? host : owner;
  const wrong = answers.filter((answer) => answer.host === undefined || answer.host !== expected);
  const of = expected === undefined ? 'which has no owner' : `a VIP of ${expected}`;
  const found = wrong.map(({ mac, host: member }) => {
    const who = member === undefined ? `${mac}, which is not an lbd host,` : `${member} (${mac})`;
    return finding('error', `${who} answers for ${ip}, ${of}`, `ip neighbour | grep ${mac}`);
  });
  if (found.length > 0 || isHere || owner === undefined || answers.length > 0) return found;
  return [finding('error', `${ip} does not answer probes, although ${owner} owns it`, `lbctl explain ${ip}`)];
}
