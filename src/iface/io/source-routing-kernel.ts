import { errorText } from '../../lib/errors.ts';
import { BOTH_FAMILIES, formatPrefix } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { Datagram, RawSocket } from '../../sys/sockets/socket.ts';
import { isCiliumRule } from '../cilium-rules.ts';
import { decodeDatagram, type NetlinkMessage } from '../netlink/netlink-codec.ts';
import { errnoName, RT_TABLE_UNSPEC } from '../netlink/netlink-constants.ts';
import { encodeDumpRoutes } from '../netlink/netlink-requests.ts';
import { encodeDumpRules, encodeSourceRequest, type RouteQuery } from '../netlink/netlink-rule-requests.ts';
import { formatMark, isMarkRule } from '../reply-marks.ts';
import { isBypassRoute, isBypassRule } from '../routed/bypass.ts';
import {
  isOwnRule,
  isOwnSourceRoute,
  type SourceRequest,
  type SourceRoute,
  type SourceRoutes,
  type SourceRule,
} from '../source-routing.ts';
import { type KernelRoute, type KernelRule, LBD_PROTOCOL } from '../types.ts';
import { lookUpRoute } from './netlink/look-up-route.ts';
import { readDump } from './netlink/netlink-responses.ts';
import { isFromKernel, openRuleSocket } from './netlink/netlink-socket.ts';
import { RequestSocket } from './netlink/request-socket.ts';

/** The receive buffer for rule notifications. It can be small: one notification makes lbd reread all rules, so losses do no harm. */
const NOTIFICATION_BUFFER_BYTES = 64 * 1024;

/** Reads and changes lbd's policy routing rules, and the routes in their tables, by netlink. Sends one request at a time. */
export class SourceRoutingKernel {
  readonly #requestSocket = new RequestSocket();
  #notificationSocket: RawSocket | undefined;

