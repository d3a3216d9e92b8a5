/** The part of `lbctl setup` that creates the `[gossip]` table and key, which hosts need to elect VIP owners. */

import { existsSync } from 'node:fs';
import { DEFAULT_KEY_FILE } from '../../config/defaults.ts';
import { DEFAULT_GOSSIP_PORT } from '../../config/schema/gossip-schema.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { LbdError } from '../../lib/errors.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import { ok, type Result } from '../../lib/result.ts';
import type { CliIo } from '../cli-io.ts';
import { generateKey } from '../commands/keys.ts';
import { listeners } from '../doctor/processes.ts';
import { freeGossipPort } from '../import/cluster.ts';
import { toToml } from '../render/render-config.ts';
import { type InvalidAnswer, invalidAnswer, type Questions } from './questions.ts';
import { type PlannedSteps, shellQuote } from './steps.ts';

/** Prompts for this host's IP and returns the `[gossip]` table. Without it, a host added later would announce the same VIPs. */
export async function promptGossip(
  host: HostView,
  ownIp: Ip,
  flagValue: string | undefined,
  questions: Questions,
): Promise<string> {
  const ip = await questions.ask({
    text: "This host's IP, as other hosts reach it",
    flag: '--host-address',
    flagValue,
    defaultAnswer: ownIp,
    parse: (answer) => readOwnAddress(answer, host),
  });
  return `[gossip]\nseeds = ${toToml([ip])}\n`;
}

/** Returns the line of `[gossip]` that avoids the ports in use on this host and in `clusterPorts`. Empty if the default is free. */
export function chooseGossipPort(clusterPorts: Iterable<number>, io: CliIo): string {
  const port = freeGossipPort(new Set([...clusterPorts, ...listeners().map((each) => each.port)]));
  if (port === DEFAULT_GOSSIP_PORT) return '';
  io.out(
    `Another program uses port ${DEFAULT_GOSSIP_PORT}, so lbd will gossip on port ${port}. Firewalls must allow it between the hosts, for UDP and TCP.\n`,
  );
  return `port = ${port}\n`;
}

function readOwnAddress(answer: string, { ownAddresses }: HostView): Result<Ip, InvalidAnswer> {
  const ip = parseIp(answer);
  if (ip !== undefined && ownAddresses.has(ip)) return ok(ip);
  return invalidAnswer('an address of this host', answer);
}

export function planKeys({ gossip }: Config, { ownAddresses }: HostView, io: CliIo): PlannedSteps {
  const file = gossip === undefined ? DEFAULT_KEY_FILE : gossip.keyFile;
  if (file === undefined) return { existingNotes: ['[gossip] is unencrypted: insecure = true'], steps: [] };
  if (existsSync(file)) return { existingNotes: [`keeping ${file}`], steps: [] };
  // Never generate a key if other hosts are configured: this host could not gossip with them, and would claim their VIPs.
  const otherSeeds = gossip?.seeds.filter(({ host }) => !ownAddresses.has(host as Ip));
  if (otherSeeds !== undefined && (otherSeeds.length > 0 || gossip?.seeds.length === 0)) {
    const origin = otherSeeds[0] === undefined ? 'another host' : `${otherSeeds[0].host}, a seed in [gossip]`;
    const keygenHint = `if no host has one yet, run "lbctl keygen --out ${shellQuote(file)}"`;
    throw new LbdError('setup.no-key', `${file} is missing: copy it from ${origin}; ${keygenHint}`);
  }
  const run = async () => {
    await generateKey(file, { ...io, out: () => {} });
    return `wrote ${file}, the gossip key for all hosts`;
  };
  return { existingNotes: [], steps: [{ command: `lbctl keygen --out ${shellQuote(file)}`, run }] };
}
