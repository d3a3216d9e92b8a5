import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lbctlProgram } from '../../../src/cli/lbctl.ts';
import { parseAddresses } from '../../../src/cli/setup/addresses.ts';
import { testIo } from './support/test-io.ts';

test('lbctl setup keeps the ranges of every --addresses', () => {
  const setup = lbctlProgram(testIo()).commands.find((command) => command.name() === 'setup');
  assert.ok(setup);
  setup.parseOptions(['--addresses', '192.0.2.10-192.0.2.15', '--addresses=192.0.2.32/28,2001:db8::/120']);
  assert.deepEqual(parseAddresses(setup.opts<{ addresses: string }>().addresses), {
    ok: true,
    value: ['192.0.2.10-192.0.2.15', '192.0.2.32/28', '2001:db8::/120'],
  });
});
