import assert from 'node:assert/strict';
import { test } from 'node:test';
import { loadFailureText } from '../../../../src/features/ebpf/messages.ts';

test('loadFailureText() names an old kernel, a missing privilege, or else the error', () => {
  const text = (code: string, release: string) => loadFailureText({ code, message: `bpf: ${code}` }, release);
  assert.match(text('EPERM', '6.8.0'), /unprivileged container/);
  for (const release of ['5.15.0-91-generic', '6.5-rc1'])
    assert.match(text('EINVAL', release), /needs Linux 6\.6/);
  for (const release of ['6.6.0', '6.12.9+deb13', '7.0.1']) assert.match(text('EPERM', release), /CAP_BPF/);
  assert.match(text('ENOMEM', '6.6.0'), /bpf: ENOMEM/);
});
