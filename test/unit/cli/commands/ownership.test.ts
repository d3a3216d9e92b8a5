import assert from 'node:assert/strict';
import type { RequestListener } from 'node:http';
import { type TestContext, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import type { AddressExplanation, DrainStatus, Explanation } from '../../../../src/daemon/types.ts';
import { electionStatus, member, overview, owner } from '../support/election-status.ts';
import { listen } from '../support/fake-daemon.ts';
import { ip, statusDocument } from '../support/status-document.ts';
import { type TestIo, testIo } from '../support/test-io.ts';

type Answers = Readonly<Record<string, (query: URLSearchParams) => unknown>>;

/** A daemon that answers by method and path. It answers anything else with 404, as lbd does. */
function daemon(context: TestContext, answers: Answers): Promise<string> {
  const listener: RequestListener = (request, response) => {
    const [path = '', query] = (request.url ?? '').split('?');
    const answer = answers[`${request.method} ${path}`];
    if (answer === undefined) {
      response.writeHead(404).end(JSON.stringify({ error: `no such path: ${path}`, paths: [] }));
      return;
    }
    const body = answer(new URLSearchParams(query));
    const refusal = typeof body === 'object' && body !== null && 'error' in body;
    response.writeHead(refusal ? 409 : 200).end(JSON.stringify(body));
  };
  return listen(context, listener);
}

async function run(
  socket: string,
  args: readonly string[],
): Promise<{ readonly status: number; readonly io: TestIo }> {
  const io = testIo();
  return { status: await lbctl(['-s', socket, ...args], io), io };
}

function drained(fields: Partial<DrainStatus> = {}): DrainStatus {
  return { drained: true, done: true, left: 0, unplaced: [], unplacedCount: 0, ...fields };
}

test('lbctl members lists the members with their problems', async (context) => {
  const election = overview({
    members: [
      member('edge-1', { isSelf: true, rttMs: undefined, addresses: 12 }),
      member('edge-2', { rttMs: 12.6, udpLost: true, drift: 'pool "a" differs', drained: true }),
      member('edge-3', { state: 'dead', silence: 'process-gone', sinceMs: 3_600_000 }),
    ],
    segments: [
      { ...segment(), isolated: true, mayRenew: false, neighbours: [] },
      { ...segment(), subnet: '2001:db8::/64', confirmed: false },
      { ...segment(), subnet: '2001:db8:1::/64', neverHeard: true, neighbours: [] },
    ],
  });
  const socket = await daemon(context, { 'GET /v1/members': () => ({ version: 1, election }) });
  const { status, io } = await run(socket, ['members']);
  assert.equal(status, 0);
  assert.deepEqual(io.stdout().split('\n'), [
    'NAME                STATE  SINCE  RTT   VERSION  SHARED CONFIG  DRAINED  VIPS  REASON',
    'edge-1 (this host)  alive  1m5s   -     0.1.0    abcd0123       -        12',
    'edge-2              alive  1m5s   13ms  0.1.0    abcd0123       yes      0     UDP to or from it is blocked; configuration differs: pool "a" differs',
    'edge-3              dead   1h     -     0.1.0    abcd0123       -        0     its lbd exited',
    '',
    'SUBNET           OWN ADDRESS  STATE                                        NEIGHBOURS',
    '192.0.2.0/24     192.0.2.1    isolated, released its VIPs                  -',
    '2001:db8::/64    192.0.2.1    waiting for a neighbour to confirm its VIPs  edge-2, edge-3',
    '2001:db8:1::/64  192.0.2.1    no neighbour seen yet                        -',
    '',
  ]);
  const json = await run(socket, ['members', '--json']);
  assert.deepEqual(JSON.parse(json.io.stdout()).election.members.length, 3);
});

function segment() {
  const [first] = overview().segments;
  assert.ok(first);
  return first;
}

test('lbctl status shows the owner of each VIP and the gossip problems', async (context) => {
  const document = statusDocument({
    services: [
      { name: 'a/here', addresses: [ip('192.0.2.10')], state: 'announced', reason: undefined },
      { name: 'a/there', addresses: [ip('192.0.2.11')], state: 'announced', reason: undefined },
      {
        name: 'a/two',
        addresses: [ip('192.0.2.12'), ip('2001:db8::12')],
        state: 'partial',
        reason: 'no host is eligible now',
        reasons: { [ip('2001:db8::12')]: 'no host is eligible now' },
      },
    ],
    addresses: [held('192.0.2.10')],
    election: electionStatus({
      drained: true,
      members: [member('edge-1', { isSelf: true }), member('edge-2'), member('edge-3', { state: 'dead' })],
      owners: [
        owner('192.0.2.10', { state: 'mine', owner: 'edge-1', heir: 'edge-2' }),
        owner('192.0.2.11'),
        owner('192.0.2.12'),
        owner('2001:db8::12', {
          state: 'nobody',
          owner: undefined,
          heir: undefined,
          reason: 'no host is eligible now',
        }),
      ],
    }),
  });
  const socket = await daemon(context, { 'GET /v1/status': () => document });
  const { io } = await run(socket, ['status']);
  const lines = io.stdout().split('\n');
  assert.match(
    lines.find((line) => line.startsWith('  gossip')) ?? '',
    /^ {2}gossip +1 of 2 other hosts alive, this host is draining and still has VIPs$/,
  );
  assert.deepEqual(lines.slice(7, 12), [
    'NAMESPACE/NAME  VIP           STATE      INTERFACE  OWNER   STANDBY  REASON',
    'a/two           192.0.2.12    announced  -          edge-2  edge-1',
    '                2001:db8::12  allocated  -          none    -        no host is eligible now',
    'a/here          192.0.2.10    announced  eth0       edge-1  edge-2',
    'a/there         192.0.2.11    announced  -          edge-2  edge-1',
  ]);
  const addresses = await run(socket, ['addresses']);
  assert.deepEqual(
    addresses.io
      .stdout()
      .split('\n')
      .map((line) => line.split(/ {2,}/).slice(0, 6).join(' ')),
    [
      'VIP FAMILY KIND STATE INTERFACE OWNER',
      '192.0.2.10/32 IPv4 layer 2 announced eth0 edge-1',
      '192.0.2.11 IPv4 layer 2 elsewhere - edge-2',
      '192.0.2.12 IPv4 layer 2 elsewhere - edge-2',
      '2001:db8::12 IPv6 layer 2 unowned - none',
      '',
    ],
  );
  const json = JSON.parse((await run(socket, ['addresses', '--json'])).io.stdout());
  assert.deepEqual(
    json.map((each: { state: string; owner: { owner?: string } }) => [each.state, each.owner.owner]),
    [
      ['held', 'edge-1'],
      ['elsewhere', 'edge-2'],
      ['elsewhere', 'edge-2'],
      ['unowned', undefined],
    ],
  );
});

function held(text: string) {
  return {
    ip: ip(text),
    kind: 'local',
    services: ['a/here'],
    state: 'held',
    interface: 'eth0',
    prefixLength: 32,
    lifetimeLeftMs: 28_000,
    heldSinceMs: 60_000,
    announcements: 3,
    unsentFrames: 0,
    repairs: 0,
    reason: undefined,
  } as const;
}

const EXPLANATION: Explanation = {
  version: 1,
  host: 'edge-1',
  gossips: true,
  services: [
    {
      name: 'default/web',
      state: 'announced',
      addresses: [ip('192.0.2.10')],
      allocation: 'keeps 192.0.2.10, as its status says',
      reason: undefined,
    },
  ],
  addresses: [
    {
      ip: ip('192.0.2.10'),
      pool: 'default',
      local: held('192.0.2.10'),
      owner: owner('192.0.2.10', { state: 'mine', owner: 'edge-1', heir: 'edge-2' }),
      members: [
        { name: 'edge-1', role: 'owner', rank: 1, reason: 'owns it' },
        {
          name: 'edge-2',
          role: 'heir',
          rank: 0,
          reason: 'is next: it ranks first among the other eligible hosts',
        },
        { name: 'edge-3', role: 'ineligible', rank: undefined, reason: 'it is drained' },
      ],
      obstacle: undefined,
    },
  ],
};

test('lbctl explain describes a Service, its VIPs and every host', async (context) => {
  const asked: (string | null)[] = [];
  const socket = await daemon(context, {
    'GET /v1/explain': (query) => {
      asked.push(query.get('subject'));
      return EXPLANATION;
    },
  });
  const { status, io } = await run(socket, ['explain', 'default/web']);
  assert.deepEqual([status, asked], [0, ['default/web']]);
  assert.deepEqual(io.stdout().split('\n'), [
    'default/web: announced',
    '  VIPs        192.0.2.10',
    '  allocation  the Service keeps 192.0.2.10, as its status says',
    '',
    '192.0.2.10, in pool "default"',
    '  owner               edge-1        epoch 3; for at least 2m5s; standby edge-2',
    '  here                edge-1        announced on eth0, 28s of its lifetime left',
    '  edge-1 (this host)  owner         owns it',
    '  edge-2              standby       is next: it ranks first among the other eligible hosts',
    '  edge-3              not eligible  it is drained',
    '',
  ]);
  const json = await run(socket, ['explain', 'default/web', '--json']);
  assert.deepEqual(JSON.parse(json.io.stdout()), JSON.parse(JSON.stringify(EXPLANATION)));
});

test('lbctl explain shows the share of each host, and the host that serves a client', async (context) => {
  const [address] = EXPLANATION.addresses;
  assert.ok(address);
  const hosts = [
    { name: 'edge-1', share: 0.517 },
    { name: 'edge-2', share: 0, reason: 'it is no node' },
    { name: 'edge-3', share: 0, reason: 'it is drained' },
  ];
  const clients = [
    { host: 'edge-1', ports: ['TCP 80', 'TCP 443'], reason: 'serves this connection if it is new' },
    { host: undefined, ports: [], reason: 'depends on the port' },
  ];
  const asked: (string | null)[] = [];
  let sharing: AddressExplanation['sharing'] = { hosts };
  const socket = await daemon(context, {
    'GET /v1/explain': (query) => {
      asked.push(query.get('from'));
      return { ...EXPLANATION, services: [], addresses: [{ ...address, sharing, client: clients }] };
    },
  });
  const { io } = await run(socket, ['explain', '192.0.2.10', '--from', '[2001:db8::7]:40000']);
  assert.deepEqual(asked, ['[2001:db8::7]:40000']);
  assert.deepEqual(io.stdout().split('\n').slice(3), [
    '  client              edge-1        TCP 80, TCP 443: serves this connection if it is new',
    '  client              unknown       depends on the port',
    '  edge-1 (this host)  owner         owns it; gets 52 % of new connections',
    '  edge-2              standby       is next: it ranks first among the other eligible hosts; gets no connections: it is no node',
    '  edge-3              not eligible  it is drained; gets no connections',
    '',
  ]);
  sharing = { obstacle: 'edge-2 is older', hosts };
  const { io: alone } = await run(socket, ['explain', '192.0.2.10']);
  const lines = alone.stdout().split('\n');
  assert.equal(lines[3], '  spread              inactive      edge-2 is older');
  assert.equal(lines[6], '  edge-1 (this host)  owner         owns it');
});

test('lbctl explain says why a VIP has no owner', async (context) => {
  const [first] = EXPLANATION.addresses;
  assert.ok(first);
  const bare = { ...first, local: undefined, owner: undefined, members: [] };
  const cases: readonly (readonly [Partial<Explanation>, string])[] = [
    [
      { services: [], addresses: [bare] },
      '  owner  none  no Service uses this address\n  use    free  available for Services, as far as this host knows\n',
    ],
    [
      { services: [], addresses: [{ ...bare, obstacle: 'a printer answers' }] },
      '  owner  none         no Service uses this address\n  use    unavailable  a printer answers\n',
    ],
    [
      {
        services: [],
        addresses: [
          {
            ...bare,
            released: { by: ['shop/old'], agoMs: 720_000, keptForMs: 2_880_000 },
            obstacle: 'it is kept',
          },
        ],
      },
      '  owner      none         no Service uses this address\n  last user  shop/old     released it 12m ago; it stays reserved for another 48m\n  use        unavailable  it is kept\n',
    ],
    [
      { services: [], addresses: [{ ...bare, released: { by: ['shop/old'], agoMs: 720_000 } }] },
      '  owner      none      no Service uses this address\n  last user  shop/old  released it 12m ago\n  use        free      available for Services, as far as this host knows; new Services get unused addresses first\n',
    ],
    [{ addresses: [bare] }, '  owner  none  this host knows of no owner\n'],
    [
      { gossips: false, addresses: [bare] },
      '  owner  not elected  without [gossip], each host announces every VIP that it can\n',
    ],
    [
      {
        addresses: [
          {
            ...bare,
            owner: owner('192.0.2.10', {
              state: 'free',
              owner: undefined,
              epoch: 0,
              sinceMs: undefined,
              reason: 'edge-1 will take it',
            }),
          },
        ],
      },
      '  owner  none  standby edge-1; edge-1 will take it\n',
    ],
  ];
  let answer: Partial<Explanation> = {};
  const socket = await daemon(context, { 'GET /v1/explain': () => ({ ...EXPLANATION, ...answer }) });
  for (const [change, expected] of cases) {
    answer = change;
    const { io } = await run(socket, ['explain', '192.0.2.10']);
    assert.ok(io.stdout().endsWith(`192.0.2.10, in pool "default"\n${expected}`), io.stdout());
  }
});

test('lbctl drain starts a drain, and with --wait waits until it finishes', async (context) => {
  let looks = 0;
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained({ done: false, left: 3 }),
    'GET /v1/drain': () => {
      looks += 1;
      return drained({ done: looks >= 2, left: looks >= 2 ? 0 : 1 });
    },
  });
  const begun = await run(socket, ['drain']);
  assert.deepEqual(
    [begun.status, begun.io.stdout(), looks],
    [0, 'this host is draining: 3 VIPs have not moved yet\n', 0],
  );
  const waited = await run(socket, ['drain', '--wait=10s']);
  assert.deepEqual(
    [waited.status, waited.io.stdout(), looks],
    // The last one also asks for the connections.
    [0, 'this host is drained: all VIPs that can move are on other hosts\n', 3],
  );
  const json = await run(socket, ['drain', '--wait', '--json']);
  assert.deepEqual(JSON.parse(json.io.stdout()), drained());
});

