import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BUCKETS } from '../../../../../src/features/spread/nft/bucket-chains.ts';
import { bucketOfClient, jhash } from '../../../../../src/features/spread/nft/client-bucket.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';

test('jhash() matches the test vectors of lookup3.c', () => {
  const text = new TextEncoder().encode('Four score and seven years ago');
  assert.equal(jhash(new Uint8Array(0), 0), 0xdeadbeef);
  assert.equal(jhash(text, 0), 0x17770551);
  assert.equal(jhash(text, 1), 0xcd628161);
});

test('bucketOfClient() spreads the ports of a client over all buckets', () => {
  for (const client of ['198.51.100.7', '2001:db8::7'] as Ip[]) {
    const buckets = new Set<number>();
    for (let port = 1024; port < 16_384; port++) buckets.add(bucketOfClient(client, port, 0xfedcba98));
    assert.deepEqual([buckets.size, Math.min(...buckets), Math.max(...buckets)], [BUCKETS, 0, BUCKETS - 1]);
  }
});
