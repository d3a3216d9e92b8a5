/** Implements `lbctl members`, `explain`, `drain` and `undrain` (see docs/maintenance.md). */

import { setTimeout as sleep } from 'node:timers/promises';
import { parseDuration } from '../../config/duration.ts';
import type { DrainStatus } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { fetchDrain, fetchExplanation, fetchMembers, startCommand } from '../control-client.ts';
import { renderExplanation } from '../render/render-explain.ts';
import { renderMembers } from '../render/render-members.ts';
import { jsonText, plural } from '../render/text.ts';

const DRAIN_POLL_MS = 50;
/** How often `drain --connections` polls the connection count. Counting 100,000 keeps the daemon busy for half a second. */
const CONNECTION_POLL_MS = 2_000;
/** The default timeout of `lbctl drain --wait`. It is enough for many VIPs, since each batch of them moves in about 100 ms. */
const DEFAULT_WAIT = '60s';

export async function showMembers(socket: string, json: boolean, io: CliIo): Promise<void> {
  const document = await fetchMembers(socket);
  io.out(json ? jsonText(document) : renderMembers(document.election, paintOf(io), io.terminal?.()?.columns));
}

export async function showExplanation(
  socket: string,
  subject: string,
  { json, from }: { readonly json: boolean; readonly from?: string },
  io: CliIo,
): Promise<void> {
  const explanation = await fetchExplanation(socket, subject, from);
  io.out(
    json ? jsonText(explanation) : renderExplanation(explanation, paintOf(io), io.terminal?.()?.columns),
  );
}

export type DrainOptions = {
  /** How long to wait for all VIPs to move off this host: a duration, or `true` for the default. */
  readonly wait?: string | true;
  /** Also wait for established connections, which this host keeps serving after their VIP has moved. */
  readonly connections: boolean;
};

export async function drain(
  socket: string,
  { wait, connections }: DrainOptions,
  json: boolean,
  io: CliIo,
): Promise<number> {
  if (connections && wait === undefined)
    throw new LbdError('cli.no-wait', '--connections: expected --wait as well, such as --wait=1h');
  const timeoutMs = wait === undefined ? 0 : parseWaitMs(wait);
  let status = await startCommand(socket, 'drain');
  const { connectionLoss } = status;
  if (connectionLoss !== undefined) io.err(`lbctl: ${connectionLoss}\n`);
  const deadline = performance.now() + timeoutMs;
  let hasWarned = false;
  // The first count of the UDP flows that moved to other hosts. Later ones are lower, as conntrack expires flows within minutes.
  let udpFlows: number | undefined;
  const isDone = (): boolean =>
    wait === undefined || (status.done && !(connections && (status.connections ?? 0) > 0));
  for (;;) {
    // A VIP may have come back by the time of this answer. The wait then goes on.
    if (wait !== undefined && status.done) status = await fetchDrain(socket, 'with connections');
    if (status.done) udpFlows ??= status.udpFlows;
    if (status.isLastHost && !hasWarned) io.err(`lbctl: ${lastHostText(status)}\n`);
    hasWarned ||= status.isLastHost === true;
    const leftMs = deadline - performance.now();
    if (isDone() || !status.drained || isDrainStuck(status, wait) || leftMs <= 0) break;
    await sleep(Math.min(status.done ? CONNECTION_POLL_MS : DRAIN_POLL_MS, leftMs));
    if (!status.done) status = await fetchDrain(socket, 'addresses only');
  }
  if (json) io.out(jsonText({ ...status, udpFlows }));
  else if (isDone()) io.out(`${drainText(status)}\n`);
  if (!json && !isDone() && !isDrainStuck(status, wait))
    io.err(`lbctl: ${drainText(status)}, after ${timeoutMs / 1000} s\n`);
  if (udpFlows !== undefined && udpFlows > 0) io.err(`lbctl: ${udpText(udpFlows)}\n`);
  for (const text of unplacedTexts(status)) io.err(`lbctl: ${text}\n`);
  if (status.staying !== undefined && !status.isLastHost) io.err(`lbctl: ${stayingText(status.staying)}\n`);
  if (status.failingHosts !== undefined) io.err(`lbctl: ${failingText(status.failingHosts)}\n`);
  if (status.demotedRouted !== undefined) io.err(`lbctl: ${demotedText(status.demotedRouted)}\n`);
  const lastLoss = status.connectionLoss ?? connectionLoss;
  if (lastLoss !== connectionLoss) io.err(`lbctl: ${lastLoss}\n`);
  if (lastLoss === undefined && connections && status.done && status.connections === undefined)
    io.err('lbctl: cannot count the connections that this host still serves; a reboot resets them\n');
  if (status.problem !== undefined) io.err(`lbctl: ${status.problem}\n`);
  const isRebootSafe = wait === undefined || status.stayingRouted === undefined;
  return isDone() && isRebootSafe ? EXIT_OK : EXIT_FAILURE;
}