test('lbctl drain --wait goes on waiting when a VIP comes back to the host for a moment', async (context) => {
  const answers = [drained({ done: false, left: 1, udpFlows: 0 })];
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained(),
    'GET /v1/drain': () => answers.shift() ?? drained({ udpFlows: 30 }),
  });
  const { status, io } = await run(socket, ['drain', '--wait']);
  assert.deepEqual([status, answers], [0, []]);
  assert.match(io.stderr(), /^lbctl: 30 recent UDP flows have moved .*\n$/);
});

test('lbctl drain --connections goes on waiting when a VIP comes back while connections are counted', async (context) => {
  const answers = [drained({ connections: 2 }), drained({ done: false, left: 1 })];
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained(),
    'GET /v1/drain': () => answers.shift() ?? drained({ connections: 0 }),
  });
  const { status, io } = await run(socket, ['drain', '--wait', '--connections']);
  assert.deepEqual([status, io.stderr(), answers], [0, '', []]);
});

test('lbctl drain --wait says which connections the host still serves, and --connections waits for them', async (context) => {
  const left = [7, 1, 0];
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained(),
    'GET /v1/drain': (query) => drained(query.has('connections') ? { connections: left.shift() ?? 0 } : {}),
  });
  const told = await run(socket, ['drain', '--wait']);
  assert.equal(told.status, 0);
  assert.match(
    told.io.stdout(),
    /; it still serves 7 connections to VIPs that moved; a reboot resets them\n$/,
  );
  const waited = await run(socket, ['drain', '--wait=10s', '--connections']);
  assert.deepEqual([waited.status, left], [0, []]);
  assert.match(waited.io.stdout(), /; it serves no connections to VIPs that moved\n$/);
  left.push(3, 3);
  const late = await run(socket, ['drain', '--wait=1s', '--connections']);
  assert.equal(late.status, 1);
  assert.match(late.io.stderr(), /still serves 3 connections .*, after 1 s\n$/);
  assert.match((await run(socket, ['drain', '--connections'])).io.stderr(), /expected --wait as well/);
});

