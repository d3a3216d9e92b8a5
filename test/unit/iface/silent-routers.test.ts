import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type PathState, UNKNOWN } from '../../../src/iface/probing/path-check.ts';
import { SILENT_AFTER_MS, SilentRouters } from '../../../src/iface/silent-routers.ts';
import type { ReturnPath } from '../../../src/iface/source-routing.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { instant } from '../../../src/lib/time.ts';

function pathOn(nic: number, mac = '02:00:00:00:00:01'): ReturnPath {
  return {
    interface: `eth${nic}`,
    ifIndex: nic as IfIndex,
    family: 'v6',
    subnets: [],
    gateway: 'fe80::1' as Ip,
    table: nic,
    sharesDefaultRoute: false,
    automatic: { vips: [], mac: mac as Mac },
  };
}

/** Probes that have long gone unanswered, as when another part of lbd watches the same IP. */
const UNANSWERED: PathState = { ...UNKNOWN, unansweredMs: 10 * SILENT_AFTER_MS };
const ANSWERED: PathState = { ...UNKNOWN, answer: 'yes' };

/** Each string is one second, with `r` for a reply, `h` for a packet from the router, and `a` if it answers probes. */
function statesAfter(seconds: readonly string[], routers = new SilentRouters()): string {
  const path = pathOn(1);
  const counters = { replies: 0, fromRouter: 0 };
  const states = seconds.map((events, second) => {
    counters.replies += Number(events.includes('r'));
    counters.fromRouter += Number(events.includes('h'));
    const probed = () => (events.includes('a') ? ANSWERED : UNANSWERED);
    routers.update([path], new Map([[path.table, { ...counters }]]), probed, instant(second * 1_000));
    if (routers.isSilent(path)) return 'silent';
    return routers.targets.length > 0 ? 'probed' : '-';
  });
  return states.join(' ');
}

for (const [what, seconds, expected] of [
  ['that dies under a stream is silent', ['rh', 'r', '', 'r', ''], '- probed probed silent silent'],
  ['whose paths are idle is not probed', ['rh', '', '', '', ''], '- - - - -'],
  ['that forwards is not probed, so it need not answer', ['rh', 'rh', 'rh', 'rh'], '- - - -'],
  [
    'that answers probes keeps a one-way stream',
    ['r', 'ra', 'r', 'ra', 'a'],
    'probed probed probed probed -',
  ],
  ['is not silent because of one last reply', ['r', '', '', '', 'r'], 'probed probed probed probed silent'],
  ['returns with an answer', ['r', 'r', 'r', 'a'], 'probed probed silent -'],
  ['returns with a forwarded packet', ['r', 'r', 'r', 'rh'], 'probed probed silent -'],
] as const)
  test(`a router ${what}`, () => assert.equal(statesAfter(seconds), expected));

test('a router is not silent before enough probes have been sent', () => {
  const [routers, path] = [new SilentRouters(), pathOn(1)];
  const probed = () => ({ ...UNKNOWN, unansweredMs: SILENT_AFTER_MS - 1 });
  for (const replies of [1, 2, 3, 4])
    routers.update([path], new Map([[1, { replies, fromRouter: 0 }]]), probed, instant(replies * 1_000));
  assert.equal(routers.isSilent(path), false);
});

test('a new MAC of the gateway ends the silence and the probes', () => {
  const [routers, successor] = [new SilentRouters(), pathOn(1, '02:00:00:00:00:02')];
  statesAfter(['r', 'r', 'r'], routers);
  routers.update([successor], new Map(), () => UNANSWERED, instant(3_000));
  assert.deepEqual([routers.isSilent(successor), routers.targets], [false, []]);
});

test('counters that restart are no sign of life', () => {
  const [routers, path] = [new SilentRouters(), pathOn(1)];
  statesAfter(['rh', 'r', 'r', 'r'], routers);
  routers.update([path], new Map([[1, { replies: 0, fromRouter: 0 }]]), () => UNANSWERED, instant(4_000));
  assert.equal(routers.isSilent(path), true);
});

test('routers with the same IP on two NICs are judged apart', () => {
  const routers = new SilentRouters();
  const paths = [pathOn(1), pathOn(2)];
  for (const replies of [1, 2, 3, 4, 5]) {
    const [target, ...others] = routers.targets;
    assert.deepEqual(others, []);
    const traffic = new Map(paths.map(({ table }) => [table, { replies, fromRouter: 0 }]));
    routers.update(
      paths,
      traffic,
      () => (target?.ifIndex === 1 ? ANSWERED : UNANSWERED),
      instant(replies * 1_000),
    );
  }
  assert.deepEqual(
    paths.map((path) => routers.isSilent(path)),
    [false, true],
  );
});
