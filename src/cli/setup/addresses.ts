import { DEFAULT_POOL } from '../../config/defaults.ts';
import { parseConfig } from '../../config/parse.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { formatPrefix, formatRange, type Ip, type IpRange, parseRange } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { meantAddress } from '../../lib/text/meant-address.ts';
import type { CliIo } from '../cli-io.ts';
import { toToml } from '../render/render-config.ts';
import { findFreeRange, homeSubnet } from './free-addresses.ts';
import { askWhichAreFree } from './probe-addresses.ts';
import { type Misread, misread, type Questions } from './questions.ts';

/** The part of `lbctl setup` that proposes a free VIP range and prompts for the first pool. */

const EXAMPLE = '192.0.2.240-192.0.2.250';

/** Prompts for the VIP range, and resolves with the TOML text of the `[[pool]]`. */
export async function askForPool(
  config: Config,
  host: HostView,
  given: string | undefined,
  questions: Questions,
  io: CliIo,
): Promise<string> {
  const free = given === undefined ? await proposeRange(config, host, io) : undefined;
  const addresses = await questions.ask({
    text: 'VIP range for Services',
    flag: '--addresses',
    given,
    proposal: free && formatRange(free),
    read: readAddresses,
  });
  return poolTable(addresses);
}

async function proposeRange(config: Config, host: HostView, io: CliIo): Promise<IpRange | undefined> {
  const home = homeSubnet(host);
  if (home === undefined) return undefined;
  const { nic, subnet } = home;
  const where = `${formatPrefix(subnet)} on ${nic.name}`;
  io.out(`Probing for free addresses in ${where} ...\n`);
  const withheld = new Set((config.addresses ?? []).flatMap(({ ips }) => ips));
  const ask = (ips: readonly Ip[]) => askWhichAreFree(nic, ips);
  const range = await findFreeRange(host, subnet, (ip) => withheld.has(ip), ask);
  if (range === undefined) io.out(`Found no free address in ${where}.\n`);
  else {
    io.out(`${formatRange(range)} appears to be free. Make sure that it is outside your DHCP range.\n`);
  }
  return range;
}

function poolTable(addresses: readonly string[]): string {
  return `[[pool]]\nname = ${toToml(DEFAULT_POOL)}\naddresses = ${toToml(addresses)}\n`;
}

/** Parses address ranges leniently: separated by commas or spaces, with TOML quotes, or with spaces around dashes. */
export function readAddresses(answer: string): Result<readonly string[], Misread> {
  const parts = answer
    .replaceAll(/["'[\]]/g, ' ')
    .replaceAll(/\s*([-\u2010-\u2015\u2212])\s*/g, '$1')
    .split(/[\s,;]+/)
    .filter((part) => part !== '');
  if (parts.length === 0) return misread(`addresses such as ${EXAMPLE}`, answer);
  const ranges = parts.map((part) => parseRange(part));
  const wrong = parts.find((_, index) => ranges[index]?.ok === false);
  if (wrong !== undefined) {
    const guesses = parts.map((part, index) => (ranges[index]?.ok ? part : meantAddress(part)));
    const meant = guesses.includes(undefined) ? undefined : guesses.join(', ');
    return misread(`addresses such as ${EXAMPLE}`, wrong, meant);
  }
  const addresses = ranges.flatMap((range, index) => {
    const isPrefix = parts[index]?.includes('/') === true;
    return range.ok ? [isPrefix ? (parts[index] ?? '') : formatRange(range.value)] : [];
  });
  const checked = parseConfig(poolTable(addresses), '', { hostName: 'localhost' });
  return checked.ok ? ok(addresses) : fail({ problem: checked.error[0]?.message ?? '' });
}
