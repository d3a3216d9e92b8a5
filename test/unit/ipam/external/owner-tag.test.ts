import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatTag, ownerTagOf, taggedService } from '../../../../src/ipam/external/owner-tag.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';

const MARK = ownerTagOf('edge-1', '3f2a91c0-1b2c-4d3e-8f90-000000000000');
const WEB = 'shop/web' as ServiceKey;

test("formatTag() writes owner, cluster and Service, and taggedService() accepts only this cluster's tag", () => {
  assert.equal(formatTag(MARK, WEB), 'lbd edge-1 3f2a91c0 shop/web');
  assert.equal(taggedService(MARK, formatTag(MARK, WEB)), WEB);
  for (const text of [
    'lbd edge-2 3f2a91c0 shop/web',
    'lbd edge-1 00000000 shop/web',
    'lbd edge-1 3f2a91c0 shop',
    'lbd edge-1 3f2a91c0 shop/web, moved',
    ' lbd edge-1 3f2a91c0 shop/web',
    'printer, 3rd floor',
    '',
  ])
    assert.equal(taggedService(MARK, text), undefined, text);
});

test('the longest owner tag fits into a NetBox description', () => {
  const longest = formatTag(
    { ...MARK, owner: 'o'.repeat(40) },
    `${'n'.repeat(63)}/${'s'.repeat(63)}` as ServiceKey,
  );
  assert.ok(longest.length <= 200, String(longest.length));
});
