import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { type PodState, probe, writePodState } from '../../../../src/cli/installer/pod-state.ts';
import { listen, temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

test('the pod is ready when the installer has finished and lbd is ready', async (t) => {
  const file = join(temporaryDirectory(t), 'state');
  const probeWith = async (state: PodState | undefined, reasons: readonly string[]) => {
    if (state !== undefined) writePodState(state, file);
    const socket = await listen(t, (_request, response) =>
      response.end(JSON.stringify({ version: 1, reasons })),
    );
    const io = testIo();
    return [await probe(io, file, socket), io.stdout()];
  };
  assert.deepEqual(await probeWith(undefined, []), [1, 'the installer is starting\n']);
  assert.deepEqual(await probeWith({ waitsFor: 'no systemd' }, []), [1, 'no systemd\n']);
  assert.deepEqual(await probeWith('installed', []), [0, '']);
  assert.deepEqual(await probeWith('installed', ['isolated']), [1, 'isolated\n']);
  assert.deepEqual(await probeWith('removed', ['isolated']), [0, '']);
  writePodState('installed', file);
  const io = testIo();
  assert.equal(await probe(io, file, `${file}.sock`, `${file}.log`), 1);
  assert.match(io.stdout(), /lbd is not running(?!.*systemctl)/);
});

test('a rejected ConfigMap and its correction are logged once each, and the pod stays ready', async (t) => {
  const file = join(temporaryDirectory(t), 'state');
  writePodState('installed', file);
  for (const configErrors of [[], ['overlap'], ['overlap'], [], []]) {
    const socket = await listen(t, (_request, response) =>
      response.end(JSON.stringify({ version: 1, reasons: [], configErrors })),
    );
    assert.equal(await probe(testIo(), file, socket, join(file, 'unwritable')), 0);
    assert.equal(await probe(testIo(), file, socket, `${file}.log`), 0);
  }
  assert.equal(readFileSync(`${file}.log`, 'utf8'), 'overlap\nlbd runs with the current ConfigMap again\n');
});
