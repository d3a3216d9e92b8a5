import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { FreshHost, untilAnswered } from '../../support/fresh-host.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { NO_SERVICE_GROUP } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';

/** `lbctl invite` and `lbctl setup --join`: a first host, and others that join it. */

const MANUAL = readFileSync(new URL('../../../docs/high-availability.md', import.meta.url), 'utf8');
/** The line by which a host joins through ssh, and what that runs on the first host. */
const [PIPE = '', REMOTE = ''] = /^ssh \S+ (.*) \| .*$/m.exec(MANUAL) ?? [];

/** As firewalld answers on a new Rocky Linux, where ssh alone is open. */
const FIREWALL_CMD = `#!/bin/sh
case $* in
--get-zone-of-interface=eth0) echo public ;;
'--zone=public --list-all') printf 'public (active)\\n  target: default\\n  services: ssh\\n  ports: \\n' ;;
*) echo "unexpected: firewall-cmd $*" >&2; exit 1 ;;
esac
`;

/** Names a secret of each kind. One is not in /etc/lbd. */
const SECRETS = `[bgp]
asn = 64512
[[bgp.peer]]
address = "10.77.0.11"
password_file = "/etc/lbd/bgp.password"
[[bgp.peer]]
address = "10.77.0.12"
password_file = "/root/spine.password"
[[ipam]]
name = "netbox"
type = "netbox"
owner = "edge"
url = "https://10.77.0.11"
token_file = "/etc/lbd/netbox.token"
ca_file = "/etc/lbd/netbox-ca.pem"
`;

