/** The part of `lbctl setup` that proposes a free VIP range and prompts for the first pool. */

import { DEFAULT_POOL } from '../../config/defaults.ts';
import { parseConfig } from '../../config/parse.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { formatPrefix, formatRange, type Ip, type IpRange, parseIp, parseRange } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { suggestAddress, withPrefixLengths } from '../../lib/text/suggest-address.ts';
import type { CliIo } from '../cli-io.ts';
import { toToml } from '../render/render-config.ts';
import { findFreeRange, primarySubnet } from './free-addresses.ts';
import { probeForFreeIps } from './probe-addresses.ts';
import { type InvalidAnswer, invalidAnswer, type Questions } from './questions.ts';

const EXAMPLE_RANGE = '10.0.0.200-10.0.0.220';

/** Prompts for the VIP range, and resolves with the TOML text of the `[[pool]]`. */
export async function promptPool(
  config: Config,
  host: HostView,
  flagValue: string | undefined,
  questions: Questions,
  io: CliIo,
): Promise<string> {
  const freeRange = flagValue === undefined ? await proposeRange(config, host, io) : undefined;
  const addresses = await questions.ask({
    text: 'VIP range for Services',
    flag: '--addresses',
    flagValue,
    defaultAnswer: freeRange && formatRange(freeRange),
    parse: parseAddresses,
  });
  return poolTable(addresses);
}

async function proposeRange(config: Config, host: HostView, io: CliIo): Promise<IpRange | undefined> {
  const primary = primarySubnet(host);
  if (primary === undefined) return undefined;
  const { nic, subnet } = primary;
  const subnetText = `${formatPrefix(subnet)} on ${nic.name}`;
  io.out(`Probing for free addresses in ${subnetText} ...\n`);
  const staticVips = new Set((config.addresses ?? []).flatMap(({ ips }) => ips));
  const probe = (ips: readonly Ip[]) => probeForFreeIps(nic, ips);
  const range = await findFreeRange(host, subnet, (ip) => staticVips.has(ip), probe);
  if (range === undefined) io.out(`Found no free address in ${subnetText}.\n`);
  else {
    io.out(`${formatRange(range)} appears to be free. Make sure that it is outside your DHCP range.\n`);
  }
  return range;
}

function poolTable(addresses: readonly string[]): string {
  return `[[pool]]\nname = ${toToml(DEFAULT_POOL)}\naddresses = ${toToml(addresses)}\n`;
}

/** Parses address ranges leniently: separated by commas or spaces, with TOML quotes, netmasks, or spaces around dashes. */
export function parseAddresses(answer: string): Result<readonly string[], InvalidAnswer> {
  const parts = withPrefixLengths(answer)
    .replaceAll(/["'[\]]/g, ' ')
    .replaceAll(/\s*([-\u2010-\u2015\u2212])\s*/g, '$1')
    .split(/[\s,;]+/)
    .filter((part) => part !== '');
  if (parts.length === 0) return invalidAnswer(`addresses such as ${EXAMPLE_RANGE}`, answer);
  const ranges = parts.map((part) => parseRange(part));
  const invalidPart = parts.find((_, index) => ranges[index]?.ok === false);
  if (invalidPart !== undefined) {
    const guesses = parts.map((part, index) => (ranges[index]?.ok ? part : suggestVips(part)));
    const suggestion = guesses.includes(undefined) ? undefined : guesses.join(', ');
    return invalidAnswer(`addresses such as ${EXAMPLE_RANGE}`, invalidPart, suggestion);
  }
  const addresses = ranges.flatMap((range, index) => {
    const isPrefix = parts[index]?.includes('/') === true;
    return range.ok ? [isPrefix ? (parts[index] ?? '') : formatRange(range.value)] : [];
  });
  const parsed = parseConfig(poolTable(addresses), '', { hostName: 'localhost' });
  return parsed.ok ? ok(addresses) : fail({ problem: parsed.error[0]?.message ?? '' });
}

/** For `10.0.0.200/24`, proposes the VIP and not the whole subnet, which has the hosts' own addresses and the DHCP range. */
function suggestVips(text: string): string | undefined {
  return parseIp(text.replace(/\/\d+$/, '')) ?? suggestAddress(text);
}
