import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { lbctl } from '../../../src/cli/lbctl.ts';
import { lbd } from '../../../src/cli/lbd.ts';
import { fakeDaemon, listen, temporaryDirectory } from './support/fake-daemon.ts';
import { ip, statusDocument } from './support/status-document.ts';
import { testIo } from './support/test-io.ts';

const ADDRESS = {
  ip: ip('192.0.2.10'),
  services: ['a/web'],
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
} as const;

test('lbctl status shows the status of the daemon on the socket', async (context) => {
  const socket = await fakeDaemon(context, statusDocument());
  const io = testIo();
  assert.equal(await lbctl(['--socket', socket, 'status'], io), 0);
  assert.match(io.stdout(), /^edge-1: ok, no Services\n/);
  assert.equal(io.stderr(), '');
});

test('lbctl status takes the socket from the environment', async (context) => {
  const socket = await fakeDaemon(context, statusDocument());
  const io = testIo({ env: { LBD_SOCKET: socket } });
  assert.equal(await lbctl(['status'], io), 0);
});

test('lbctl status uses colours when the terminal has them', async (context) => {
  const socket = await fakeDaemon(context, statusDocument());
  const io = testIo({ env: { LBD_SOCKET: socket }, colour: true });
  await lbctl(['status'], io);
  assert.ok(io.stdout().includes('\u001b[32mok\u001b[39m'));
});

test('lbctl status fits into the terminal, except with --all or without a terminal', async (context) => {
  const service = { addresses: [ADDRESS.ip], state: 'announced', reason: undefined } as const;
  const services = Array.from({ length: 30 }, (_, index) => ({ ...service, name: `a/web-${index}` }));
  const socket = await fakeDaemon(context, statusDocument({ services }));
  const heightOf = async (args: readonly string[], rows?: number) => {
    const io = testIo();
    const terminal = () => (rows === undefined ? undefined : { columns: 80, rows });
    assert.equal(await lbctl(['-s', socket, 'status', ...args], { ...io, terminal }), 0);
    return io.stdout().split('\n').length;
  };
  // With the line for the prompt.
  assert.equal(await heightOf([], 24), 24);
  assert.ok((await heightOf([])) > services.length);
  assert.equal(await heightOf(['--all'], 24), await heightOf([]));
});

test('lbctl status --verbose shows the details', async (context) => {
  const sysctl = { interface: 'eth0', expected: '1', current: '1', before: '0', drifts: 0, error: undefined };
  const socket = await fakeDaemon(context, statusDocument({ sysctls: [{ ...sysctl, key: 'arp_ignore' }] }));
  for (const flag of ['--verbose', '-v']) {
    const io = testIo();
    assert.equal(await lbctl(['-s', socket, 'status', flag], io), 0);
    assert.match(io.stdout(), /arp_ignore/);
  }
});

test('lbctl check prints the same as lbd check, with the same exit status', async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  for (const text of ['[hots]\n', `[kubernetes]\nkubeconfig = "${file}.none"\n`]) {
    writeFileSync(file, text);
    const [own, daemon] = [testIo(), testIo()];
    const args = ['check', '--offline', file];
    assert.deepEqual([await lbctl(args, own), await lbd(args, daemon)], [1, 1]);
    assert.deepEqual([own.stdout(), own.stderr()], [daemon.stdout(), daemon.stderr()]);
  }
});

test('lbctl status --json gives the whole document, also of a version that lbctl does not know', async (context) => {
  const document = { ...statusDocument(), version: 7, news: true };
  const socket = await fakeDaemon(context, document);
  const io = testIo();
  assert.equal(await lbctl(['-s', socket, 'status', '--json'], io), 0);
  assert.deepEqual(JSON.parse(io.stdout()), JSON.parse(JSON.stringify(document)));
});

test('lbctl addresses shows the VIPs as a table and as JSON', async (context) => {
  const socket = await fakeDaemon(context, statusDocument({ addresses: [ADDRESS] }));
  const [table, json] = [testIo(), testIo()];
  assert.equal(await lbctl(['-s', socket, 'addresses'], table), 0);
  assert.match(
    table.stdout(),
    /^192\.0\.2\.10\/32 +IPv4 +layer 2 +announced +eth0 +1m +28s +3 +no pool +a\/web$/m,
  );
  assert.equal(await lbctl(['-s', socket, 'addresses', '--json'], json), 0);
  assert.deepEqual(JSON.parse(json.stdout()), [{ ...JSON.parse(JSON.stringify(ADDRESS)), family: 'v4' }]);
});

test('lbctl addresses has no line that is longer than the terminal is wide', async (context) => {
  const reason = '02:00:00:00:00:07 uses it too; this host keeps it and defends it';
  const socket = await fakeDaemon(context, statusDocument({ addresses: [{ ...ADDRESS, reason }] }));
  const io = testIo();
  const terminal = () => ({ columns: 60, rows: 24 });
  assert.equal(await lbctl(['-s', socket, 'addresses'], { ...io, terminal }), 0);
  const lengths = io
    .stdout()
    .split('\n')
    .map(({ length }) => length);
  assert.ok(Math.max(...lengths) <= 60, io.stdout());
  assert.match(io.stdout(), /uses it too/);
});

test('lbctl version shows the versions of lbctl and the daemon', async (context) => {
  const socket = await fakeDaemon(context, statusDocument());
  const [text, json] = [testIo(), testIo()];
  assert.equal(await lbctl(['-s', socket, 'version'], text), 0);
  assert.match(
    text.stdout(),
    /^lbctl {2}0\.9\.0-dev \(source\), Node v\d+.*\nlbd {4}0\.1\.0 \(abc1234\), Node v26\.10\.0, addon source\n$/,
  );
  assert.equal(await lbctl(['-s', socket, 'version', '--json'], json), 0);
  assert.deepEqual(JSON.parse(json.stdout()).lbd, statusDocument().lbd);
});

