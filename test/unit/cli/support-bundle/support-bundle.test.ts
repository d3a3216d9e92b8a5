import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { generateKeyPairSync, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { type BundleOptions, makeSupportBundle } from '../../../../src/cli/support-bundle/support-bundle.ts';
import { listConfig, loadConfig } from '../../../../src/config/io/load.ts';
// lbctl imports this module on demand. From source, that blocks the event loop for seconds on a busy machine, so the bundle's other
// requests would time out.
import '../../../../src/daemon/run/config-map/config-source.ts';
import { listen, temporaryDirectory } from '../support/fake-daemon.ts';
import { statusDocument } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';
import { prints, unpack, writePrograms } from './support/fake-host.ts';

const MAIN = fileURLToPath(new URL('../../../../src/main.ts', import.meta.url));
const SIGNALS_WHILE_WRITING = fileURLToPath(new URL('support/signals-while-writing.ts', import.meta.url));

const QUIET = { ip: 'echo nothing', systemctl: 'echo Id=lbd.service', journalctl: 'echo 2026-12-21 started' };

/** No test waits for a limit of time, and a busy machine reaches none. */
const PATIENCE = 20;

/** lbctl without its doctor, which would ask other hosts. It says `findings` instead. */
function command(socket: string, findings: string): typeof lbctl {
  return async (args, io) => {
    if (args[0] !== 'doctor') return lbctl(['--socket', socket, ...args], io);
    io.out(`${args.join(' ')}\n${findings}\n`);
    return 1;
  };
}

function jwt(): string {
  const part = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('base64url');
  return `${part({ alg: 'RS256', kid: 'x' })}.${part({ sub: 'a' })}.${randomBytes(64).toString('base64url')}`;
}

function privateKey(): string {
  return generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({
    type: 'pkcs8',
    format: 'pem',
  }) as string;
}

/** Every encoding in which the text may appear in an annotation or a log. */
function writings(secret: string): readonly string[] {
  const bytes = Buffer.from(secret);
  return [
    secret,
    bytes.toString('base64'),
    bytes.toString('base64url'),
    Buffer.from(`a ${secret} b`).toString('base64'),
    Buffer.from(`ab ${secret}`).toString('base64'),
    bytes.toString('hex'),
    bytes.toString('hex').toUpperCase(),
  ];
}

/** Whether the text has the secret as it is, in hexadecimal digits, or in base64 whatever is before it. */
function reveals(text: string, secret: string): boolean {
  const hex = Buffer.from(secret).toString('hex');
  if (text.includes(secret) || text.toLowerCase().includes(hex)) return true;
  return (text.match(/[A-Za-z0-9+/_-]{6,}/g) ?? []).some((word) =>
    [0, 1, 2, 3].some((offset) => Buffer.from(word.slice(offset), 'base64').includes(secret)),
  );
}

test('no secret gets into a support bundle, wherever it was', async (context) => {
  const directory = temporaryDirectory(context);
  const [gossipKey, oldGossipKey] = [randomBytes(32), randomBytes(32)];
  const clientKey = privateKey();
  const own = {
    'gossip key': gossipKey.toString('base64'),
    'second gossip key': oldGossipKey.toString('base64'),
    'password of a router': 'b"g\\p 5#cret',
    'token of a register': '0123456789abcdef',
    'token of the kubeconfig': randomBytes(24).toString('base64url'),
    'password of the kubeconfig': 'h0rse-battery',
    'client key': Buffer.from(clientKey).toString('base64'),
    'line of the client key': clientKey.split('\n')[5] ?? '',
    'variable of the exec plugin': 'aws/Secret+Value',
    'renewed token': jwt(),
  };
  const token = randomBytes(12).toString('hex');
  const others = {
    'JSON Web Token': jwt(),
    'bearer token': `Bearer ${token}`,
    'private key': privateKey(),
    'URL with a password': `https://admin:${token}@registry.example/path`,
  };
  const environment = 'value-of-an-environment-variable';

  const files = {
    'gossip.keys': `${own['gossip key']} # new\n${own['second gossip key']}\n`,
    'router.password': `${own['password of a router']}\n`,
    'register.token': own['token of a register'],
    kubeconfig: JSON.stringify({
      users: [
        { name: 'a', user: { token: own['token of the kubeconfig'], 'client-key-data': own['client key'] } },
        { name: 'b', user: { username: 'u', password: own['password of the kubeconfig'] } },
        {
          name: 'c',
          user: { exec: { env: [{ name: 'AWS_SECRET', value: own['variable of the exec plugin'] }] } },
        },
      ],
    }),
    'state/token': `${own['renewed token']}\n`,
  };
  mkdirSync(join(directory, 'state'));
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);

  const planted = [...Object.values(own), ...Object.values(others)];
  const texts = planted.flatMap(writings);
  const log = texts.map((text) => JSON.stringify({ level: 'info', annotation: text }));
  const metrics = createServer((_request, response) =>
    response.end(texts.map((text) => `lbd_pool{name=${JSON.stringify(text)}} 1\n`).join('')),
  );
  await new Promise<void>((resolve) => metrics.listen(0, '127.0.0.1', resolve));
  context.after(() => metrics.close());

  const config = join(directory, 'lbd.toml');
  writeFileSync(
    config,
    `# ${own['token of a register']}
[kubernetes]
kubeconfig = "${directory}/kubeconfig"
[state]
directory = "${directory}/state"
[metrics]
listen = "127.0.0.1:${(metrics.address() as AddressInfo).port}"
[gossip]
seeds = ["192.0.2.1"]
key_file = "${directory}/gossip.keys"
[bgp]
asn = 64512
[[bgp.peer]]
address = "192.0.2.2"
password_file = "${directory}/router.password"
[[ipam]]
name = "netbox"
type = "netbox"
owner = "lab"
url = "https://netbox.example"
token_file = "${directory}/register.token"
[[pool]]
name = "${own['password of the kubeconfig']}"
addresses = ["192.0.2.0/24"]
ipam = "netbox"
`,
  );
  const loaded = loadConfig(config);
  assert.ok(loaded.ok, JSON.stringify(loaded));
  const status = statusDocument({
    problems: texts.map((text) => ({ severity: 'error' as const, text })),
    conflictCheckMs: 12_000,
  });
  const events = texts.map((text, id) => ({
    id,
    agoMs: 1,
    severity: 'error',
    event: 'a',
    text,
    services: [text],
  }));
  const documents: Readonly<Record<string, unknown>> = {
    '/v1/config': listConfig(loaded.value),
    '/v1/status': status,
    '/v1/events': { version: 1, host: 'edge-1', next: 1, start: 'a', forgotten: 0, events },
  };
  const socket = await listen(context, (request, response) => {
    const document = documents[request.url?.split('?')[0] ?? ''];
    if (document !== undefined) response.end(JSON.stringify(document));
    else response.writeHead(409).end(JSON.stringify({ error: `refused: ${own['token of a register']}` }));
  });
  const PATH = writePrograms(directory, {
    // The newest line first, as it is asked to.
    journalctl: prints([...log, ...texts].join('\n').split('\n').reverse().join('\n')),
    ip: prints(texts.map((text) => `2: eth0: alias ${text}`).join('\n')),
    // What systemctl shows when it is not asked for some properties only.
    systemctl: `case "$*" in *--property=*) ;; *) echo Environment=${environment} ;; esac; echo "$SECRET" ${own['token of a register']}`,
  });

  const io = testIo({ env: { PATH, SECRET: environment } });
  const output = join(directory, 'bundle.tar.gz');
  await makeSupportBundle(socket, { output, since: '24h' }, command(socket, texts.join('\n')), io, PATIENCE);
  assert.equal(io.stderr(), '');

  const found = unpack(output, join(directory, 'unpacked'));
  const all = new Map([...found, ['standard output', io.stdout()]]);
  // The token in the bearer header and in the URL, without what is around it.
  for (const secret of [...planted, token, environment, gossipKey.toString('latin1')])
    for (const [name, text] of all) assert.ok(!reveals(text, secret), `${name} has ${secret}`);
  for (const bytes of [gossipKey, oldGossipKey])
    for (const [name, text] of all) assert.ok(!text.includes(bytes.toString('hex')), name);

  // What is left is as useful as before.
  assert.equal(JSON.parse(found.get('status.json') ?? '').problems.length, texts.length);
  assert.match(found.get('status.txt') ?? '', /^ {2}conflicts /m, 'the verbose form');
  assert.equal(JSON.parse(found.get('events.json') ?? '').events.length, texts.length);
  assert.match(found.get('config.toml') ?? '', /password_file = ".*\/router\.password"/);
  assert.match(found.get('journal.txt') ?? '', /"level":"info","annotation":"/);
  assert.match(
    found.get('manifest.txt') ?? '',
    /^ {2}journal\.txt +\d+ bytes +journalctl --unit lbd +\d+ secrets removed$/m,
  );
});

async function bundleOf(
  context: TestContext,
  options: Partial<BundleOptions> = {},
  programs: Readonly<Record<string, string>> = {},
) {
  const directory = temporaryDirectory(context);
  const io = testIo({ env: { PATH: writePrograms(directory, { ...QUIET, ...programs }) } });
  const output = join(directory, 'bundle.tar.gz');
  const socket = join(directory, 'no.sock');
  const config = join(directory, 'lbd.toml');
  writeFileSync(config, '[hots]\n');
  await makeSupportBundle(
    socket,
    { output, since: '24h', config, ...options },
    command(socket, 'ok'),
    io,
    PATIENCE,
  );
  return { directory, output, io, files: unpack(output, join(directory, 'unpacked')) };
}

test('lbctl support-bundle works when lbd is not running, and says what is missing and why', async (context) => {
  const entry = JSON.stringify({
    MESSAGE: 'node2 is silent',
    __REALTIME_TIMESTAMP: `${Date.now() * 1_000 - 60e6}`,
  });
  const { directory, output, io, files } = await bundleOf(
    context,
    {},
    {
      ip: 'echo no netlink >&2; exit 1',
      journalctl: `case "$*" in *json*) echo '${entry}' ;; *) echo 2026-12-21 started ;; esac`,
    },
  );
  assert.equal(statSync(output).mode & 0o777, 0o600);
  const socket = join(directory, 'no.sock');
  const missing = `status.txt, status.json, members.txt, members.json, pools.txt, bgp.json, config.toml, metrics.txt: no socket ${socket}`;
  assert.ok(io.stdout().includes(`not included: ${missing}`), io.stdout());
  const manifest = files.get('manifest.txt') ?? '';
  assert.ok(manifest.includes(missing), manifest);
  assert.match(manifest, /links\.txt, .*neighbours\.txt: ip: no netlink$/m);
  assert.match(files.get('config-on-disk.toml') ?? '', /^# .*\/lbd\.toml:1: hots: expected a known key/);
  assert.match(files.get('journal.txt') ?? '', /started/);
  assert.match(files.get('events.txt') ?? '', /node2 is silent/);
  assert.equal(files.get('doctor.txt'), `doctor --config ${directory}/lbd.toml\nok\n`);
  assert.match(files.get('versions.txt') ?? '', /^lbctl .*\nlbd +no socket/);
  assert.match(files.get('sysctls.txt') ?? '', /^net\/ipv4\/conf\/all\/arp_ignore = \d$/m);
});

test('lbctl support-bundle warns about secrets that it cannot read', async (context) => {
  const directory = temporaryDirectory(context);
  const config = join(directory, 'own.toml');
  writeFileSync(join(directory, 'short'), 'abc\n');
  writeFileSync(
    config,
    `[[bgp.peer]]\npassword_file = "${directory}/short"\n[gossip]\nkey_file = "${directory}"\n`,
  );
  const { io, files } = await bundleOf(context, { config });
  assert.match(io.stderr(), /^warning: .*\/short \(a secret of fewer than 4 characters\)$/m);
  assert.match(io.stderr(), /^warning: .*lbd-cli-\w+ \(expected a small file\)$/m);
  assert.match(files.get('manifest.txt') ?? '', /they were not removed:\n.*\/short/);
});

test('lbctl support-bundle includes the newest journal lines since --since, in order', async (context) => {
  const journalctl = `echo "3 $*"; echo '2 b'; echo '  more of b'; echo '1 a'`;
  const { files } = await bundleOf(context, { since: '1h' }, { journalctl });
  const journal = files.get('journal.txt') ?? '';
  const [, since] = /^1 a\n2 b\n {2}more of b\n3 .*--since=@(\d+) --reverse/.exec(journal) ?? [];
  const ageS = Date.now() / 1_000 - Number(since);
  assert.ok(ageS >= 3_600 && ageS < 3_700, journal);
});

test('lbctl support-bundle writes only new files', async (context) => {
  const directory = temporaryDirectory(context);
  const [file, link] = [join(directory, 'file'), join(directory, 'link')];
  writeFileSync(file, 'kept');
  symlinkSync(join(directory, 'elsewhere'), link);
  for (const output of [file, link]) {
    const io = testIo();
    assert.equal(await lbctl(['--socket', '/nonexistent', 'support-bundle', '-o', output], io), 1);
    assert.equal(
      io.stderr(),
      `lbctl: cannot write ${output}: it already exists; choose another file with -o\n`,
    );
  }
  assert.ok(!existsSync(join(directory, 'elsewhere')));
  const dash = testIo();
  assert.equal(await lbctl(['--socket', '/nonexistent', 'support-bundle', '-o', '-'], dash), 1);
  assert.equal(dash.stderr(), 'lbctl: -o: expected the name of a file, got "-"\n');
  const io = testIo();
  assert.equal(await lbctl(['--socket', '/nonexistent', 'support-bundle', '--since', 'yesterday'], io), 1);
  assert.match(io.stderr(), /^lbctl: --since: expected a duration .*, got "yesterday"\n$/);
});

test('lbctl support-bundle leaves no file when it is interrupted', async (context) => {
  const directory = temporaryDirectory(context);
  const work = join(directory, 'work');
  mkdirSync(work);
  const config = join(directory, 'lbd.toml');
  writeFileSync(config, '[hots]\n');
  const asked = Promise.withResolvers<void>();
  const socket = await listen(context, () => asked.resolve());
  const args = [MAIN, 'lbctl', '--socket', socket, 'support-bundle', '--config', config];
  const env = { PATH: writePrograms(directory, QUIET) };
  const child = spawn(process.execPath, args, { cwd: work, env, stdio: 'ignore' });
  const ended = once(child, 'exit');
  await Promise.race([asked.promise, ended]);
  child.kill('SIGINT');
  assert.deepEqual(await ended, [null, 'SIGINT']);
  assert.deepEqual(readdirSync(work), []);
});

test('lbctl support-bundle leaves the whole file when signals come while it writes', async (context) => {
  const directory = temporaryDirectory(context);
  const [output, config] = [join(directory, 'bundle.tar.gz'), join(directory, 'lbd.toml')];
  writeFileSync(config, '[hots]\n');
  const env = { PATH: writePrograms(directory, QUIET) };
  const child = spawn(process.execPath, [SIGNALS_WHILE_WRITING, output, config], { env, stdio: 'inherit' });
  assert.deepEqual(await once(child, 'exit'), [0, null]);
  assert.ok(unpack(output, join(directory, 'unpacked')).has('manifest.txt'));
});

test("control characters in another program's output are escaped in a support bundle", async (context) => {
  const { files } = await bundleOf(context, {}, { journalctl: prints('2026-12-21 denied \u001b[2J\u202e') });
  assert.match(files.get('journal.txt') ?? '', /denied \\u001b\[2J\\u202e/);
});
