import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import * as fc from 'fast-check';
import { AF_UNIX, SOCK_DGRAM } from '../../../src/sys/constants.ts';
import type { BfdHandle, SocketHandle } from '../../../src/sys/native.ts';
import { isSystemError } from '../../../src/sys/system-error.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { native, nextLoopRound, openDescriptors, uniqueName, unixAddress } from './support.ts';

type AnyFunction = (...values: unknown[]) => unknown;

/** An emulated machine needs a minute for some hundreds. */
const RUNS = Number(process.env['LBD_TEST_RUNS'] ?? (IS_TEST_ALL ? 2_000 : 100));
// As in ../fast-check.ts, which emulated machines do not get.
fc.configureGlobal({ seed: Number(process.env['LBD_SEED'] ?? 1) });

/** The addon without its types, so that the tests can pass any value. */
const untyped = native as unknown as Readonly<Record<string, AnyFunction>>;
const functions: Readonly<Record<string, AnyFunction>> = { ...untyped };

function openUnix(): SocketHandle {
  return native.openSocket(AF_UNIX, SOCK_DGRAM, 0);
}

/** Values that are almost valid, so that they also reach the later checks. */
const nearMiss: fc.Arbitrary<unknown> = fc.oneof(
  fc.anything({
    withBigInt: true,
    withDate: true,
    withMap: true,
    withTypedArray: true,
    withSparseArray: true,
  }),
  fc.integer(),
  fc.double(),
  fc.uint8Array({ maxLength: 140 }),
  fc.array(
    fc.record({ bytes: fc.uint8Array({ maxLength: 40 }), address: fc.uint8Array({ maxLength: 140 }) }),
  ),
  fc.constantFrom<unknown>(
    new Uint8Array(new SharedArrayBuffer(16)),
    new DataView(new ArrayBuffer(8)),
    new Proxy(new Uint8Array(4), {}),
    new Proxy({}, { get: () => assert.fail('a getter that throws') }),
    detached(),
    new Uint8Array(new ArrayBuffer(8, { maxByteLength: 16 })),
    Symbol('symbol'),
    () => undefined,
    class {},
    Object.create(null),
    undefined,
  ),
);

function detached(): Uint8Array {
  const bytes = new Uint8Array(8);
  structuredClone(bytes.buffer, { transfer: [bytes.buffer] });
  return bytes;
}

/** The errors that a refused call may throw. Any other error would not tell the caller what is wrong. */
function assertRefusal(name: string, error: unknown): void {
  const fromGetter = error instanceof assert.AssertionError && error.message === 'a getter that throws';
  assert.ok(
    error instanceof TypeError || isSystemError(error) || fromGetter,
    `${name} threw ${String(error)}`,
  );
}

/** `openSocket` may succeed with random numbers, and `startBfd` with functions. The test must close what they opened. */
function callAndTidy(name: string, values: readonly unknown[]): void {
  try {
    const result = functions[name]?.(...values);
    if (name === 'openSocket') native.close(result as SocketHandle);
    if (name === 'startBfd') native.stopBfd(result as BfdHandle);
  } catch (error) {
    assertRefusal(name, error);
  }
}

// Random bytes given to bind() may be the path of a unix socket. Such a file must not appear in the source tree.
const directory = mkdtempSync(join(tmpdir(), 'lbd-arguments-'));
const startedIn = process.cwd();
process.chdir(directory);
after(() => {
  process.chdir(startedIn);
  rmSync(directory, { recursive: true });
});