test('lbctl drain --wait says how many UDP flows have moved, and --connections does not wait for them', async (context) => {
  let counts = [{ connections: 0, udpFlows: 30 }];
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained(),
    'GET /v1/drain': () => drained(counts.shift()),
  });
  const told = await run(socket, ['drain', '--wait', '--connections']);
  assert.equal(told.status, 0);
  assert.match(
    told.io.stderr(),
    /^lbctl: 30 recent UDP flows have moved .* other pods; .* must reconnect\n$/,
  );
  counts = [
    { connections: 1, udpFlows: 30 },
    { connections: 0, udpFlows: 0 },
  ];
  const { io } = await run(socket, ['drain', '--wait', '--connections', '--json']);
  assert.deepEqual(JSON.parse(io.stdout()), drained({ connections: 0, udpFlows: 30 }));
});

test('lbctl drain says why a VIP move resets connections, and when lbd cannot count them', async (context) => {
  let more: Partial<DrainStatus> = { connectionLoss: 'a move of a local address ends its connections: …' };
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained(more),
    'GET /v1/drain': () => drained(more),
  });
  for (const options of [[], ['--wait'], ['--wait', '--connections']]) {
    const { status, io } = await run(socket, ['drain', ...options]);
    assert.deepEqual(
      [status, io.stderr()],
      [0, 'lbctl: a move of a local address ends its connections: …\n'],
    );
  }
  more = {};
  const { status, io } = await run(socket, ['drain', '--wait', '--connections']);
  assert.equal(status, 0);
  assert.match(io.stderr(), /cannot count the connections that this host still serves/);
});

