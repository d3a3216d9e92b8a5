import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem } from '../../../../../src/daemon/messages/problems/problem.ts';
import {
  FIRST_RETRY_MS,
  isRequest,
  MAX_REQUESTS_PER_TICK,
  REPORT_VALID_MS,
  REQUEST_INTERVAL_MS,
  ReportCollector,
  type ReportLink,
  ReportSender,
  SUBSCRIPTION_MS,
} from '../../../../../src/daemon/run/cluster-status/report-exchange.ts';
import { hostReportOf } from '../../../../../src/daemon/status/cluster/host-report.ts';
import type { Member, MemberName } from '../../../../../src/election/types.ts';
import { CAPABILITY, MIN_CAPABILITY } from '../../../../../src/election/wire/capability.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { metaWith } from '../../../../support/gossip-meta.ts';
import { peersOver } from '../../../builders/peers.ts';
import { statusDocument } from '../../../cli/support/status-document.ts';

const [A, B] = ['a', 'b'] as [MemberName, MemberName];

/** Host `a` is the allocator, and `b` reports `text`. */
class World {
  nowMs = 1_000;
  isConnected = true;
  text = 'first';
  readonly frames: string[] = [];
  readonly members = new Map<MemberName, Member>();
  collector = new ReportCollector(this.link(A), () => {});
  sender = new ReportSender(this.link(B));

  constructor() {
    for (const name of [A, B]) this.setMember(name);
  }

  setMember(name: MemberName, fields: Partial<Member> = {}, capability = MIN_CAPABILITY): void {
    const meta = metaWith({ node: name, capability });
    this.members.set(name, { name, incarnation: 1, state: 'alive', since: instant(0), meta, ...fields });
  }

  link(self: MemberName): ReportLink {
    const send: ReportLink['send'] = async (_to, body) => {
      const frame = { from: self, body };
      this.frames.push(isRequest(frame) ? 'request' : 'report');
      if (!this.isConnected) return false;
      if (isRequest(frame)) this.sender.request(self);
      else this.collector.receive(frame);
      return true;
    };
    const peers = peersOver(() => this.members, self);
    return { peers: () => peers, send, now: () => instant(this.nowMs), random: () => 0 };
  }

  /** Returns the text that the allocator then has. */
  async run(ms: number): Promise<string | undefined> {
    for (const end = this.nowMs + ms; this.nowMs < end; this.nowMs += 1_000) {
      this.collector.tick();
      if (this.sender.isWanted)
        this.sender.offer(
          hostReportOf(statusDocument({ problems: [problem('metrics-port', { reason: this.text })] })),
        );
      await this.sender.tick();
    }
    return runAllSteps(this.collector.reports()).get(B)?.problems[0]?.text;
  }
}

test('a host reports when it is asked, and when its report changes by more than a duration', async () => {
  const world = new World();
  assert.equal(await world.run(REQUEST_INTERVAL_MS + 1_000), 'first');
  world.text = 'retrying in 3 s';
  assert.equal(await world.run(1_000), world.text);
  world.text = 'retrying in 2 s';
  await world.run(1_000);
  assert.deepEqual(world.frames, ['request', 'report', 'request', 'report', 'report']);
});

test('a lost report is sent again, and one that is not renewed expires', async () => {
  const world = new World();
  await world.run(1_000);
  [world.isConnected, world.text] = [false, 'second'];
  assert.equal(await world.run(1_000), 'first');
  world.isConnected = true;
  assert.equal(await world.run(FIRST_RETRY_MS), 'second');
  world.isConnected = false;
  assert.equal(await world.run(REPORT_VALID_MS + 2_000), undefined);
  await world.run(SUBSCRIPTION_MS);
  assert.equal(world.sender.isWanted, false);
});

test('the allocator soon has the report again after either host restarts', async () => {
  const world = new World();
  await world.run(1_000);
  [world.sender, world.text] = [new ReportSender(world.link(B)), 'restarted'];
  world.setMember(B, { incarnation: 2 });
  assert.equal(await world.run(FIRST_RETRY_MS), 'restarted');
  world.collector = new ReportCollector(world.link(A), () => {});
  assert.equal(await world.run(1_000), 'restarted');
});

test('a dead or downgraded host loses its report, and gets no frame', async () => {
  for (const [state, capability] of [
    ['dead', CAPABILITY],
    ['alive', MIN_CAPABILITY - 1],
  ] as const) {
    const world = new World();
    await world.run(1_000);
    world.setMember(B, { state }, capability);
    assert.equal(await world.run(2 * REQUEST_INTERVAL_MS), undefined);
    assert.deepEqual(world.frames, ['request', 'report']);
  }
});

test('a host sends no report to an allocator that was downgraded', async () => {
  const world = new World();
  await world.run(1_000);
  world.setMember(A, {}, MIN_CAPABILITY - 1);
  world.text = 'second';
  assert.equal(await world.run(10_000), 'first');
});

test('the allocator limits its requests, and keeps no report of an unknown host', () => {
  const world = new World();
  for (let index = 0; index < 1_000; index++) world.setMember(`h${index}` as MemberName);
  world.collector.tick();
  assert.equal(world.frames.length, MAX_REQUESTS_PER_TICK);
  world.collector.receive({
    from: 'unknown' as MemberName,
    body: Buffer.from(JSON.stringify(hostReportOf(statusDocument()))),
  });
  assert.equal(runAllSteps(world.collector.reports()).size, 0);
});
