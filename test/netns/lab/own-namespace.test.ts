import assert from 'node:assert/strict';
import { test } from 'node:test';
import { enterOwnNamespace, ip, ipBatch, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

// Duplicate address detection makes the kernel's delay last a second, where it usually lasts microseconds.
test('an IPv6 address is usable as soon as a test has added it', { skip: SKIP }, async () => {
  const other = await startOtherHost();
  ip(`link add eth0 up type veth peer name eth0 netns ${other.pid}`);
  other.ip('link set eth0 up');
  const tentative = ['-6', 'address', 'show', 'scope', 'global', 'tentative'];
  ip('address add fd77::1/64 dev eth0');
  assert.equal(run('ip', ...tentative), '');
  ipBatch(['addr replace fd77::2/64 dev eth0']);
  assert.equal(run('ip', ...tentative), '');
  other.ip('-6 addr add fd77::3 dev eth0');
  assert.equal(other.run('ip', ...tentative), '');
});