test('lbctl drain --wait fails on a timeout, and when the host is undrained meanwhile', async (context) => {
  let status = drained({ done: false, left: 1 });
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained({ done: false, left: 1 }),
    'GET /v1/drain': () => status,
  });
  const late = await run(socket, ['drain', '--wait', '1s']);
  assert.deepEqual(
    [late.status, late.io.stdout(), late.io.stderr()],
    [1, '', 'lbctl: this host is draining: 1 VIP has not moved yet, after 1 s\n'],
  );
  status = drained({ drained: false, done: false, left: 1 });
  const ended = await run(socket, ['drain', '--wait']);
  assert.equal(ended.status, 1);
  assert.match(ended.io.stderr(), /^lbctl: the drain was cancelled: this host was undrained/);
  const wrong = await run(socket, ['drain', '--wait=soon']);
  assert.deepEqual(
    [wrong.status, wrong.io.stderr()],
    [1, 'lbctl: --wait: expected a duration such as "30s" or "1m30s", got "soon"\n'],
  );
});

test('lbctl drain lists the VIPs for which no other host is eligible', async (context) => {
  const unplaced = [ip('192.0.2.10'), ip('192.0.2.11')];
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained({ unplaced, unplacedCount: 12 }),
  });
  const { status, io } = await run(socket, ['drain']);
  assert.equal(status, 0);
  assert.equal(
    io.stderr(),
    'lbctl: no other host is eligible for 192.0.2.10, 192.0.2.11 and 10 more; see "lbctl explain"\n',
  );
});

