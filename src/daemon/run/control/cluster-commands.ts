/**
 * The commands that other hosts carry out for this one: `lbctl rebalance` goes to all members, and `lbctl reassign` to the allocator.
 * They travel in gossip's report frames. A host never passes a received command on.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import * as z from 'zod/mini';
import type { Peer } from '../../../election/peers.ts';
import type { ReportFrame } from '../../../election/wire/report-frame.ts';
import { errorText } from '../../../lib/errors.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Lookups } from '../../controllers/context.ts';
import { PeerRequests } from '../../controllers/gossip/peer-requests.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import type { RebalanceResult } from '../../messages/rebalance-document.ts';
import { HOST_REBALANCE, type HostRebalance, mergeRebalances } from '../../status/rebalance-status.ts';
import { type ReassignDocument, STATUS_VERSION } from '../../types.ts';
import { MAX_REBALANCE_WAIT_MS } from './host-rebalance.ts';

const RESPONSE_TIMEOUT_MS = MAX_REBALANCE_WAIT_MS + 5_000;
/** The pause between the requests to two hosts, so that a large cluster does not get all its connections in one turn. */
const REQUEST_GAP_MS = 2;

const REQUEST = z.discriminatedUnion('command', [
  z.object({ command: z.literal('rebalance') }),
  z.object({ command: z.literal('reassign'), query: z.string() }),
]);
const IPS = z.readonly(z.array(z.custom<Ip>((ip) => typeof ip === 'string' && parseIp(ip) === ip)));
const REASSIGNED_SERVICE = z.object({
  name: z.string(),
  state: z.enum(['planned', 'written', 'waiting', 'kept', 'refused']),
  before: IPS,
  after: IPS,
  reason: z.exactOptional(z.string()),
});
const OUTCOME = z.object({
  rebalanced: z.optional(HOST_REBALANCE),
  reassigned: z.optional(
    z.object({ isDryRun: z.boolean(), services: z.readonly(z.array(REASSIGNED_SERVICE)) }),
  ),
  refusal: z.optional(z.object({ status: z.literal([400, 404, 409]), message: z.string() })),
});
type Request = z.infer<typeof REQUEST>;
type Outcome = z.infer<typeof OUTCOME>;

export type ClusterCommandsOptions = Pick<Lookups, 'peers' | 'sendReport'> & {
  /** Whether gossip has a key. Without one, any machine could pose as a member. */
  readonly isAuthenticated: boolean;
  /** The host that holds the allocator's Lease, if it is another one. */
  readonly otherAllocator: () => string | undefined;
  /** These two act on this host, and may reject with `ControlRefusal`. `isRelayed`: the operator ran the command on another host. */
  readonly rebalance: (isRelayed: boolean) => Promise<HostRebalance>;
  readonly reassign: (query: URLSearchParams) => Promise<ReassignDocument>;
  readonly logger: Logger;
};

export class ClusterCommands {
  readonly #options: ClusterCommandsOptions;
  readonly #requests: PeerRequests<Request, Outcome>;

  constructor(options: ClusterCommandsOptions) {
    this.#options = options;
    this.#requests = new PeerRequests({
      peers: options.peers,
      sendReport: options.sendReport,
      topic: 'command',
      timeoutMs: RESPONSE_TIMEOUT_MS,
      request: REQUEST,
      outcome: OUTCOME,
      serve: (request, from) => this.#serve(request, from).catch((error) => this.#refusalOf(error)),
    });
  }

  receive(frame: ReportFrame): Promise<void> {
    return this.#requests.receive(frame);
  }

  async rebalance(): Promise<RebalanceResult> {
    const hosts = this.#options.peers().others;
    const ask = async (host: Peer, index: number) => {
      if (host.isConfirmedDown) return undefined;
      await sleep(index * REQUEST_GAP_MS);
      return (await this.#requests.ask(host, { command: 'rebalance' }))?.rebalanced;
    };
    const [own, ...others] = await Promise.all([this.#options.rebalance(false), ...hosts.map(ask)]);
    const skipped = hosts.flatMap(({ name }, index) => (others[index] === undefined ? { host: name } : []));
    return { ...mergeRebalances([own, ...others.filter((result) => result !== undefined)]), skipped };
  }

  /** Rejects with `ControlRefusal` if the allocator refuses the request, or cannot be asked. */
  async reassign(query: URLSearchParams): Promise<ReassignDocument> {
    const { otherAllocator, peers, reassign, isAuthenticated } = this.#options;
    const name = otherAllocator();
    if (name === undefined) return await reassign(query);
    const allocator = peers().get(name);
    if (allocator === undefined || allocator.isConfirmedDown)
      throw runThere(name, 'this host does not reach it by gossip');
    if (!isAuthenticated) throw runThere(name, 'gossip has no key');
    const outcome = await this.#requests.ask(allocator, { command: 'reassign', query: String(query) });
    if (outcome?.reassigned) return { version: STATUS_VERSION, host: name, ...outcome.reassigned };
    if (outcome?.refusal) throw new ControlRefusal(outcome.refusal.status, outcome.refusal.message);
    const advice = 'it may have carried out the command, so check "lbctl status" before you repeat it';
    throw new ControlRefusal(409, `${name} is the allocator, and did not respond: ${advice}`);
  }

  async #serve(request: Request, from: Peer): Promise<Outcome> {
    const { rebalance, reassign, isAuthenticated, logger } = this.#options;
    logger.info({ command: request.command, by: from.name }, 'control.relayed');
    if (request.command === 'rebalance') return { rebalanced: await rebalance(true) };
    if (isAuthenticated) return { reassigned: await reassign(new URLSearchParams(request.query)) };
    throw new ControlRefusal(409, 'the allocator does not accept this command over gossip without a key');
  }

  #refusalOf(error: unknown): Outcome {
    if (error instanceof ControlRefusal) return { refusal: { status: error.status, message: error.message } };
    // As on the control socket, a failed request must not stop lbd.
    this.#options.logger.error({ error: errorText(error) }, 'control.request-failed');
    return {};
  }
}

function runThere(allocator: string, obstacle: string): ControlRefusal {
  return new ControlRefusal(409, `${allocator} is the allocator, and ${obstacle}: run this command there`);
}
