import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PeerView } from '../../../../src/bgp/io/speaker-status.ts';
import { listConfig } from '../../../../src/config/io/load.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { bgpProblems, locationOfSetting, peerStatus } from '../../../../src/daemon/status/bgp-status.ts';
import { PREDECESSOR_WARNING_MS } from '../../../../src/lib/compat.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

const NOW = instant(1_000);

/** A peer with no session, because of one of its settings. */
function peerWithout(reason: string, cause: NonNullable<PeerView['state']['lastEnd']>['cause']): PeerView {
  const lastEnd = { at: NOW, reason, cause, routesKeptUntil: NOW, prefixBackoffMs: 0 };
  return {
    name: 'tor',
    configIndex: 1,
    address: '192.0.2.1' as Ip,
    asn: 64_999,
    state: { status: 'idle', retryAt: NEVER, since: NOW, failures: 1, lastEnd },
    establishedCount: 0,
    advertised: { v4: 0, v6: 0 },
    bfd: undefined,
    missingRouteReasons: [],
    conflict: undefined,
  };
}

test('the status of a peer gives the line of the setting that prevents its session', () => {
  const text = '[bgp]\nasn = 64512\n[[bgp.peer]]\n[[bgp.peer]]\naddress = "192.0.2.1"\nasn = 64999\n';
  const parsed = parseConfig(text, '/etc/lbd.toml', { hostName: 'h1' });
  assert.ok(parsed.ok);
  const listing = listConfig({ ...parsed.value, digest: '', files: [] });
  const reasonOf = (...view: Parameters<typeof peerWithout>) =>
    peerStatus(peerWithout(...view), NOW, (peer, setting) => locationOfSetting(listing, peer, setting))
      .reason;
  const closed = '; since then: the peer closed the connection';
  const wrong = 'the router has ASN 64513, expected 64999';
  assert.equal(
    reasonOf(`${wrong}${closed}`, { text: wrong, setting: 'asn' }),
    `${wrong} (/etc/lbd.toml:6)${closed}`,
  );
  // Without a local_asn, that of [bgp] applies.
  const other = 'the peer ended the session: expects another ASN of this host';
  assert.equal(reasonOf(other, { text: other, setting: 'local_asn' }), `${other} (/etc/lbd.toml:2)`);
  const held = 'the peer ended the session: unacceptable hold time';
  assert.equal(reasonOf(held, { text: held, setting: 'hold_time' }), held, 'the default is in no line');
  assert.equal(reasonOf('connection refused', undefined), 'connection refused');
});

test('waiting for the old load balancer is no problem until it has lasted, and then a warning', () => {
  const view = {
    ...peerWithout('refused', undefined),
    wait: { heldBy: 'MetalLB', program: 'FRR', since: instant(0) },
  };
  const problemsAt = (ms: number) => bgpProblems([peerStatus(view, instant(ms))], ms);
  assert.equal(peerStatus(view, NOW).heldBy, 'MetalLB');
  for (const ms of [5_000, PREDECESSOR_WARNING_MS - 1]) assert.deepEqual(problemsAt(ms), []);
  const [warning] = problemsAt(PREDECESSOR_WARNING_MS);
  assert.deepEqual([warning?.code, warning?.severity], ['bgp-session-held', 'warning']);
  assert.match(
    warning?.text ?? '',
    /if it is MetalLB, finish the migration; otherwise set a different source/,
  );
});

test("another program's session is an error from the start", () => {
  const view = { ...peerWithout('refused', undefined), conflict: { program: 'BIRD', text: 'BIRD has it' } };
  const [error] = bgpProblems([peerStatus(view, NOW)], 0);
  assert.deepEqual([error?.code, error?.severity], ['bgp-session', 'error']);
  assert.match(error?.text ?? '', /BIRD has it/);
});