describe('arguments of every function of the addon', () => {
  // These functions have a separate test, because their first argument may be a descriptor of the test runner itself.
  const byDescriptor = [
    'setSocketOptionOnFd',
    'getSocketOptionOnFd',
    'lockByte',
    'lockHolder',
    'closeOnExec',
  ];

  for (const name of Object.keys(functions).filter((each) => !byDescriptor.includes(each))) {
    it(`${name}() rejects garbage in any argument with a TypeError or an errno`, async () => {
      await nextLoopRound();
      const before = openDescriptors();
      await fc.assert(
        fc.property(fc.array(nearMiss, { maxLength: 7 }), (values) => callAndTidy(name, values)),
        { numRuns: RUNS },
      );
      assert.equal(openDescriptors(), before);
    });

    it(`${name}() refuses garbage after a good handle`, async () => {
      await nextLoopRound();
      const before = openDescriptors();
      await fc.assert(
        fc.property(fc.array(nearMiss, { maxLength: 6 }), (values) => {
          const handle = openUnix();
          try {
            // Skip release(): it returns the descriptor, and nothing here would close it.
            if (name !== 'release') callAndTidy(name, [handle, ...values]);
          } finally {
            native.close(handle);
          }
        }),
        { numRuns: RUNS },
      );
      await nextLoopRound();
      assert.equal(openDescriptors(), before);
    });
  }

  for (const name of byDescriptor) {
    it(`${name}() rejects garbage, and descriptors that are not sockets`, async () => {
      await fc.assert(
        fc.property(fc.integer({ min: 100_000 }), fc.array(nearMiss, { maxLength: 6 }), (fd, values) =>
          callAndTidy(name, [fd, ...values]),
        ),
        { numRuns: RUNS },
      );
      for (const fd of [-1, 1.5, Number.NaN, 2 ** 31, '1', null, undefined, {}, 1n]) {
        assert.throws(() => functions[name]?.(fd, 1, 2, new Uint8Array(4)), TypeError);
      }
    });
  }

  it('objects that only look like a socket are refused: copies, derived objects, proxies, plain objects', () => {
    const handle = openUnix();
    for (const impostor of [
      {},
      { ...handle },
      Object.create(handle),
      new Proxy(handle, {}),
      [],
      () => handle,
    ]) {
      assert.throws(() => functions['close']?.(impostor), /handle: expected a socket from openSocket\(\)/);
    }
    native.close(handle);
  });

  it('getsockopt() of every option of every level stays within the buffer it was given', () => {
    const handle = openUnix();
    for (const level of [0, 1, 6, 17, 41, 58, 263, 270]) {
      for (let option = 0; option < 128; option++) {
        for (const length of [1, 4, 64]) {
          try {
            assert.ok(native.getsockopt(handle, level, option, length).length <= length);
          } catch (error) {
            assertRefusal('getsockopt', error);
          }
        }
      }
    }
    native.close(handle);
  });

  it('address lengths from 0 to 200 bytes are rejected or accepted, but never overrun', () => {
    const address = unixAddress(uniqueName());
    for (let length = 0; length <= 200; length++) {
      const handle = openUnix();
      const bytes = new Uint8Array(length);
      bytes.set(address.subarray(0, Math.min(length, address.length)));
      try {
        native.bind(handle, bytes);
      } catch (error) {
        assertRefusal('bind', error);
      }
      native.close(handle);
    }
  });

  it('errors about limits name the expected values', () => {
    const handle = openUnix();
    const nothing = (): void => {};
    const pulse = native.startPulse(new Uint8Array(20), 1_000, 1_000, 1_000, nothing, nothing);
    const peer = { socket: handle, address: new Uint8Array(2), subnet: 0, key: undefined };
    const refusals: readonly [() => unknown, RegExp][] = [
      [() => native.openSocket(2 ** 31, 1, 0), /domain: expected an integer in -2147483648\.\.2147483647/],
      [() => native.bind(handle, new Uint8Array(1)), /address: expected a sockaddr of 2\.\.128 bytes/],
      [() => native.getsockopt(handle, 1, 1, 65_537), /length: expected an integer in 1\.\.65536/],
      [() => native.setsockopt(handle, 1, 1, new Uint8Array(65_537)), /value: expected at most 65536 bytes/],
      [() => native.sendMany(handle, new Array(65_537)), /datagrams: expected at most 65536/],
      [() => native.startPulse(new Uint8Array(19), 1, 1, 1, nothing, nothing), /own: expected 20 bytes/],
      [
        () => native.startPulse(new Uint8Array(20), 0, 1, 1, nothing, nothing),
        /everyMs: expected an integer in 1/,
      ],
      [() => native.setPulsePeers(pulse, new Array(129).fill(peer)), /peers: expected at most 128/],
      [() => native.setPulsePeers(pulse, [{ ...peer, key: new Uint8Array(15) }]), /key: expected 16 bytes/],
      [
        () => native.setPulsePeers(pulse, [{ ...peer, address: new Uint8Array(1) }]),
        /address: expected a sockaddr/,
      ],
      [
        () =>
          functions['setPulsePeers']?.(pulse, [{ ...peer, address: unixAddress(uniqueName()), subnet: '' }]),
        /subnet: expected a number/,
      ],
      [() => native.readPulse(pulse, new Float64Array(3)), /out: expected a Float64Array with 5 numbers/],
      [() => functions['readPulse']?.(pulse, new Uint8Array(64)), /out: expected a Float64Array/],
      [
        () => functions['readPulse']?.(handle, new Float64Array(64)),
        /handle: expected a pulse from startPulse/,
      ],
      [() => functions['setPulsePeers']?.(pulse, [1]), /handle: expected a socket from openSocket/],
      [() => functions['send']?.(handle, 'text', undefined, 0), /bytes: expected a Uint8Array/],
      [() => functions['startPolling']?.(handle, 1, 2, 3), /onEvent: expected a function/],
      [
        () => native.startPolling(handle, nothing, nothing, 1 << 20),
        /maxDatagramBytes: expected an integer in 0\.\./,
      ],
    ];
    for (const [call, message] of refusals) {
      assert.throws(call, (error) => error instanceof TypeError && message.test(error.message));
    }
    native.stopPulse(pulse);
    native.close(handle);
  });
});
