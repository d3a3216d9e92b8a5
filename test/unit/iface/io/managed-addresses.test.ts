import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ManagedAddresses } from '../../../../src/iface/io/managed-addresses.ts';
import { LBD_PROTOCOL } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { type Logger, SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { ETH0, ETH1, kernelAddress } from '../../../support/fake-host.ts';

/** Addresses as a kernel without the tag reports them: nothing shows whose they are. */
const X = kernelAddress(ETH0, '192.0.2.10' as Ip, 32, undefined, 30);
const Y = kernelAddress(ETH0, '2001:db8::10' as Ip, 128, undefined, 30);

class State {
  readonly directory = mkdtempSync(join(tmpdir(), 'lbd-ownership-'));
  readonly file = join(this.directory, 'addresses.json');
  readonly warnings: string[] = [];

  constructor(t: TestContext) {
    t.after(() => rmSync(this.directory, { recursive: true, force: true }));
  }

  /** The state of a newly started process, read from the file. */
  open(hasProtocolTags = false): ManagedAddresses {
    const logger: Logger = { ...SILENT_LOGGER, warn: (_fields, event) => void this.warnings.push(event) };
    return new ManagedAddresses({ file: this.file, logger, hasProtocolTags });
  }

  recorded(): readonly string[] {
    return JSON.parse(readFileSync(this.file, 'utf8')).addresses;
  }
}

test('with IFA_PROTO support, nothing is recorded and only the tag counts', (t) => {
  const state = new State(t);
  const ownership = state.open(true);
  assert.equal(ownership.record([X]), undefined);
  assert.equal(ownership.isOurs(X), false);
  assert.equal(ownership.isOurs({ ...X, protocol: LBD_PROTOCOL }), true);
  ownership.onRemoved([X]);
  assert.equal(existsSync(state.file), false);
});

test('without IFA_PROTO support, an address is on disk before claim() returns', (t) => {
  const state = new State(t);
  const ownership = state.open();
  assert.equal(ownership.isOurs(X), false);
  assert.equal(ownership.record([X, Y]), undefined);
  assert.deepEqual(state.recorded(), ['2 192.0.2.10/32', '2 2001:db8::10/128']);
  assert.equal(statSync(state.file).mode & 0o777, 0o640);
  assert.equal(ownership.isOurs(X), true);
});

test('the record survives a restart of the process within a boot', (t) => {
  const state = new State(t);
  state.open().record([X]);
  const restarted = state.open();
  assert.equal(restarted.isOurs(X), true);
  assert.equal(restarted.isOurs(Y), false);
  restarted.onRemoved([X]);
  assert.equal(state.open().isOurs(X), false);
});

test('the NIC and the prefix length also identify an address', (t) => {
  const ownership = new State(t).open();
  ownership.record([X]);
  assert.equal(ownership.isOurs({ ...X, ifIndex: ETH1 }), false);
  assert.equal(ownership.isOurs({ ...X, prefixLength: 24 }), false);
});

test('the record of an earlier boot is ignored', (t) => {
  const state = new State(t);
  state.open().record([X]);
  const parsed = JSON.parse(readFileSync(state.file, 'utf8'));
  writeFileSync(state.file, JSON.stringify({ ...parsed, bootId: 'another' }));
  const ownership = state.open();
  assert.equal(ownership.isOurs(X), false);
  ownership.record([Y]);
  assert.deepEqual(state.recorded(), ['2 2001:db8::10/128']);
});

for (const [what, text] of [
  ['is empty', ''],
  ['is torn', '{"version":1,"bootId":"'],
  ['has another shape', '[1,2,3]'],
  ['is null', 'null'],
  ['has no addresses', '{"version":1,"bootId":"x"}'],
  ['has invalid addresses', '{"version":1,"bootId":"x","addresses":[1]}'],
  ['is binary', '\0\x01\x02'],
  ['is far too long', ' '.repeat((4 << 20) + 1)],
] as const) {
  test(`a file that ${what} is ignored and replaced`, (t) => {
    const state = new State(t);
    writeFileSync(state.file, text);
    const ownership = state.open();
    assert.equal(ownership.isOurs(X), false);
    assert.equal(ownership.record([X]), undefined);
    assert.equal(state.open().isOurs(X), true);
  });
}

/** Works like a full disk, for root too: the file to be written is a directory. */
function block(state: State): void {
  mkdirSync(`${state.file}.new`);
}

test('claim() returns the reason when addresses cannot be recorded and must not be added', (t) => {
  const state = new State(t);
  block(state);
  const ownership = state.open();
  const reason = ownership.record([X]);
  assert.match(
    reason ?? '',
    /^cannot record lbd's addresses in ".*addresses\.json", which this kernel \(.*\) needs: EISDIR/,
  );
  assert.equal(ownership.isOurs(X), false);
});

test('claim() returns the reason each time until it can record addresses again', (t) => {
  const state = new State(t);
  block(state);
  const ownership = state.open();
  assert.notEqual(ownership.record([X]), undefined);
  assert.notEqual(ownership.record([X]), undefined);
  rmSync(`${state.file}.new`, { recursive: true });
  assert.equal(ownership.record([X]), undefined);
  assert.deepEqual(state.recorded(), ['2 192.0.2.10/32']);
});

test('a failed claim() leaves earlier records unchanged', (t) => {
  const state = new State(t);
  const ownership = state.open();
  ownership.record([X]);
  block(state);
  assert.notEqual(ownership.record([X, Y]), undefined);
  assert.equal(ownership.isOurs(X), true);
  assert.equal(ownership.record([X]), undefined);
  assert.deepEqual(state.recorded(), ['2 192.0.2.10/32']);
});

test('claim() also returns a reason when the directory is missing', (t) => {
  const state = new State(t);
  rmSync(state.directory, { recursive: true });
  assert.match(state.open().record([X]) ?? '', /ENOENT/);
});

test('a record that cannot be removed is logged, and removed with the next successful write', (t) => {
  const state = new State(t);
  const ownership = state.open();
  ownership.record([X]);
  block(state);
  ownership.onRemoved([X]);
  assert.deepEqual(state.warnings, ['address.record-failed']);
  assert.equal(ownership.isOurs(X), false);
  rmSync(`${state.file}.new`, { recursive: true });
  ownership.record([Y]);
  assert.deepEqual(state.recorded(), ['2 2001:db8::10/128']);
});

test("an address does not count as lbd's own when the kernel rejected it", (t) => {
  const state = new State(t);
  const ownership = state.open();
  ownership.record([X]);
  ownership.onRejected([X]);
  assert.equal(ownership.isOurs(X), false);
  assert.equal(state.open().isOurs(X), false);
});

test('an address of lbd stays its own when the kernel rejects to add it a second time', (t) => {
  const ownership = new State(t).open();
  ownership.record([X]);
  ownership.onPresent([X]);
  ownership.record([X]);
  ownership.onRejected([X]);
  assert.equal(ownership.isOurs(X), true);
});

test("an address does not count as lbd's own any more when it is gone", (t) => {
  const state = new State(t);
  const ownership = state.open();
  ownership.record([X]);
  ownership.onPresent([X]);
  ownership.onAbsent([X]);
  assert.equal(ownership.isOurs(X), false);
  assert.equal(state.open().isOurs(X), false);
});

test('a removal notification is ignored while the address is being added, because it is about the earlier address', (t) => {
  const ownership = new State(t).open();
  ownership.record([X]);
  ownership.onPresent([X]);
  ownership.onRemoved([X]);
  ownership.record([X]);
  ownership.onAbsent([X]);
  assert.equal(ownership.isOurs(X), true);
  ownership.onPresent([X]);
  ownership.onAbsent([X]);
  assert.equal(ownership.isOurs(X), false);
});

test("an address stays lbd's own when another program removes it during a renewal", (t) => {
  const ownership = new State(t).open();
  ownership.record([X]);
  ownership.onPresent([X]);
  ownership.record([X]);
  ownership.onAbsent([X]);
  assert.equal(ownership.isOurs(X), true);
});

test('an address that expired while lbd was down is forgotten at startup, because a later one belongs to another program', (t) => {
  const state = new State(t);
  state.open().record([X, Y]);
  const restarted = state.open();
  restarted.forgetAllBut([Y]);
  assert.equal(restarted.isOurs(X), false);
  assert.equal(restarted.isOurs(Y), true);
  assert.deepEqual(state.recorded(), ['2 2001:db8::10/128']);
});
