import assert from 'node:assert/strict';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, test } from 'node:test';
import { readPassword } from '../../../../src/bgp/io/password.ts';
import type { LbdError } from '../../../../src/lib/errors.ts';

const directory = mkdtempSync(join(tmpdir(), 'lbd-password-'));
after(() => rmSync(directory, { recursive: true }));

function write(content: string | Uint8Array, mode = 0o640): string {
  const file = join(directory, 'bgp.password');
  rmSync(file, { force: true });
  writeFileSync(file, content);
  chmodSync(file, mode);
  return file;
}

describe('readPassword()', () => {
  for (const [what, content, expected] of [
    ['drops the line end', 'hunter2\n', 'hunter2'],
    ['drops a byte order mark and a Windows line end', '\ufeffhunter2\r\n', 'hunter2'],
    ['reads a file in UTF-16', Buffer.from('\ufeffhunter2\r\n', 'utf16le'), 'hunter2'],
    ['keeps "#", spaces and quotes', 'a #1 "b"', 'a #1 "b"'],
    ['accepts a password of 80 characters', 'x'.repeat(80), 'x'.repeat(80)],
  ] as const) {
    test(what, () => assert.equal(Buffer.from(readPassword(write(content))).toString(), expected));
  }
});

describe('readPassword() refuses', () => {
  for (const [what, expected, content, mode] of [
    ['an empty file', /expected a password, got an empty file/, ' \n'],
    ['two lines', /expected one password, got several lines/, 'one\ntwo\n'],
    ['a character outside of ASCII', /expected a password of ASCII characters/, 'h\u00fcnter2'],
    ['bytes that are no UTF-8', /got another encoding/, Buffer.from('h\xfcnter2', 'latin1')],
    ['a password of more than 80 characters', /at most 80 characters, got 81/, 'x'.repeat(81)],
    ['a file of more than 1024 bytes', /at most 1024 bytes, got 1025/, 'x'.repeat(1_025)],
    [
      'a file that others can read',
      /got mode 0644; .*change the password if others could have read/,
      'x',
      0o644,
    ],
    ['a file that its group can write', /got mode 0660/, 'x', 0o660],
  ] as const) {
    test(what, () => {
      const file = write(content, mode);
      assert.throws(
        () => readPassword(file),
        (error: LbdError) => {
          assert.match(error.message, expected);
          return error.code === 'bgp.bad-password' && error.message.startsWith(`${file}: `);
        },
      );
    });
  }
  test('a path that is not a file', () => {
    assert.throws(
      () => readPassword(join(directory, 'none')),
      /got none \(ENOENT\); write the router's password/,
    );
    assert.throws(() => readPassword(directory), /expected a file/);
  });
});