describe('lbctl invite', { skip: SKIP || NO_SERVICE_GROUP }, () => {
  let lab: Lab;
  let h1: FreshHost;
  let h2: FreshHost;
  let h3: FreshHost;
  let h4: FreshHost;

  before(async () => {
    lab = await createLab({ hosts: { h1: {}, h2: {}, h3: {}, h4: {}, client: {} } });
    const args = ['--listen', '0.0.0.0:6443', '--certificate-host', lab.host('h1').ip];
    const server = await lab.startApiServer('h1', { args });
    const install = (name: string) => FreshHost.install(lab, name);
    [h1, h2, h3, h4] = await Promise.all([install('h1'), install('h2'), install('h3'), install('h4')]);
    await h1.host.writeFile('/etc/kubernetes/admin.conf', await server.kubeconfig('admin'));
    const [done] = await Promise.all([h1.lbctl(['setup', '--yes']), h1.serveStart()]);
    assert.equal(done.code, 0, done.stdout + done.stderr);
  });
  after(() => lab?.close());

  async function codeOf(invite: LabProcess): Promise<string> {
    return (await invite.waitForLine(/^ {2}[0-9A-Z]{4}(?:-[0-9A-Z]{4}){3}$/)).trim();
  }

  test('two hosts join with a code, however it is typed, and a Service gets a reachable VIP', async () => {
    const invite = await h1.spawnLbctl(['invite', '--hosts', '2']);
    const code = await codeOf(invite);
    // As people type it, after a wrong one and one that is too short.
    const typed = `0000-0000-0000-0000\n1234\n${code.toLowerCase().replaceAll('-', ' ')}\n`;
    const [second, started] = await Promise.all([
      h2.lbctl(['setup', '--join', '10.77.0.11'], { typed }),
      h2.serveStart(),
    ]);
    assert.equal(second.code, 0, second.stdout);
    assert.equal(started, 'enable --now lbd');
    assert.match(second.stdout, /10\.77\.0\.11:7947 rejected the code/);
    assert.match(second.stdout, /this host has joined h1; run "lbctl status" .*\r?\n$/);
    assert.equal(await h2.host.readFile('/etc/lbd.toml'), await h1.host.readFile('/etc/lbd.toml'));
    await h2.lbd.process.waitForLine(/^h1 has joined$/);

    const [third] = await Promise.all([
      h3.lbctl(['setup', '--join', '10.77.0.11'], { stdin: `${code}\n` }),
      h3.serveStart(),
    ]);
    assert.equal(third.code, 0, third.stdout + third.stderr);
    assert.equal((await invite.exit).code, 0);
    assert.match(invite.stdout, /^h2 \(10\.77\.0\.12\) has joined\nh3 \(10\.77\.0\.13\) has joined\n/m);
    assert.match(invite.stdout, /rotate .*gossip key .*tokens/);
    assert.equal(invite.stderr, '10.77.0.12: wrong code\n');
    const files = ['/etc/lbd/gossip.keys', '/etc/lbd/kubeconfig'];
    const modes = await h3.host.run(['stat', '-c', '%a %U:%G', ...files]);
    assert.equal(modes.stdout, '640 root:lbd\n640 root:lbd\n');
    assert.notEqual(await h2.host.readFile(files[1] ?? ''), await h3.host.readFile(files[1] ?? ''));

    await lab.api.createService({ name: 'web' });
    const { addresses } = await lab.api.waitForAddresses('web');
    const [address = ''] = addresses;
    await untilAnswered(lab.host('client'), ['ping', '-n', '-c', '1', address]);
  });

  test('names a host that got the keys and did not join, also after many wrong codes', async () => {
    const invite = await h1.spawnLbctl(['invite']);
    const code = await codeOf(invite);
    const join = ['setup', '--join', '10.77.0.11'];
    const typed = '0000-0000-0000-0000\n'.repeat(5);
    await Promise.all([h2, h3].map((host) => host.lbctl(join, { typed })));
    await invite.waitForLine(/^further failures/);
    const refused = await h1.lbctl(join, { stdin: `${code}\n` });
    assert.match(refused.stderr, /already named h1/);
    // The code is still valid. This host refuses the files, because it has other addresses.
    const joined = await h2.host.readFile('/etc/lbd.toml');
    await h2.host.writeFile('/etc/lbd.toml', joined.replace('10.77.0.245', '10.77.0.240'));
    const other = await h2.lbctl(join, { stdin: `${code}\n` });
    await h2.host.writeFile('/etc/lbd.toml', joined);
    assert.match(other.stderr, /differ .*h1: \/etc\/lbd\.toml/);
    await invite.waitForLine(/used up: 0 of 1 /);
    assert.equal((await invite.exit).code, 1);
    assert.match(invite.stdout, /^h2 \(10\.77\.0\.12\) .*not join\n.*rotate .*gossip key/m);
  });

  test('a host joins through a pipe and keeps its name; one with other addresses is refused', async () => {
    const { stdout: printed } = await h1.type(REMOTE);
    const join = ['setup', '--join', '-'];
    await h4.host.writeFile('/run/printed', printed);
    await h4.putProgram('ssh', `#!/bin/sh\n[ "$*" = 'root@10.0.0.11 ${REMOTE}' ] && exec cat /run/printed\n`);
    const shipped = await h4.host.readFile('/etc/lbd.toml');
    await h4.host.writeFile('/etc/lbd.toml', `${shipped}[host]\nname = "edge-4"\n`);
    const [done] = await Promise.all([h4.type(PIPE), h4.serveStart()]);
    assert.equal(done.code, 0, done.stdout + done.stderr);
    await h1.lbd.waitForStatus(
      ({ election }) => election?.members.some(({ name, state }) => name === 'edge-4' && state === 'alive'),
      { describe: 'edge-4 among the members' },
    );

    const again = await h4.lbctl(join, { stdin: printed });
    assert.equal(again.code, 0, again.stdout + again.stderr);
    assert.doesNotMatch(again.stdout, /^wrote /m);

    const joined = await h4.host.readFile('/etc/lbd.toml');
    const own = joined.replace('10.77.0.245', '10.77.0.240');
    await h4.host.writeFile('/etc/lbd.toml', own);
    const refused = await h4.lbctl(join, { stdin: printed });
    assert.equal(refused.code, 1);
    assert.match(refused.stderr, /differ .*h1: \/etc\/lbd\.toml;/);
    assert.equal(await h4.host.readFile('/etc/lbd.toml'), own);

    await h4.host.run(['mv', '/etc/lbd/gossip.keys', '/run']);
    const keyless = await h4.lbctl(['setup', '--yes']);
    assert.equal(keyless.code, 1, keyless.stdout);
    assert.match(keyless.stderr, /gossip\.keys .*missing.* 10\.77\.0\.11.*\[gossip\]/);
    await h4.host.run(['mv', '/run/gossip.keys', '/etc/lbd']);

    const itself = await h1.lbctl(join, { stdin: printed });
    assert.match(itself.stderr, /already named h1/);
  });

  test('transfers each secret that the configuration refers to, and lists files outside /etc/lbd', async () => {
    const secrets = { 'bgp.password': 'router\n', 'netbox.token': 'token\n', 'netbox-ca.pem': 'CA\n' };
    for (const [name, text] of Object.entries(secrets)) await h1.host.writeFile(`/etc/lbd/${name}`, text);
    await h1.host.writeFile('/root/spine.password', 'spine\n');
    await h1.host.writeFile('/etc/lbd.d/secrets.toml', SECRETS);
    const handed = await h1.lbctl(['invite', '--print']);
    assert.match(handed.stderr, /^\/root\/spine\.password .*not transferred.*\n$/);

    const joined = await h2.lbctl(['setup', '--join', '-'], { stdin: handed.stdout });
    assert.match(joined.stderr, /^\/root\/spine\.password .*missing.* h1$/m);
    assert.match(joined.stderr, /^lbd .*not started/m);
    assert.equal(await h2.host.readFile('/etc/lbd.d/secrets.toml'), SECRETS);
    for (const [name, text] of Object.entries(secrets)) {
      assert.equal(await h2.host.readFile(`/etc/lbd/${name}`), text);
      const { stdout } = await h2.host.run(['stat', '-c', '%a %U:%G', `/etc/lbd/${name}`]);
      assert.equal(stdout, '640 root:lbd\n', name);
    }
    for (const { host } of [h1, h2]) await host.run(['rm', '/etc/lbd.d/secrets.toml']);
  });

  test("a joining host gets its own addresses in place of the first host's, and says so", async () => {
    const file = '/etc/lbd.d/listen.toml';
    const text = (ip: string) => `[metrics]\nlisten = "${ip}:7472"\n[gossip]\nbind = ["${ip}"]\n`;
    await h1.host.writeFile(file, text('10.77.0.11'), 0o644);
    const { stdout: stdin } = await h1.lbctl(['invite', '--print']);
    // The joining host already has the file, with the inviting host's IP.
    await h3.host.writeFile(file, text('10.77.0.11'), 0o644);
    const [joined] = await Promise.all([h3.lbctl(['setup', '--join', '-'], { stdin }), h3.serveStart()]);
    assert.equal(joined.code, 0, joined.stdout + joined.stderr);
    assert.match(joined.stdout, /^ {2}metrics\.listen .*"10\.77\.0\.13:7472".* h1/m);
    assert.equal(await h3.host.readFile(file), text('10.77.0.13'));
    assert.match((await h3.host.run(['ss', '-Hltn'])).stdout, / 10\.77\.0\.13:7472 /);
    await h1.host.run(['rm', file]);
  });

  test('reports a firewall that blocks the ports, with the command that opens each', async () => {
    await h1.putProgram('firewall-cmd', FIREWALL_CMD);
    // doctor asks it, and the lab has no journal.
    await h1.putProgram('journalctl', '#!/bin/sh\n');
    const closed =
      /firewalld blocks port 7946, .*: firewall-cmd .* --add-service=lbd && firewall-cmd --reload$/m;
    assert.match(await h1.check(), closed);
    for (const command of ['doctor', 'setup --yes'])
      assert.match((await h1.lbctl(command.split(' '))).stdout, closed, command);
    const invite = await h1.spawnLbctl(['invite', '--port', '7950']);
    const code = await codeOf(invite);
    await invite.waitForLine(/^firewalld/, { stream: 'stderr' });
    assert.match(
      invite.stderr,
      /^firewalld blocks port 7950, .*: firewall-cmd --zone=public --add-port=7950\/tcp --timeout=10m\n$/,
    );
    const join = ['setup', '--join', '10.77.0.11:7950'];
    // A join that fails asks for no start, so its output must not wait for one.
    const joinAndAssert = async () => {
      const joined = await h2.lbctl(join, { stdin: `${code}\n` });
      assert.match(joined.stdout, /^lbd is running$/m, joined.stdout + joined.stderr);
      assert.equal(joined.code, 0, joined.stdout + joined.stderr);
    };
    await Promise.all([joinAndAssert(), h2.serveStart()]);
    assert.equal((await invite.exit).code, 0);
  });

  test('names what is missing: a terminal, an invitation, [gossip]', async () => {
    const onTerminal = await h1.lbctl(['invite', '--print'], { typed: '' });
    assert.match(onTerminal.stdout, /secrets.* terminal/);
    assert.doesNotMatch(onTerminal.stdout, /token/);
    const nobody = await h2.lbctl(['setup', '--join', '10.77.0.11'], { stdin: '0000-0000-0000-0000\n' });
    assert.match(nobody.stderr, /connection refused.*"lbctl invite"/);
    await h4.host.writeFile('/etc/lbd.toml', '[[pool]]\naddresses = ["10.77.0.100"]\n');
    const alone = await h4.lbctl(['invite']);
    assert.match(alone.stderr, /no \[gossip\]/);
  });
});
