import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { ConntrackWatch } from '../../../../../src/features/keep-connections/io/conntrack-watch.ts';
import { buildConfig } from '../../../builders/config.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';

test('problems() reports nf_conntrack_tcp_loose while it is 0 and VIPs can move', (t) => {
  const file = join(temporaryDirectory(t), 'nf_conntrack_tcp_loose');
  const [gossips, alone] = [buildConfig({ gossip: {} }), buildConfig()];
  const watch = new ConntrackWatch(gossips, file);
  assert.deepEqual(watch.problems(), [], 'without conntrack');
  writeFileSync(file, '0\n');
  assert.match(
    watch.problems()[0]?.text ?? '',
    /^connections hang when a layer 2 VIP moves: .* \(nf_conntrack_tcp_loose is 0\)$/,
  );
  watch.reconfigure(alone);
  assert.deepEqual(watch.problems(), []);
  watch.reconfigure(gossips);
  writeFileSync(file, '1\n');
  assert.deepEqual(watch.problems(), []);
});
