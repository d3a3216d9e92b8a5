import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MeasuredShares, PERIOD_MS } from '../../../../src/features/spread/measured-shares.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const [WEB, MAIL] = ['192.0.2.10', '192.0.2.11'] as [Ip, Ip];

test('MeasuredShares adds up the connections of each VIP, and forgets them after two periods', () => {
  const shares = new MeasuredShares();
  shares.add(
    [
      { ip: WEB, host: 'h1', connections: 3 },
      { ip: MAIL, host: 'h1', connections: 9 },
    ],
    PERIOD_MS,
  );
  shares.add(
    [
      { ip: WEB, host: 'h1', connections: 1 },
      { ip: WEB, host: 'h2', connections: 2 },
    ],
    10_000,
  );
  assert.deepEqual(shares.of(WEB), {
    byHost: new Map([
      ['h1', 4],
      ['h2', 2],
    ]),
    forMs: PERIOD_MS + 10_000,
  });
  shares.add([], PERIOD_MS - 10_000);
  assert.deepEqual(shares.of(WEB), {
    byHost: new Map([
      ['h1', 1],
      ['h2', 2],
    ]),
    forMs: PERIOD_MS,
  });
  assert.equal(shares.of(MAIL).byHost.size, 0);
});
