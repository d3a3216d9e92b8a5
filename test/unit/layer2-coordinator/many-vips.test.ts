import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VipRequest } from '../../../src/iface/layer2/layer2-types.ts';
import { Layer2Coordinator } from '../../../src/layer2-coordinator/layer2-coordinator.ts';
import type { Event } from '../../../src/layer2-coordinator/types.ts';
import { type Family, type Ip, ipFromNumber } from '../../../src/lib/ip.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../../src/lib/time.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';
import { ETH0, FakeHost } from '../../support/fake-host.ts';

const LIFETIME_MS = 4_000;
const FIRST_VIP = { v4: 0x0a01_0000n, v6: (0xfd00n << 112n) + 0x1_0000n };

/** A single host whose kernel is slow to add an address. */
class SlowHost {
  now = instant(1_000);
  readonly lost: Ip[] = [];
  /** The lifetime of each VIP's latest request. */
  readonly lifetimes = new Map<Ip, number>();
  readonly coordinator = new Layer2Coordinator({ prefix: 'host', lifetimeMs: LIFETIME_MS });
  readonly #additionMs: number;
  #write: { readonly doneAt: Instant; readonly event: Event } | undefined;

  constructor(additionMs: number) {
    this.#additionMs = additionMs;
    const host = new FakeHost();
    host.putHostAddress(ETH0, '10.0.0.2' as Ip, 8);
    host.putHostAddress(ETH0, 'fd00::2' as Ip, 64);
    this.#step({ kind: 'host-changed', host: host.view() });
  }

  want(family: Family, count: number): this {
    const plannedVips = Array.from({ length: count }, (_, at) => ({
      ip: ipFromNumber(family, FIRST_VIP[family] + BigInt(at)),
      services: [],
    }));
    const electionInput = { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true };
    this.#step({ kind: 'plan-changed', plannedVips, ipsToProbe: [], electionInput });
    return this;
  }

  run(ms: number): this {
    const until = after(this.now, ms);
    while (this.now < until) {
      const write = this.#write;
      this.now = latest(this.now, earliest(until, this.coordinator.deadline(), write?.doneAt ?? NEVER));
      if (write === undefined || this.now < write.doneAt)
        this.#step({ kind: 'time-passed', readSince: this.now });
      else {
        this.#write = undefined;
        this.#step(write.event);
      }
    }
    return this;
  }

  #step(event: Event): void {
    for (const effect of this.coordinator.step(event, { now: this.now })) {
      if (effect.kind === 'program') this.#program(effect.requests, effect.deadline ?? NEVER);
      if (effect.kind === 'report-address' && effect.report.kind === 'lost') this.lost.push(effect.report.ip);
    }
  }

  #program(requests: readonly VipRequest[], deadline: Instant): void {
    const isLate = this.now > deadline;
    const done = isLate ? [] : requests;
    for (const { ip, lifetimeMs } of done) this.lifetimes.set(ip, lifetimeMs);
    const outcomes = requests.map((request) =>
      isLate
        ? ({ ok: false, request, errno: 'ETIME', message: 'late' } as const)
        : ({ ok: true, request } as const),
    );
    const tookMs = done.filter(({ op }) => op === 'add').length * this.#additionMs + 1;
    this.#write = {
      doneAt: after(this.now, tookMs),
      event: { kind: 'programmed', outcomes, sentAt: this.now },
    };
  }
}

for (const family of ['v4', 'v6'] as const) {
  test(`the first of many ${family} VIPs get the same lifetime as the last`, () => {
    const host = new SlowHost(2).want(family, 2_000);
    const { lifetimeMs } = host.coordinator.layer2Vips.lifetimes;
    while (host.lifetimes.size === 0) host.run(10);
    assert.deepEqual(new Set(host.lifetimes.values()), new Set([lifetimeMs]));
    host.run(30_000);
    assert.deepEqual([host.lifetimes.size, host.lost], [2_000, []]);
    assert.deepEqual(new Set(host.lifetimes.values()), new Set([lifetimeMs]));
    assert.ok(lifetimeMs > LIFETIME_MS);
  });

  test(`${family} VIPs with a short lifetime are renewed while the host adds thousands more`, () => {
    const host = new SlowHost(3).want(family, 100).run(5_000).want(family, 3_000).run(30_000);
    assert.deepEqual([host.lifetimes.size, host.lost.length], [3_000, 0]);
  });

  test(`${family} VIPs whose addition was queued before the lifetime grew are renewed in time`, () => {
    const host = new SlowHost(3).want(family, 60);
    while (host.lifetimes.size === 0) host.run(1);
    host.want(family, 3_000).run(30_000);
    assert.deepEqual([host.lifetimes.size, host.lost.length], [3_000, 0]);
  });
}

test('VIPs that were wanted but never added do not lengthen the lifetime of later ones', () => {
  const host = new SlowHost(1).want('v6', 2_000).want('v6', 1).run(2_000);
  assert.deepEqual([...host.lifetimes.values()], [LIFETIME_MS]);
});
