import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SilentVips } from '../../../src/election/ownership/silent-vips.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type { MemberName, SegmentKey } from '../../../src/election/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { instant } from '../../../src/lib/time.ts';
import { silenceFacts } from '../../../src/placement/facts/silence.ts';
import { gossiped } from '../../support/gossip-meta.ts';
import { metaOf } from './ownership-cluster.ts';

test('a VIP that returns to the host where it was silent does not move again at once', () => {
  const ip = '192.0.2.1' as Ip;
  const [silent, standby] = ['a' as MemberName, 'b' as MemberName];
  const segment = '192.0.2.0/24' as SegmentKey;
  const now = instant(0);
  let owner = silent;
  const vips = new SilentVips({
    settings: PROFILES.lan,
    self: standby,
    ownedBy: (name) => (name === owner ? [ip] : []),
    expectedOn: () => [segment],
  });
  const facts = gossiped(silenceFacts([{ owner: silent, segment, isAll: false, ips: new Set([ip]) }]));
  vips.memberChanged(silent, metaOf(0));
  vips.memberChanged(standby, { ...metaOf(1), facts });
  vips.update(now);
  assert.equal(vips.get(ip)?.moveAt, now);
  for (const to of [standby, silent]) {
    vips.moved(ip, owner, now, to);
    owner = to;
    vips.invalidate();
    vips.update(now);
  }
  assert.equal(vips.get(ip)?.moveAt, 60_000);
});