test('lbctl drain --wait fails, and names the routed VIPs that stay', async (context) => {
  const [unserved, ...ips] = [ip('192.0.2.10'), ip('203.0.113.1'), ip('203.0.113.2')] as const;
  const answer = () =>
    drained({ unplaced: [unserved, ...ips], unplacedCount: 13, stayingRouted: { ips, count: 12 } });
  const socket = await daemon(context, { 'POST /v1/drain': answer, 'GET /v1/drain': answer });
  const { status, io } = await run(socket, ['drain', '--wait']);
  assert.equal(status, 1);
  assert.equal(
    io.stderr(),
    'lbctl: no other host is eligible for 192.0.2.10; see "lbctl explain"\n' +
      'lbctl: no other host is eligible for 203.0.113.1, 203.0.113.2 and 10 more, so these routed VIPs stay on this host, and a reboot can take them down; see "lbctl explain"\n',
  );
});

test('lbctl drain says that it resets connections before it waits', async (context) => {
  const answer = () => drained({ done: false, left: 1, connectionLoss: 'connections are reset' });
  const socket = await daemon(context, { 'POST /v1/drain': answer, 'GET /v1/drain': answer });
  const { io } = await run(socket, ['drain', '--wait=1s']);
  assert.match(io.stderr(), /^lbctl: connections are reset\nlbctl: this host is draining: [^\n]*\n$/);
});

