import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SUBNET_HOPS } from '../../../../../src/features/keep-connections/former-hosts.ts';
import { HostPaths } from '../../../../../src/features/keep-connections/io/host-paths.ts';
import type { HostView } from '../../../../../src/iface/host/nic-selection.ts';
import { ipFromNumber } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';

test('the NICs of VIPs are cached until most of the VIPs are gone', () => {
  const host: HostView = {
    nics: [],
    selected: { v4: new Set(), v6: new Set() },
    ownAddresses: new Map(),
    gateways: new Set(),
    macs: new Set(),
    signature: '',
  };
  let lookups = 0;
  const paths = new HostPaths({
    host: () => host,
    hops: { ...SUBNET_HOPS, networkOf: () => void lookups++ },
    testFirewall: async () => 'passed',
    onChange: () => {},
    logger: SILENT_LOGGER,
    now: () => instant(0),
  });
  const isCached = (index: number): boolean => {
    const before = lookups;
    paths.nicOf(ipFromNumber('v4', BigInt(0x0a00_0000 + index)));
    return lookups === before;
  };
  for (let index = 0; index < 100; index++) isCached(index);
  paths.trimCache(50);
  assert.equal(isCached(0), true);
  paths.trimCache(49);
  assert.equal(isCached(0), false);
});
