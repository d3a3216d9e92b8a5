import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

/** Runs the command on a workstation whose ssh reaches no host. */
async function rotateOnWorkstation(context: TestContext, ...args: readonly string[]) {
  const directory = temporaryDirectory(context);
  const ssh = '#!/bin/sh\necho "$*" >"$0.arguments"; echo "No route to host" >&2; exit 255\n';
  writeFileSync(join(directory, 'ssh'), ssh, { mode: 0o755 });
  const io = testIo({ env: { PATH: directory } });
  const invocation = {
    isPlugin: false,
    defaultSocket: join(directory, 'lbd.sock'),
    isLbdInstalled: () => false,
  };
  const status = await lbctl(['keys', 'rotate', ...args], io, invocation);
  return {
    status,
    stderr: io.stderr(),
    sshArguments: () => readFileSync(join(directory, 'ssh.arguments'), 'utf8'),
  };
}

test('on a workstation, lbctl keys rotate needs a destination', async (context) => {
  const { status, stderr } = await rotateOnWorkstation(context);
  assert.equal(status, 1);
  assert.match(stderr, /without a destination needs a host/);
});

test('lbctl keys rotate passes a destination to ssh, and reports why that fails', async (context) => {
  const { status, stderr, sshArguments } = await rotateOnWorkstation(context, 'ops@lb');
  assert.equal(status, 1);
  assert.equal(stderr, 'ops@lb: No route to host\nno key was changed\n');
  assert.match(sshArguments(), / -- ops@lb sh\n$/);
});
