import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lbctl, lbctlProgram } from '../../../src/cli/lbctl.ts';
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

test('lbctl setup accepts the same --addresses twice', () => {
  const setup = lbctlProgram(testIo()).commands.find((command) => command.name() === 'setup');
  assert.ok(setup);
  setup.parseOptions(['--addresses', '192.0.2.32/28', '--addresses', '192.0.2.32/28']);
  assert.deepEqual(parseAddresses(setup.opts<{ addresses: string }>().addresses), {
    ok: true,
    value: ['192.0.2.32/28'],
  });
});

for (const [command, option] of [
  ['reassign', '--pool'],
  ['check --offline /nonexistent/lbd.toml', '--file'],
  ['config check /nonexistent/lbd.toml', '--file'],
  ['keys add /nonexistent/gossip.keys', '--from'],
  ['kubeconfig --admin-kubeconfig /nonexistent/admin.conf', '--ca'],
] as const) {
  test(`lbctl ${command} refuses a second value of ${option}`, async () => {
    const run = async (...values: readonly string[]) => {
      const io = testIo({ env: { LBD_SOCKET: '/nonexistent/lbd.sock' } });
      const status = await lbctl([...command.split(' '), ...values.flatMap((value) => [option, value])], io);
      return { status, stdout: io.stdout(), stderr: io.stderr() };
    };
    const single = await run('two');
    const stderr = `error: expected one ${option}, got "one" and "two"\n`;
    assert.deepEqual(await run('one', 'two'), { status: 2, stdout: '', stderr });
    assert.deepEqual(await run('two', 'two'), single);
  });
}
