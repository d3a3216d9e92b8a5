import assert from 'node:assert/strict';
import { test } from 'node:test';
import { limitUnready } from '../../../../src/daemon/plan/unready-limit.ts';
import { fitMeta } from '../../../../src/election/wire/fit-meta.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { isUnready } from '../../../../src/placement/facts/health.ts';
import { metaOf } from '../../election/ownership-cluster.ts';
import { segmentsOf } from '../../election/wire/any-own-meta.ts';

const READY_VIP = '10.0.9.1' as Ip;

function vips(namespace: string, subnet: number, length: number) {
  return Array.from({ length }, (_, index) => ({
    ip: `10.0.${subnet}.${index}` as Ip,
    service: `${namespace}/s${index}`,
  }));
}

/** What other hosts conclude from gossip, when health checks compete for little room. */
function isRefused(ip: Ip, ...facts: Parameters<typeof limitUnready>): boolean {
  const passingChecks = Array.from({ length: 32 }, (_, index) => `check-${index}`);
  const unreadyVips = limitUnready(...facts).map((vip) => vip.ip);
  const meta = metaOf(0, {
    facts: factsOf({ passingChecks, unreadyVips }),
    segments: segmentsOf(16),
    node: 'n'.repeat(120),
  });
  return isUnready(fitMeta(meta).facts, ip);
}

test('the unready VIPs of one namespace change nothing for another', () => {
  const unready = [...vips('greedy', 1, 200), ...vips('shop', 2, 1)];
  assert.equal(isRefused(READY_VIP, unready, ['shop/web']), false);
  assert.equal(isRefused('10.0.2.0' as Ip, unready, ['shop/web']), true);
  assert.equal(isRefused('10.0.1.0' as Ip, unready, ['shop/web']), true);
});

test('a host whose kube-proxy stops refuses all VIPs before it has checked each Service', () => {
  assert.equal(isRefused(READY_VIP, vips('shop', 1, 65), ['shop/web']), true);
  assert.equal(isRefused(READY_VIP, [...vips('a', 1, 33), ...vips('b', 2, 33)], ['shop/web']), true);
});

test('the namespace with the most unready VIPs keeps its share of the list', () => {
  const listed = limitUnready([...vips('shop', 1, 32), ...vips('tenant', 2, 31)], ['tenant/web']);
  assert.equal(listed.filter(({ service }) => service.startsWith('shop/')).length, 16);
});
