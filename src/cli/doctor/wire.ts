/** Doctor's section on which machines answer ARP and NDP for layer 2 VIPs. The daemon sends the probes, as lbctl lacks the privilege. */

import type { StatusDocument, WireDocument } from '../../daemon/types.ts';
import { isUsableLink } from '../../election/attachments.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { hasStrictArp, STRICT_ARP_TEXT } from '../check/check-ipvs.ts';
import { fetchProbeReplies } from '../control-client.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';

/** The most VIPs that doctor probes with ARP or NDP. The daemon sends only five such probes per second. */
const MAX_VIPS_PROBED = 8;

/** The ARP or NDP replies for one VIP, or why the daemon could not send the probe. */
export type VipProbe = { readonly ip: Ip; readonly result: WireDocument | string };

/** The layer 2 VIPs to probe. Other hosts' VIPs come first, because this host cannot receive its own replies. */
export function vipsToProbe({ addresses, election }: StatusDocument): readonly Ip[] {
  const remoteVips = (election?.owners ?? []).filter(({ state }) => state === 'theirs').map(({ ip }) => ip);
  const ownVips = addresses.filter(
    ({ kind, state }) => kind === 'local' && (state === 'held' || state === 'conflict'),
  );
  return [...new Set([...remoteVips, ...ownVips.map(({ ip }) => ip)])].slice(0, MAX_VIPS_PROBED);
}

export function probeVips(socket: string, ips: readonly Ip[]): Promise<readonly VipProbe[]> {
  return Promise.all(ips.map((ip) => probeVip(socket, ip)));
}

/** Probes one VIP, and retries once if there is no reply, because a frame may get lost. */
async function probeVip(socket: string, ip: Ip): Promise<VipProbe> {
  try {
    const result = await fetchProbeReplies(socket, ip);
    const isOwnerSilent = !result.isHere && result.owner !== undefined && result.answers.length === 0;
    return { ip, result: isOwnerSilent ? await fetchProbeReplies(socket, ip) : result };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return { ip, result: errorText(error) };
  }
}

/** With IPVS and without strict ARP, a node without lbd answers ARP for every VIP. */
export function diagnoseWire(
  probes: readonly VipProbe[],
  hasIpvs = false,
  isArpStrict = hasStrictArp,
): Diagnosis {
  const findings = probes.flatMap(({ ip, result }) =>
    typeof result === 'string' ? [finding('unseen', `cannot probe ${ip}: ${result}`)] : replyFindings(result),
  );
  if (hasIpvs && !isArpStrict() && probes.some(hasUnknownArpResponder))
    findings.push(finding('warning', `with IPVS, ${STRICT_ARP_TEXT}`));
  const summary =
    probes.length === 0
      ? 'no layer 2 VIP to probe'
      : `${plural(probes.length, 'VIP')} probed: no duplicate owners`;
  return { title: 'Wire', summary, findings };
}

function hasUnknownArpResponder({ ip, result }: VipProbe): boolean {
  return (
    familyOf(ip) === 'v4' &&
    typeof result !== 'string' &&
    result.answers.some(({ host }) => host === undefined)
  );
}

/** Reports machines that answer for the VIP but should not, or an owner that does not answer. */
export function replyFindings(result: WireDocument): readonly Finding[] {
  const { ip, isHere, owner, host, answers } = result;
  const expectedHost = isHere ? host : owner;
  const unexpected = answers.filter((answer) => answer.host === undefined || answer.host !== expectedHost);
  const ownerText = expectedHost === undefined ? 'which has no owner' : `a VIP of ${expectedHost}`;
  const findings = unexpected.map(({ mac, host: member }) => {
    const responder = member === undefined ? `${mac}, which is not an lbd host,` : `${member} (${mac})`;
    return finding('error', `${responder} answers for ${ip}, ${ownerText}`, `ip neighbour | grep ${mac}`);
  });
  if (findings.length > 0 || isHere || owner === undefined || answers.length > 0) return findings;
  return [silenceFinding(result)];
}

/** A missing reply is the owner's fault only if this host reaches something else on the VIP's network. */
function silenceFinding({ ip, owner, network, interface: nic }: WireDocument): Finding {
  if (network !== undefined && !isUsableLink(network))
    return finding('unseen', `cannot probe ${ip}: this host does not reach ${network.name} on ${nic}`);
  if (network?.state === 'silent') {
    const text = `${ip} does not answer probes, and neither does anything else on ${nic}: the fault may be this host's link`;
    return finding('warning', text, `lbctl explain ${ip}`);
  }
  return finding('error', `${ip} does not answer probes, although ${owner} owns it`, `lbctl explain ${ip}`);
}
