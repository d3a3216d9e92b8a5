import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  DUPLICATE_FAILURE_MS,
  DuplicateFailures,
} from '../../../../../src/daemon/controllers/gossip/duplicate-failures.ts';
import type { MemberName } from '../../../../../src/election/types.ts';
import { instant } from '../../../../../src/lib/time.ts';

test('a member that is silent on two segments is logged once', () => {
  const duplicates = new DuplicateFailures();
  const silence = { why: 'silent', lastSeenAt: instant(0), lifetimeEndsAt: instant(0) } as const;
  const isDuplicate = (name: string, atMs: number) =>
    duplicates.has({ kind: 'verdict', name: name as MemberName, silence }, instant(atMs));
  assert.deepEqual(
    [
      isDuplicate('h2', 0),
      isDuplicate('h2', 0),
      isDuplicate('h3', 0),
      isDuplicate('h3', DUPLICATE_FAILURE_MS),
    ],
    [false, true, false, false],
  );
});
