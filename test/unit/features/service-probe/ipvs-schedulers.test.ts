import assert from 'node:assert/strict';
import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { ipvsSchedulerReader } from '../../../../src/features/service-probe/io/ipvs-schedulers.ts';
import { instant } from '../../../../src/lib/time.ts';

const TABLE = `IP Virtual Server version 1.2.1 (size=4096)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port Forward Weight ActiveConn InActConn
TCP  0A4D00C8:0050 rr persistent 2700000 FFFFFFFF
  -> 0AF40202:1F90      Masq    1      0          0
UDP  0A4D00C8:0035 rr
TCP  [fd77:0000:0000:0000:0000:0000:0000:0200]:0050 mh
`;

test('the schedulers are empty without IPVS, and are read again only after a while', () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'lbd-ipvs-'));
  const file = join(directory.path, 'ip_vs');
  let now = instant(1_000);
  const schedulers = ipvsSchedulerReader(() => now, file);
  assert.deepEqual(schedulers(), []);
  writeFileSync(file, TABLE);
  assert.deepEqual(schedulers(), []);
  now = instant(10_000);
  assert.deepEqual(schedulers(), ['rr', 'mh']);
});