test('lbctl version works without a daemon', async () => {
  const [text, json] = [testIo(), testIo()];
  assert.equal(await lbctl(['-s', '/nonexistent/lbd.sock', 'version'], text), 0);
  assert.match(
    text.stdout(),
    /^lbctl .*\nlbd {4}no socket \/nonexistent\/lbd\.sock: lbd is not running here/,
  );
  assert.equal(await lbctl(['-s', '/nonexistent/lbd.sock', 'version', '--json'], json), 0);
  assert.match(JSON.parse(json.stdout()).lbd.error, /^no socket/);
});

test('lbctl fails with status 1 and one line when the daemon is not there', async () => {
  for (const command of [['status'], ['status', '--json'], ['addresses']]) {
    const io = testIo();
    assert.equal(await lbctl(['-s', '/nonexistent/lbd.sock', ...command], io), 1);
    assert.equal(io.stdout(), '');
    assert.match(io.stderr(), /^lbctl: no socket \/nonexistent\/lbd\.sock: [^\n]*\n$/);
  }
});

test('lbctl config check accepts and refuses the same files as the daemon', async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(file, '[hots]\n');
  const refused = testIo();
  assert.equal(await lbctl(['config', 'check', file], refused), 1);
  assert.equal(
    refused.stderr(),
    `${file}:1: hots: expected a known key, got "hots"; did you mean [host]?\n${file}: refused: 1 error\n`,
  );
  writeFileSync(file, '');
  assert.equal(await lbctl(['config', 'check', file], testIo()), 0);
});

test('lbctl exits with status 2 and a hint on a usage error', async () => {
  const cases: readonly (readonly [readonly string[], RegExp])[] = [
    [[], /^Usage: lbctl /],
    [['statu'], /unknown command 'statu'\n\(Did you mean status\?\)\n\(see lbctl --help/],
    [['status', '--jsn'], /unknown option '--jsn'\n\(Did you mean --json\?\)\n\(see lbctl status --help\)/],
    [['config', 'check', '-x', 'x'], /unknown option '-x'\n\(see lbctl config check --help\)/],
    [['status', 'extra'], /too many arguments/],
    [['anything', '--help'], /unknown command 'anything'\n\(see lbctl --help\)/],
    [['help', 'anything'], /unknown command 'anything'\n\(see lbctl --help\)/],
    [['help', 'bgp', 'route'], /unknown command 'route'\n\(Did you mean routes\?\)/],
    [['bgp', 'route'], /unknown command 'route'\n\(Did you mean routes\?\)\n\(see lbctl bgp --help\)/],
    [['config'], /^Usage: lbctl config /],
    [['--socket'], /argument missing/],
  ];
  for (const [args, message] of cases) {
    const io = testIo();
    assert.equal(await lbctl(args, io), 2, args.join(' '));
    assert.match(io.stderr(), message);
    assert.equal(io.stdout(), '');
  }
});

test('lbctl help shows the help of lbctl, and lbctl help COMMAND that of the command', async () => {
  for (const [args, usage] of [
    [['help'], /^Usage: lbctl \[options\] \[command\]\n/],
    [['help', 'status'], /^Usage: lbctl status \[options\]\n/],
    [['help', 'bgp', 'routes'], /^Usage: lbctl bgp routes \[options\]/],
  ] as const) {
    const io = testIo();
    assert.equal(await lbctl(args, io), 0);
    assert.match(io.stdout(), usage);
  }
});

test('lbctl names lists names for shell completion, and nothing when lbd does not respond', async (context) => {
  const web = {
    name: 'a/web',
    addresses: [ip('192.0.2.10')],
    state: 'announced',
    reason: undefined,
  } as const;
  const documents: Readonly<Record<string, unknown>> = {
    '/v1/status': statusDocument({ services: [web] }),
    '/v1/pools': { version: 1, pools: [{ name: 'office' }] },
    '/v1/members': { version: 1, election: { members: [{ name: 'edge-2' }] } },
  };
  const socket = await listen(context, ({ url = '' }, response) => {
    response.end(JSON.stringify(documents[url]));
  });
  const [answered, silent] = [testIo(), testIo()];
  assert.equal(await lbctl(['-s', socket, 'names', 'services', 'addresses', 'pools', 'hosts'], answered), 0);
  assert.equal(answered.stdout(), 'a/web\nweb\n192.0.2.10\noffice\nedge-2\n');
  assert.equal(await lbctl(['-s', '/nonexistent/lbd.sock', 'names', 'services'], silent), 0);
  assert.equal(silent.stdout() + silent.stderr(), '');
});

test('lbctl names lists the bare name of a Service only when no other namespace has it', async (context) => {
  const services = ['a/web', 'a/shop', 'b/shop'].map(
    (name) => ({ name, addresses: [], state: 'announced', reason: undefined }) as const,
  );
  const socket = await listen(context, (_, response) => {
    response.end(JSON.stringify(statusDocument({ services })));
  });
  const io = testIo();
  assert.equal(await lbctl(['-s', socket, 'names', 'services'], io), 0);
  assert.equal(io.stdout(), 'a/web\na/shop\nb/shop\nweb\n');
});

test('lbctl --help and --version exit with status 0', async () => {
  const [help, version] = [testIo(), testIo()];
  assert.equal(await lbctl(['--help'], help), 0);
  for (const command of ['status', 'addresses', 'version', 'config'])
    assert.match(help.stdout(), new RegExp(`^  ${command}`, 'm'));
  assert.equal(await lbctl(['--version'], version), 0);
  assert.equal(version.stdout(), '0.9.0-dev\n');
});