test('lbctl drain --wait says that a host without gossip cannot see who else advertises its routes', async (context) => {
  const answer = () => drained({ demotedRouted: 2 });
  const socket = await daemon(context, { 'POST /v1/drain': answer, 'GET /v1/drain': answer });
  const { status, io } = await run(socket, ['drain', '--wait']);
  assert.equal(status, 0);
  assert.match(io.stderr(), /cannot see the other hosts, so it still advertises 2 routed VIPs at the lowest/);
});

test('lbctl drain says that layer 2 VIPs stay on a host without gossip', async (context) => {
  const socket = await daemon(context, { 'POST /v1/drain': () => drained({ staying: 2 }) });
  const { io } = await run(socket, ['drain']);
  assert.equal(io.stdout(), 'this host is drained: all VIPs that can move are on other hosts\n');
  assert.equal(io.stderr(), 'lbctl: 2 layer 2 VIPs stay on this host: failover needs [gossip]\n');
});

test('lbctl drain and undrain warn when a restart would undo them', async (context) => {
  const socket = await daemon(context, {
    'POST /v1/drain': () => drained({ problem: 'the drain would not survive a restart: cannot write x' }),
    'POST /v1/undrain': () => drained({ problem: 'a restart would drain this host again: cannot remove x' }),
  });
  for (const [command, expected] of [
    ['drain', 'lbctl: the drain would not survive a restart: cannot write x\n'],
    ['undrain', 'lbctl: a restart would drain this host again: cannot remove x\n'],
  ] as const) {
    const { status, io } = await run(socket, [command]);
    assert.deepEqual([status, io.stderr()], [0, expected]);
  }
});

test('lbctl undrain reports what it started', async (context) => {
  const socket = await daemon(context, {
    'POST /v1/undrain': () => drained({ drained: false, done: false }),
  });
  assert.match((await run(socket, ['undrain'])).io.stdout(), /^this host can own VIPs again; /);
  const json = await run(socket, ['undrain', '--json']);
  assert.equal(JSON.parse(json.io.stdout()).drained, false);
});

test('lbctl drain warns if the VIPs went to a host that fails its test', async (context) => {
  const socket = await daemon(context, { 'POST /v1/drain': () => drained({ failingHosts: ['h2'] }) });
  const { status, io } = await run(socket, ['drain']);
  assert.equal(status, 0);
  assert.match(io.stderr(), /^lbctl: VIPs may not work on h2, where the last forwarding test failed/);
});

