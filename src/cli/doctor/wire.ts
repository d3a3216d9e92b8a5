import type { StatusDocument, WireDocument } from '../../daemon/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import { fetchProbeReplies } from '../control-client.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';

/** Doctor's section on who answers ARP and NDP for layer 2 VIPs. The daemon sends the probes, because only it has the privilege. */

/** Limit on the VIPs probed: the daemon sends five probes per second for all callers together. */
const ADDRESSES_ASKED_MAX = 8;

/** The replies to the probe for one VIP, or why the daemon could not send it. */
export type Asked = { readonly ip: Ip; readonly heard: WireDocument | string };

/** The layer 2 VIPs to probe. Other hosts' VIPs come first, because this host cannot receive its own replies. */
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

/** Probes one VIP, and retries once if there is no reply, because a frame may get lost. */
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

/** Reports machines that answer for the VIP but should not, or an owner that does not answer. */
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
