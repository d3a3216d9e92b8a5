import assert from 'node:assert/strict';
import { test } from 'node:test';
import { expiryText, missingIps } from '../../../src/health-checks/certificate.ts';
import type { Ip } from '../../../src/lib/ip.ts';

const NOW = Date.UTC(2026, 0, 1);
const days = (count: number) => ({ names: '', validUntilMs: NOW + count * 86_400_000 });

test('missingIps() finds the IPs that a certificate does not cover, in any notation', () => {
  const names = 'DNS:kubernetes, IP Address:10.0.0.11, IP Address:FD00:0:0:0:0:0:0:64';
  const ips = ['10.0.0.11', '10.0.0.100', 'fd00::64', 'fd00::65'] as Ip[];
  assert.deepEqual(missingIps({ names, validUntilMs: 0 }, ips), ['10.0.0.100', 'fd00::65']);
});

test('expiryText() warns two weeks before a certificate expires', () => {
  assert.equal(expiryText(days(15), NOW), undefined);
  assert.equal(expiryText(days(14), NOW), 'expires in 14 days');
  assert.equal(expiryText(days(0.5), NOW), 'expires in 1 day');
  assert.equal(expiryText(days(-1), NOW), 'has expired');
});