test('lbctl rebalance says what moved, what stayed and why, and which hosts it could not ask', async (context) => {
  const outputOf = async (result: object) => {
    const document = { version: 1, moved: [], moving: 0, kept: [], passedOver: [], skipped: [], ...result };
    const socket = await daemon(context, { 'POST /v1/rebalance': () => document });
    const { status, io } = await run(socket, ['rebalance']);
    assert.equal(status, 0);
    assert.deepEqual(JSON.parse((await run(socket, ['rebalance', '--json'])).io.stdout()), document);
    return (io.stdout() + io.stderr()).trimEnd().split('\n');
  };
  assert.deepEqual(await outputOf({}), ['no VIP moved: the cluster is balanced']);
  assert.deepEqual(await outputOf({ passedOver: [{ host: 'h2', reason: 'it is drained' }] }), [
    'no VIP moved',
    'lbctl: passed over h2: it is drained',
  ]);
  const moved = [
    { ip: '192.0.2.9', from: 'h2' },
    ...['192.0.2.1', '192.0.2.2'].map((ip) => ({ ip, from: 'h1', to: 'h2' })),
  ];
  assert.deepEqual(await outputOf({ moved, moving: 3 }), [
    'moved 2 VIPs from h1 to h2: 192.0.2.1, 192.0.2.2',
    'moved 1 VIP from h2 to preferred hosts: 192.0.2.9',
    '3 VIPs are still moving',
  ]);
  const kept = [{ host: 'h3', reason: 'its Node is not ready', count: 4 }];
  assert.deepEqual(await outputOf({ kept, skipped: [{ host: 'h4' }, { host: 'h5' }] }), [
    'no VIP moved',
    'lbctl: 4 VIPs do not move to h3: its Node is not ready',
    'lbctl: could not reach h4, h5; see "lbctl members"',
  ]);
});

test('commands print the daemon’s refusal, and recognise an older lbd', async (context) => {
  const refusing = await daemon(context, {
    'GET /v1/members': () => ({ error: 'this host does not gossip' }),
    'POST /v1/drain': () => ({ error: 'this host does not gossip' }),
  });
  for (const args of [['members'], ['drain', '--wait']]) {
    const { status, io } = await run(refusing, args);
    assert.deepEqual([status, io.stdout(), io.stderr()], [1, '', 'lbctl: this host does not gossip\n']);
  }
  const { io } = await run(refusing, ['explain', 'x']);
  assert.equal(
    io.stderr(),
    'lbctl: the running lbd does not support /v1/explain: its version differs from that of lbctl; run "systemctl restart lbd"\n',
  );
  const strange = await daemon(context, {
    'GET /v1/members': () => ({ version: 2, election: {} }),
    'GET /v1/explain': () => [],
    'POST /v1/undrain': () => ({}),
  });
  for (const args of [['members'], ['explain', 'x'], ['undrain']]) {
    const { status, io: said } = await run(strange, args);
    assert.equal(status, 1);
    assert.match(said.stderr(), /is not a compatible lbd; see "systemctl status lbd"\n$/);
  }
});