  /**
   * Calls `onChange` when a rule, or a route with lbd's protocol, changes. If another program removed one of lbd's, `onChange` gets
   * that program's netlink port, if the kernel reports it. Throws `SystemError`.
   */
  subscribe(onChange: (removerPort?: number) => void): void {
    if (this.#notificationSocket !== undefined) return;
    const socket = openRuleSocket(NOTIFICATION_BUFFER_BYTES, LBD_PROTOCOL);
    this.#notificationSocket = socket;
    socket.startPolling({
      onDatagrams: (datagrams) =>
        onChange(removerOf(datagrams, (portId) => this.#requestSocket.isOwnPort(portId))),
      onError: (error) => {
        if (error.stopped) this.#notificationSocket = undefined;
        onChange();
      },
      onThrow: (thrown) => {
        throw thrown;
      },
    });
  }

  /** Reads lbd's rules and routes, and the rules of the kernel and of other programs. */
  async read(): Promise<Result<SourceRoutes & { readonly foreign: readonly KernelRule[] }, string>> {
    const rules: KernelRule[] = [];
    const routes: SourceRoute[] = [];
    const filter = { table: RT_TABLE_UNSPEC, protocol: LBD_PROTOCOL };
    for (const family of BOTH_FAMILIES) {
      for (const [what, encode] of [
        ['rules', (sequence: number) => encodeDumpRules(sequence, family)],
        ['routes', (sequence: number) => encodeDumpRoutes(sequence, family, filter)],
      ] as const) {
        const messages = await this.#dump(what, encode);
        if (!messages.ok) return messages;
        for (const message of messages.value) {
          if (message.kind === 'rule') rules.push(message.rule);
          if (message.kind === 'route') routes.push(...message.routes.flatMap(toOwnRoutes));
        }
      }
    }
    const foreign = rules.filter(({ protocol }) => protocol !== LBD_PROTOCOL);
    return ok({ rules: rules.filter(isOurs), routes, foreign });
  }

  /** Sends one request, and returns any error. Adding an existing object or deleting a missing one counts as success. */
  async apply(request: SourceRequest): Promise<string | undefined> {
    const sequence = this.#requestSocket.takeSequences(1);
    const bytes = encodeSourceRequest(sequence, request);
    const exchange = await this.#requestSocket.exchange(bytes, sequence, sequence);
    if (exchange.kind !== 'answered')
      return `${describeSourceRequest(request)}: ${exchange.errno}: ${exchange.text}`;
    const response = exchange.messages.find((message) => message.kind === 'ack');
    if (response?.kind !== 'ack' || response.status.errno === 0) return undefined;
    const errno = errnoName(response.status.errno);
    const isDone = request.kind.startsWith('delete')
      ? errno === 'ENOENT' || errno === 'ESRCH'
      : errno === 'EEXIST';
    return isDone ? undefined : `${describeSourceRequest(request)}: ${errno}: ${response.status.text ?? ''}`;
  }

  lookUp(query: RouteQuery): Promise<Result<KernelRoute, string>> {
    return lookUpRoute(this.#requestSocket, query);
  }

  close(): void {
    this.#notificationSocket?.close();
    this.#notificationSocket = undefined;
    this.#requestSocket.close();
  }

  async #dump(
    dumpName: string,
    encode: (sequence: number) => Uint8Array,
  ): Promise<Result<readonly NetlinkMessage[], string>> {
    const sequence = this.#requestSocket.takeSequences(1);
    try {
      return readDump(dumpName, await this.#requestSocket.exchange(encode(sequence), sequence, sequence));
    } catch (error) {
      return fail(errorText(error));
    }
  }
}

function removerOf(
  datagrams: readonly Datagram[],
  isOwnPort: (portId: number) => boolean,
): number | undefined {
  for (const datagram of datagrams) {
    if (!isFromKernel(datagram)) continue;
    for (const message of decodeDatagram(datagram.bytes).messages) {
      if ((message.kind !== 'rule' && message.kind !== 'route') || message.event !== 'del') continue;
      const isOwn =
        message.kind === 'rule'
          ? isOurs(message.rule)
          : message.routes.some((route) => isOwnSourceRoute(route) || isBypassRoute(route));
      if (isOwn && message.portId !== 0 && !isOwnPort(message.portId)) return message.portId;
    }
  }
  return undefined;
}

function isOurs(rule: KernelRule): boolean {
  return isOwnRule(rule) || isMarkRule(rule) || isCiliumRule(rule) || isBypassRule(rule);
}

function toOwnRoutes(route: KernelRoute): readonly SourceRoute[] {
  const { table, ifIndex, gateway, destination, source, metric } = route;
  if (isBypassRoute(route) && ifIndex !== undefined) {
    const own = { table, ifIndex, gateway, destination, metric };
    return [source === undefined ? own : { ...own, source }];
  }
  if (!isOwnSourceRoute(route) || ifIndex === undefined) return [];
  if (destination.length > 0) return [{ table, ifIndex, gateway, destination }];
  return gateway === undefined ? [] : [{ table, ifIndex, gateway }];
}

/** Describes a request for the operator, in the terms of the `ip` command. */
export function describeSourceRequest(request: SourceRequest): string {
  return `${request.kind.split('-')[0]} ${describeTarget(request)}`;
}

export function describeTarget(request: SourceRequest): string {
  if ('route' in request) {
    const { destination, gateway, table } = request.route;
    const isDefault = destination === undefined || destination.length === 0;
    const what = isDefault ? 'the default route' : `the route to ${formatPrefix(destination)}`;
    return `${what}${gateway === undefined ? '' : ` via ${gateway}`} in table ${table}`;
  }
  const { from, to, incoming, mark, suppressPrefixLength } = request.rule;
  const parts = [
    ...((to === undefined && mark === undefined) || from.length > 0 ? [`from ${formatPrefix(from)}`] : []),
    ...(to === undefined ? [] : [`to ${formatPrefix(to)}`]),
    ...(mark === undefined ? [] : [`fwmark ${formatMark(mark.value)}/${formatMark(mark.mask)}`]),
    ...(incoming === undefined ? [] : [`iif ${incoming}`]),
    describeAction(request.rule),
    ...(suppressPrefixLength === undefined ? [] : [`suppress_prefixlength ${suppressPrefixLength}`]),
  ];
  return `the rule ${parts.join(' ')}`;
}

function describeAction({ isBlackhole, goto, isNop, table }: SourceRule): string {
  if (isBlackhole === true) return 'blackhole';
  if (isNop === true) return 'nop';
  return goto === undefined ? `lookup ${table}` : `goto ${goto}`;
}