export async function undrain(socket: string, json: boolean, io: CliIo): Promise<void> {
  const status = await startCommand(socket, 'undrain');
  const text =
    'this host can own VIPs again; layer 2 VIPs stay with their current owners ("lbctl rebalance" moves them)\n';
  io.out(json ? jsonText(status) : text);
  if (status.problem !== undefined) io.err(`lbctl: ${status.problem}\n`);
}

/** True if a drain should stop waiting because no other host is running. `--wait=DURATION` keeps waiting for a stopped host to return. */
function isDrainStuck(
  { drained, isLastHost, goneHosts, staying }: DrainStatus,
  wait: DrainOptions['wait'],
): boolean {
  return drained && isLastHost === true && staying !== undefined && (wait === true || !goneHosts);
}

function lastHostText({ goneHosts = 0 }: DrainStatus): string {
  const situation =
    goneHosts === 0 ? 'no other host exists' : 'no other host exists that runs lbd (see "lbctl members")';
  return `${situation}, so VIPs stay on this host and go down when lbd stops`;
}

function parseWaitMs(wait: string | true): number {
  const text = wait === true ? DEFAULT_WAIT : wait;
  const duration = parseDuration(text);
  if (duration.ok) return duration.value;
  throw new LbdError('cli.bad-duration', `--wait: ${duration.error}, got "${text}"`);
}

function drainText({ drained, done, left, connections, stillServedBy }: DrainStatus): string {
  if (!drained) return 'the drain was cancelled: this host was undrained in the meantime';
  if (done && stillServedBy !== undefined)
    return `lbd has released its VIPs, but ${stillServedBy} may still serve them on this host; finish the migration before a reboot`;
  if (done) {
    const text = 'this host is drained: all VIPs that can move are on other hosts';
    return connections === undefined ? text : `${text}; ${connectionsText(connections)}`;
  }
  return `this host is draining: ${left === 1 ? '1 VIP has' : `${left} VIPs have`} not moved yet`;
}

function connectionsText(count: number): string {
  if (count === 0) return 'it serves no connections to VIPs that moved';
  return `it still serves ${plural(count, 'connection')} to VIPs that moved; a reboot resets them`;
}

function failingText(hosts: readonly string[]): string {
  return `VIPs may not work on ${hosts.join(', ')}, where the last forwarding test failed, Services do not answer probes, or kube-proxy is down; check "lbctl status" there before a reboot`;
}

function udpText(count: number): string {
  const flows = count === 1 ? '1 recent UDP flow has' : `${count} recent UDP flows have`;
  return `${flows} moved to other hosts, which may choose other pods; sessions that are tied to one pod (QUIC, WireGuard, TURN) must reconnect`;
}

function demotedText(count: number): string {
  return `without [gossip], lbd cannot see the other hosts, so it still advertises ${plural(count, 'routed VIP')} at the lowest preference; before a reboot, check that routers use another host`;
}

function stayingText(count: number): string {
  const subject = count === 1 ? '1 layer 2 VIP stays' : `${count} layer 2 VIPs stay`;
  return `${subject} on this host: failover needs [gossip]`;
}

/** Names the VIPs that have no host, and the routed VIPs that only this one can serve. */
function* unplacedTexts({ unplaced, unplacedCount, stayingRouted }: DrainStatus): Iterable<string> {
  const { ips = [], count = 0 } = stayingRouted ?? {};
  const noHostFor = (vips: readonly string[], total: number) =>
    `no other host is eligible for ${listNames(vips, vips.length, { count: total })}`;
  const unserved = unplaced.filter((ip) => !ips.includes(ip));
  if (unplacedCount > count) yield `${noHostFor(unserved, unplacedCount - count)}; see "lbctl explain"`;
  const risk =
    count === 1
      ? 'this routed VIP stays on this host, and a reboot can take it down'
      : 'these routed VIPs stay on this host, and a reboot can take them down';
  if (count > 0) yield `${noHostFor(ips, count)}, so ${risk}; see "lbctl explain"`;
}

function paintOf(io: CliIo): typeof plainPaint {
  return io.colour ? colourPaint : plainPaint;
}
