import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { showEvents } from '../../../../src/cli/commands/events.ts';
import { filterEvents, filterStatus } from '../../../../src/cli/commands/namespace.ts';
import { watchStatus } from '../../../../src/cli/commands/watch-status.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import type { EventsDocument, StatusDocument } from '../../../../src/daemon/types.ts';
import { waitFor } from '../../../support/wait.ts';
import { electionStatus } from '../support/election-status.ts';
import { listen } from '../support/fake-daemon.ts';
import { ip, statusDocument } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';

const VIPS = {
  'shop/web': '203.0.113.1',
  'shop/db': '203.0.113.2',
  'shop-2/web': '203.0.113.3',
  shop: '203.0.113.4',
};
const ALL = Object.entries(VIPS).map(([name, vip]) => ({ name, vip: ip(vip) }));

const STATUS = statusDocument({
  services: ALL.map(({ name, vip }) => ({ name, addresses: [vip], state: 'announced', reason: undefined })),
  // That of shop/db is on another host.
  addresses: ALL.filter(({ name }) => name !== 'shop/db').map(({ name, vip }) => ({
    ip: vip,
    services: [name],
    state: 'held',
    interface: 'eth0',
    prefixLength: 32,
    lifetimeLeftMs: 28_000,
    heldSinceMs: 60_000,
    kind: 'local',
    announcements: 3,
    unsentFrames: 0,
    repairs: 0,
    reason: undefined,
  })),
  election: electionStatus({
    owners: ALL.map(({ vip }) => ({
      ip: vip,
      state: 'theirs',
      owner: 'edge-2',
      epoch: 1,
      sinceMs: 0,
      heir: undefined,
      reason: undefined,
    })),
  }),
});

function event(id: number, subjects: object): EventsDocument['events'][number] {
  return { id, agoMs: 100 - id, severity: 'info', event: 'test', text: `event ${id}`, ...subjects };
}

/** Records the requests other than those for status and events, and refuses them. */
async function daemon(context: TestContext) {
  const state = {
    asked: [] as string[],
    events: [
      event(1, { addresses: ['203.0.113.2'] }),
      event(2, { addresses: ['203.0.113.3'] }),
      event(3, {}),
    ],
  };
  const socket = await listen(context, (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://lbd');
    state.asked.push(...searchParams.getAll('subject'), ...searchParams.getAll('service'));
    const events = state.events.filter(({ id }) => id > Number(searchParams.get('after')));
    const next = state.events.length;
    const documents: Readonly<Record<string, unknown>> = {
      '/v1/status': STATUS,
      '/v1/events': { version: 1, host: 'h1', start: 's', next, forgotten: 0, reachesMs: 1e9, events },
    };
    response.writeHead(pathname in documents ? 200 : 409);
    response.end(JSON.stringify(documents[pathname] ?? { error: 'refused by the test' }));
  });
  const run = async (line: string) => {
    const io = testIo();
    const status = await lbctl(['-s', socket, ...line.split(' ')], io);
    return { status, stdout: io.stdout(), stderr: io.stderr() };
  };
  return Object.assign(state, { socket, run });
}

for (const command of ['explain', 'doctor', 'events', 'reassign']) {
  test(`lbctl ${command} -n qualifies a Service name, and rejects a conflicting namespace`, async (t) => {
    const { run, asked } = await daemon(t);
    for (const name of ['web', 'svc/web', 'shop/web']) {
      await run(`${command} ${name} -n shop`);
      assert.deepEqual([...new Set(asked.splice(0))], ['shop/web'], name);
    }
    assert.deepEqual(await run(`${command} other/web -n shop`), {
      status: 2,
      stdout: '',
      stderr: 'error: --namespace shop contradicts the namespace of "other/web"\n',
    });
    for (const vip of ['203.0.113.1', 'fd77::1'])
      assert.match(
        (await run(`${command} ${vip} -n shop`)).stderr,
        /--namespace needs the name of a Service/,
      );
    assert.deepEqual(asked, []);
  });
}

