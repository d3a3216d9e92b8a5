import assert from 'node:assert/strict';
import { test } from 'node:test';
import { availabilityOf } from '../../../../../src/daemon/controllers/reconcile/allocate.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { buildConfig } from '../../../builders/config.ts';
import { standInDeps } from '../../support/reconciler-deps.ts';

const IP = '192.0.2.1' as Ip;
const DEPS = standInDeps(buildConfig());
const UNKNOWN = { kind: 'unknown' } as const;
const blocked = (reason: string) => ({ kind: 'blocked', reason }) as const;

/** Each check that objects to the IP, with the result. A later one takes priority. */
const OBJECTIONS = [
  [{ protectedAddresses: { ...DEPS.protectedAddresses, isComplete: () => false } }, UNKNOWN],
  [{ externalIpam: { ...DEPS.externalIpam, lacksRecord: () => true } }, UNKNOWN],
  [{ layer2Driver: { ...DEPS.layer2Driver, availabilityOf: () => UNKNOWN } }, UNKNOWN],
  [{ hostAddresses: { ...DEPS.hostAddresses, availabilityOf: () => blocked('host') } }, blocked('host')],
  [{ layer2Driver: { ...DEPS.layer2Driver, availabilityOf: () => blocked('probe') } }, blocked('probe')],
  [{ vipModes: { ...DEPS.vipModes, availabilityOf: () => blocked('aggregate') } }, blocked('aggregate')],
] as const;

test('availabilityOf() calls an IP usable only if no check objects', () => {
  assert.deepEqual(availabilityOf(IP, DEPS), { kind: 'usable' });
  for (const [check, result] of OBJECTIONS)
    assert.deepEqual(availabilityOf(IP, { ...DEPS, ...check }), result);
});

test('availabilityOf() reports why an IP is blocked even while other checks are waiting', () => {
  const checks = { ...DEPS };
  for (const [check, result] of OBJECTIONS)
    assert.deepEqual(availabilityOf(IP, Object.assign(checks, check)), result);
});
