import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkIpvs } from '../../../../src/cli/check/check-ipvs.ts';
import { diagnoseWire, type VipProbe } from '../../../../src/cli/doctor/wire.ts';
import type { GossipConfig } from '../../../../src/config/types.ts';

const gossip = {} as GossipConfig;
const deadNodes = { enabled: true, resetEarly: false };

function said(config: Parameters<typeof checkIpvs>[0], hasIpvs: boolean, isArpStrict: boolean): string {
  return checkIpvs(config, { host: { hasIpvs } }, () => isArpStrict)
    .remarks.map(({ text }) => text)
    .join('\n');
}

test('checkIpvs() says that dead node avoidance is unavailable, and when all nodes need lbd', () => {
  assert.equal(said({ gossip, deadNodes }, false, false), '');
  assert.equal(said({ gossip, deadNodes }, true, true), 'Dead node avoidance is not available with IPVS.');
  assert.match(
    said({ gossip, deadNodes: { ...deadNodes, enabled: false } }, true, false),
    /^Run lbd on all nodes: .*strictARP: true\.$/,
  );
});

test('diagnoseWire() names strictARP when a machine without lbd answers ARP for a VIP with IPVS', () => {
  const namesIt = (ip: string, host: string | undefined, hasIpvs: boolean, isStrict = false): boolean => {
    const result = { ip, isHere: true, host: 'n1', answers: [{ mac: '02:00:00:00:00:04', host }] };
    const probes = [{ ip, result } as unknown as VipProbe];
    return /strictARP/.test(JSON.stringify(diagnoseWire(probes, hasIpvs, () => isStrict)));
  };
  assert.equal(namesIt('10.0.0.200', undefined, true), true);
  assert.equal(namesIt('10.0.0.200', undefined, false), false);
  assert.equal(namesIt('10.0.0.200', undefined, true, true), false);
  assert.equal(namesIt('10.0.0.200', 'n2', true), false);
  assert.equal(namesIt('fd00::200', undefined, true), false);
});