test('-n is refused where it would have no effect', async (t) => {
  const { run } = await daemon(t);
  for (const line of ['doctor', 'reassign --pool old', 'reassign --poolless']) {
    const { status, stderr } = await run(`${line} -n shop`);
    assert.equal(status, 2, line);
    assert.match(stderr, /--namespace/);
  }
});

test('lbctl status and addresses -n list only that namespace, as text and as JSON', async (t) => {
  const { run } = await daemon(t);
  for (const line of ['status', 'status -o json', 'addresses', 'addresses -o json']) {
    const vipsIn = async (args: string) =>
      [...new Set((await run(args)).stdout.match(/203\.0\.113\.[1-4]\b/g))].sort();
    assert.deepEqual(await vipsIn(`${line} -n shop`), ['203.0.113.1', '203.0.113.2'], line);
    assert.deepEqual(await vipsIn(`${line} -n none`), [], line);
    assert.deepEqual(await vipsIn(line), Object.values(VIPS), line);
  }
});

test("the namespace filter keeps the host's problems, and also filters the ignored Services", () => {
  const ignored = (name: string) => ({ name, cause: 'class', reason: '', advice: '' }) as never;
  const document: StatusDocument = {
    ...STATUS,
    problems: [{ severity: 'error', text: 'eth0 is down' }],
    leftAlone: { count: 2, services: [ignored('shop/a'), ignored('other/b')] },
  };
  assert.deepEqual(filterStatus('shop', document).leftAlone, { count: 1, services: [ignored('shop/a')] });
  assert.equal(filterStatus('none', document).leftAlone, undefined);
  assert.deepEqual(filterStatus('none', document).problems, document.problems);
});

test('lbctl status --watch -n filters each status', async (t) => {
  const { socket } = await daemon(t);
  for (const json of [false, true]) {
    const [io, stop] = [testIo(), new AbortController()];
    const out = (text: string): void => {
      io.out(text);
      stop.abort();
    };
    await watchStatus(
      socket,
      { json, all: false, intervalMs: 500, namespace: 'shop' },
      { ...io, out },
      stop.signal,
    );
    assert.match(io.stdout(), /shop\/db/);
    assert.doesNotMatch(io.stdout(), /shop-2/);
  }
});

test('lbctl events -n shows the events of the VIPs in that namespace, also with --follow', async (t) => {
  const lbd = await daemon(t);
  assert.deepEqual((await lbd.run('events -n shop')).stdout.match(/event \d/g), ['event 1']);
  assert.match((await lbd.run('events -n none')).stdout, /^no events in namespace none since /);
  const [io, stop] = [testIo(), new AbortController()];
  t.after(() => stop.abort());
  const options = { json: true, follow: true, namespace: 'shop' };
  const following = showEvents(lbd.socket, undefined, options, io, stop.signal);
  await waitFor(() => io.stdout().includes('event 1'), { describe: 'the past events' });
  lbd.events.push(event(4, { services: ['shop-2/web'] }), event(5, { services: ['shop/new'] }));
  await waitFor(() => io.stdout().includes('event 5'), { describe: 'the new event' });
  stop.abort();
  await following;
  assert.deepEqual(io.stdout().match(/event \d/g), ['event 1', 'event 5']);
});

test('the events of a namespace include deleted Services, but no events of hosts or of another user of a VIP', () => {
  const events = [
    event(1, { addresses: ['203.0.113.9'], services: ['shop/gone'] }),
    event(2, { members: ['edge-2'] }),
    event(3, { addresses: ['203.0.113.9'], members: ['edge-2'] }),
    event(4, { members: ['edge-3'] }),
    event(5, { addresses: ['203.0.113.9'], services: ['other/next'] }),
  ];
  assert.deepEqual(filterEvents('shop', [], events), [events[0], events[2]]);
});

test('lbctl names lists the namespaces that have Services', async (t) => {
  assert.equal((await (await daemon(t)).run('names namespaces')).stdout, 'shop\nshop-2\n');
});
