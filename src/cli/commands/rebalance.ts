import type { RebalanceResult } from '../../daemon/messages/rebalance-document.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { CliIo } from '../cli-io.ts';
import { requestRebalance } from '../control-client.ts';
import { jsonText, plural, printable } from '../render/text.ts';

const MAX_LISTED_HOSTS = 20;

/** Implements `lbctl rebalance`. */
export async function rebalance(socket: string, json: boolean, io: CliIo): Promise<void> {
  const document = await requestRebalance(socket);
  if (json) io.out(jsonText(document));
  else for (const line of moveLines(document)) io.out(`${printable(line)}\n`);
  for (const line of warningsOf(document)) io.err(`lbctl: ${printable(line)}\n`);
}

function* moveLines({ moved, moving, kept, passedOver, skipped }: RebalanceResult): Iterable<string> {
  const routes = Map.groupBy(moved, ({ from, to = 'preferred hosts' }) => `from ${from} to ${to}`);
  for (const [route, moves] of [...routes].sort(([left], [right]) => (left < right ? -1 : 1)))
    yield `moved ${plural(moves.length, 'VIP')} ${route}: ${listNames(moves.map(({ ip }) => ip))}`;
  if (moving > 0) yield `${moving === 1 ? '1 VIP is' : `${moving} VIPs are`} still moving`;
  else if (moved.length === 0)
    yield kept.length + passedOver.length + skipped.length === 0
      ? 'no VIP moved: the cluster is balanced'
      : 'no VIP moved';
}

function* warningsOf({ kept, passedOver, skipped }: RebalanceResult): Iterable<string> {
  for (const { host, reason, count } of kept)
    yield `${count === 1 ? '1 VIP does' : `${count} VIPs do`} not move to ${host}: ${reason}`;
  for (const [reason, hosts] of Map.groupBy(passedOver, ({ reason }) => reason))
    yield `passed over ${namesOf(hosts)}: ${reason}`;
  if (skipped.length > 0) yield `could not reach ${namesOf(skipped)}; see "lbctl members"`;
}

function namesOf(hosts: readonly { readonly host: string }[]): string {
  return listNames(hosts.map(({ host }) => host).sort(), MAX_LISTED_HOSTS);
}