test('lbctl reassign shows each Service with its old and new VIPs', async (context) => {
  const services = [
    { name: 'shop/web', state: 'written', before: [ip('192.0.2.5')], after: [ip('198.51.100.0')] },
    {
      name: 'shop/api',
      state: 'kept',
      before: [ip('192.0.2.7')],
      after: [ip('192.0.2.7')],
      reason: 'it is named',
    },
  ];
  const waiting = { name: 'shop/ftp', state: 'waiting', before: [], after: [], reason: 'not done yet' };
  const asked: string[] = [];
  const socket = await daemon(context, {
    'POST /v1/reassign': (query: URLSearchParams) => {
      asked.push(String(query));
      const isDryRun = query.has('dry-run');
      return { version: 1, host: 'n1', isDryRun, services: isDryRun ? [...services, waiting] : services };
    },
  });
  const done = await run(socket, ['reassign', '--pool', 'old', '--keep-old']);
  assert.equal(done.status, 0);
  assert.deepEqual(done.io.stdout().split('\n'), [
    'SERVICE   BEFORE     AFTER         REASON',
    'shop/web  192.0.2.5  198.51.100.0',
    'shop/api  192.0.2.7  192.0.2.7     it is named',
    '',
  ]);
  const planned = await run(socket, ['reassign', 'shop/web', 'shop/api', '--finish', '--dry-run']);
  assert.equal(planned.status, 1, 'one of them has no new address');
  assert.match(planned.io.stdout(), /^shop\/ftp +- +- +not done yet\n\nNothing was changed/m);
  assert.deepEqual(asked, ['pool=old&keep-old=', 'service=shop%2Fweb&service=shop%2Fapi&finish=&dry-run=']);
  const many = Array.from({ length: 101 }, (_, index) => `s${index}`);
  for (const [args, problem] of [
    [[], /expected one of: names of Services, --pool, --poolless/],
    [['shop/web', '--poolless'], /expected one of/],
    [['--poolless', '--keep-old', '--finish'], /'--finish' cannot be used with option '--keep-old'/],
    [many, /expected at most 100 Services, got 101/],
  ] as const) {
    const { status, io } = await run(socket, ['reassign', ...args]);
    assert.notEqual(status, 0);
    assert.match(io.stderr(), problem);
  }
});

test('lbctl forget frees an IP, or prints why lbd refuses', async (context) => {
  const answers = {
    'POST /v1/forget': (query: URLSearchParams) =>
      query.get('address') === '10.0.0.11'
        ? { version: 1, ip: '10.0.0.11', released: ['10.0.0.11'], reserved: [], repeatOn: 'all' }
        : { error: '10.0.0.12 is an address of the host n2, which has it now' },
  };
  const socket = await daemon(context, answers);
  const free = await run(socket, ['forget', '10.0.0.11']);
  assert.equal(free.status, 0);
  assert.match(free.io.stdout(), /10\.0\.0\.11 again\nrun this on every host/);
  const refused = await run(socket, ['forget', '10.0.0.12']);
  assert.equal(refused.status, 1);
  assert.match(refused.io.stderr(), /an address of the host n2, which has it now/);
});

test('lbctl forget NAME lists the released and reserved IPs', async (context) => {
  const socket = await daemon(context, {
    'POST /v1/forget': (query) => ({
      version: 1,
      host: query.get('host'),
      released: ['10.1.0.13', 'fd00::13'],
      reserved: ['10.0.0.13 is an address of the host n3'],
      repeatOn: [],
    }),
  });
  assert.deepEqual((await run(socket, ['forget', 'n3'])).io.stdout().split('\n'), [
    'n3 is removed',
    'Services may use 10.1.0.13, fd00::13 again',
    'still reserved: 10.0.0.13 is an address of the host n3',
    '',
  ]);
});

test('lbctl drain --wait does not wait on the last host, and fails only if layer 2 VIPs stay', async (context) => {
  let status = drained({ done: false, left: 2, staying: 2, isLastHost: true });
  const socket = await daemon(context, {
    'POST /v1/drain': () => status,
    'GET /v1/drain': () => drained({ isLastHost: true }),
  });
  const stuck = await run(socket, ['drain', '--wait=1h']);
  assert.deepEqual([stuck.status, stuck.io.stdout()], [1, '']);
  assert.match(stuck.io.stderr(), /^lbctl: no other host exists,[^\n]*\n$/);
  status = { ...status, goneHosts: 1 };
  assert.equal((await run(socket, ['drain', '--wait'])).status, 1);
  const returned = await run(socket, ['drain', '--wait=1h']);
  assert.equal(returned.status, 0);
  assert.match(returned.io.stderr(), /^lbctl: no other host exists that runs lbd[^\n]*\n$/);
  status = drained({ done: false, left: 1, isLastHost: true });
  const routed = await run(socket, ['drain', '--wait']);
  assert.equal(routed.status, 0);
  assert.match(routed.io.stderr(), /no other host exists/);
});
