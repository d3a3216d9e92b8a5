import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DhcpClient, type WantedLease } from '../../../../../src/features/dhcp/io/dhcp-client.ts';
import { leaseIdentity } from '../../../../../src/features/dhcp/io/lease-identity.ts';
import { MAX_FRAMES_PER_SECOND } from '../../../../../src/features/dhcp/outbox.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';

test('after a restart or a failover, lease requests are rate-limited, and their timeouts begin when the frame is sent', async (t) => {
  const wanted = Array.from(
    { length: MAX_FRAMES_PER_SECOND + 2 },
    (_, index): WantedLease => ({
      serviceKey: `default/s${index}`,
      identity: leaseIdentity('cluster', `default/s${index}` as ServiceKey),
      nic: { ifIndex: (2 + (index % 2)) as IfIndex, mac: '02:00:00:00:00:01' as Mac },
      request: { ip: `10.0.0.${100 + index}` as Ip, isInStatus: true, acceptsOther: 'never' },
      isUsable: () => false,
    }),
  );
  const asked = () => wanted.filter(({ identity }) => client.leaseOf(identity.mac)?.sentCount !== 0).length;
  const frames: { readonly at: number; readonly askedBefore: number }[] = [];
  const done = Promise.withResolvers<void>();
  const send = () => {
    if (frames.push({ at: bootTimeMs(), askedBefore: asked() }) === wanted.length) done.resolve();
    return { sent: 1, unsent: [] };
  };
  const sockets = { watch() {}, unwatch() {}, close() {}, send };
  const client = new DhcpClient({ logger: SILENT_LOGGER, random: Math.random, onChange() {}, sockets });
  t.after(() => client.close());
  const startedAt = bootTimeMs();
  client.setLeases(wanted, () => false);
  for (const { identity } of wanted) client.renewNow(identity.mac);
  await done.promise;
  assert.ok(frames.slice(MAX_FRAMES_PER_SECOND).every(({ at }) => at >= startedAt + 1_000));
  assert.deepEqual(
    frames.slice(0, wanted.length).map(({ askedBefore }) => askedBefore),
    wanted.map((_, index) => index),
  );
});
