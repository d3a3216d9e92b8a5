import { DEFAULT_CONFIG_FILE, DEFAULT_INVITE_PORT } from '../../config/defaults.ts';
import { type LoadedFiles, loadConfig } from '../../config/io/load.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import { LbdError } from '../../lib/errors.ts';
import { formatEndpoint, type Ip, prefixContains } from '../../lib/ip.ts';
import { checkInvitePort } from '../check/check-firewall.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { plural, printable } from '../render/text.ts';
import { primarySubnet } from '../setup/free-addresses.ts';
import { isImportPending } from '../setup/old-allocator.ts';
import { requireRoot } from '../setup/service.ts';
import { readHostView } from '../setup/setup.ts';
import { formatCode, newCode } from './code.ts';
import { Invitation } from './exchange.ts';
import { collectJoinBundle, type JoinBundle, serializeBundle } from './join-bundle.ts';

const CODE_VALID_MINUTES = 10;
/** The most failed connections that `lbctl invite` prints, so that an attacker who guesses codes cannot flood the terminal. */
const MAX_FAILURES_SHOWN = 10;

export type InviteOptions = { readonly hosts: number; readonly port: number; readonly print: boolean };

/** Implements `lbctl invite`: sends the configuration, secrets and a kubeconfig to hosts that enter its code within ten minutes. */
export async function invite({ hosts, port, print }: InviteOptions, io: CliIo): Promise<number> {
  requireRoot();
  const loaded = loadShareableConfig();
  if (await isImportPending(loaded.config, loaded.files)) {
    const reason =
      'the imported load balancer may still allocate VIPs, and a host that joins starts lbd at once';
    throw new LbdError('invite.configuration', `finish "lbctl setup" on this host first: ${reason}`);
  }
  let firstBundle: JoinBundle | undefined = await collectJoinBundle(loaded);
  for (const path of firstBundle.left) io.err(`${printable(path)} is not transferred: copy it manually\n`);
  if (print) {
    if (process.stdout.isTTY) {
      const remedy = 'pipe it: lbctl invite --print | ssh HOST lbctl setup --join -';
      const message = `the output of --print contains secrets, so it is not written to a terminal; ${remedy}`;
      throw new LbdError('invite.terminal', message);
    }
    io.out(`${serializeBundle(firstBundle)}\n`);
    return EXIT_OK;
  }
  const host = await readHostView(loaded.config);
  const ip = gossipAddress(loaded.config, host);
  const code = newCode();
  const invitation = await Invitation.open({
    ip,
    port,
    code,
    ownName: loaded.config.host.name,
    maxGuests: hosts,
    validMs: CODE_VALID_MINUTES * 60_000,
    payloadFor: async () => {
      // Collect the files again for each further host, so that each gets a kubeconfig with its own token.
      const bundle = firstBundle ?? collectJoinBundle(loaded);
      firstBundle = undefined;
      return serializeBundle(await bundle);
    },
    onGuest: ({ name, address }, hasJoined) => {
      const outcome = hasJoined ? 'has joined' : 'received the keys, but did not join';
      io.out(`${printable(name)} (${address}) ${outcome}\n`);
    },
    onFailure: failureReporter(io),
  });
  const name = host.ownAddresses.get(ip) ?? '';
  const nic = [...host.nics, ...(host.unusable ?? [])].find((link) => link.name === name);
  const firewall = checkInvitePort(invitation.port, nic ?? { name, subnets: [] }, CODE_VALID_MINUTES);
  for (const { severity, text } of firewall) if (severity === 'warning') io.err(`${printable(text)}\n`);
  io.out(instructions(ip, invitation.port, code, hosts));
  const { servedCount, joinedCount } = await invitation.finish();
  if (servedCount > 0) {
    const manualPath = '/usr/share/doc/lbd/maintenance.md';
    io.out(
      `If you do not recognize one of these hosts, rotate the gossip key and the tokens: see ${manualPath}\n`,
    );
  }
  if (joinedCount === hosts) return EXIT_OK;
  const summary = `${joinedCount} of ${plural(hosts, 'host')} joined`;
  if (servedCount === hosts) io.err(`the code is used up: ${summary}; run "lbctl invite" for a new one\n`);
  else io.err(`the code expired after ${CODE_VALID_MINUTES} minutes: ${summary}\n`);
  return EXIT_FAILURE;
}

/** Loads the configuration to share. Throws if it is invalid or lacks `[gossip]`. */
function loadShareableConfig(): LoadedFiles {
  const loaded = loadConfig(DEFAULT_CONFIG_FILE);
  if (!loaded.ok)
    throw new LbdError('invite.configuration', `${DEFAULT_CONFIG_FILE} has errors; see "lbctl check"`);
  if (loaded.value.config.gossip !== undefined) return loaded.value;
  const reason = 'a second host would announce the same VIPs';
  const message = `${DEFAULT_CONFIG_FILE} has no [gossip] table, so ${reason}; "lbctl setup" adds it`;
  throw new LbdError('invite.no-gossip', message);
}

/** Returns the IP at which other hosts reach this one: its IP among the seeds, or in `gossip.bind`, or on its default NIC. */
export function gossipAddress({ gossip }: Config, host: HostView): Ip {
  const ownIps = [...host.ownAddresses.keys()];
  const seeds = new Set(gossip?.seeds.map((seed) => seed.host));
  const primary = primarySubnet(host);
  const gossipIp =
    ownIps.find((ip) => seeds.has(ip)) ??
    ownIps.find((ip) => gossip?.bind.some((prefix) => prefixContains(prefix, ip))) ??
    (primary && sourceAddressFor(host, primary.nic, primary.subnet.network));
  if (gossipIp !== undefined) return gossipIp;
  throw new LbdError('setup.no-subnet', 'expected a NIC that is up and has an address in a subnet, got none');
}

function instructions(ip: Ip, port: number, code: string, hosts: number): string {
  const target = port === DEFAULT_INVITE_PORT ? ip : formatEndpoint(ip, port);
  const [intro, subject] = hosts === 1 ? ['On the other host', 'It'] : [`On ${hosts} other hosts`, 'Each'];
  return `${intro}, install lbd and run as root:

  lbctl setup --join ${target}

${subject} prompts for this code, which is valid for ${CODE_VALID_MINUTES} minutes:

  ${formatCode(code)}

`;
}

function failureReporter(io: CliIo): (address: string, problem: string) => void {
  let failureCount = 0;
  return (address, problem) => {
    failureCount += 1;
    if (failureCount <= MAX_FAILURES_SHOWN) io.err(`${printable(`${address}: ${problem}`)}\n`);
    if (failureCount === MAX_FAILURES_SHOWN) io.err('further failures are not shown\n');
  };
}
