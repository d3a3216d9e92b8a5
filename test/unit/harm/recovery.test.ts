import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TIMINGS, vipsOf } from '../../support/harm/configuration.ts';
import { type Case, TOPOLOGIES } from '../../support/harm/matrix.ts';
import { slowRecoveries } from '../../support/harm/recovery.ts';

const OTHERS = 'standby Cluster,standby Local,neither Cluster,neither Local';
const ALL = `owner Cluster,owner Local,${OTHERS}`;

for (const [topology, fault, afterMs, reported] of [
  ['one-nic', 'tunnel-fails', 4_000, ''],
  ['one-nic', 'tunnel-fails', 4_250, ALL],
  ['one-nic', 'outage-10s', 9_000, ''],
  ['one-nic', 'forward-chain-blocked', 15_000, OTHERS],
  ['one-nic', 'forward-chain-blocked', 17_000, ALL],
  ['one-nic', 'pods-refuse', 9_000, `owner Cluster,${OTHERS}`],
  ['ring', 'pods-refuse', 9_000, 'owner Cluster,standby Cluster,neither Cluster'],
  ['cilium', 'cut', 9_000, 'owner Local,standby Local,neither Local'],
  ['cilium', 'power-loss', 9_000, ALL],
] satisfies [Case['topology'], Case['fault'], number, string][])
  test(`in ${topology}/${fault}, a failure after ${afterMs} ms counts for ${reported || 'no VIP'}`, () => {
    const vips = vipsOf(TOPOLOGIES[topology]).filter(
      (vip) => slowRecoveries({ topology, fault }, TIMINGS.default, [{ vip, afterMs }]).length > 0,
    );
    assert.equal(vips.map(({ role, policy }) => `${role} ${policy}`).join(), reported);
  });
