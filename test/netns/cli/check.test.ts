import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { accessRules, DEFAULT_ACCESS } from '../../../src/kube/permissions.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import type { RunResult } from '../../support/lab/lab-process.ts';
import { NO_SERVICE_GROUP, needsRealRoot } from '../../support/real-root.ts';
import { BINARY, held, Scenario, SKIP } from '../../support/scenario.ts';

/** What `lbd check` reports on a host, and which kubeconfigs and configurations it accepts. */

const CONFIG = '/etc/lbd.toml';
const KUBECONFIG = '/etc/lbd/kubeconfig';
const ADMIN = '/run/lab/apiserver/admin.kubeconfig';
const CA = '/run/lab/apiserver/ca.crt';

describe('lbd check', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(async () => {
    await scenario.host.run(['sh', '-c', 'rm -rf /etc/lbd.d /etc/lbd/kubeconfig']);
    await scenario.reset();
  });
  after(() => scenario?.close());

  /** Writes the configuration and this user's kubeconfig, then runs the check. */
  async function checked(
    options: { readonly pool?: readonly string[]; readonly toml?: string; readonly user?: string } = {},
    args: readonly string[] = [],
  ): Promise<RunResult> {
    const { host, lab } = scenario;
    await host.writeFile(CONFIG, scenario.toml(options), 0o644);
    await host.writeFile(KUBECONFIG, await lab.apiServer.kubeconfig(options.user ?? 'lbd'), 0o640);
    return scenario.command('lbd', ['check', ...args]);
  }

  async function sysctls(): Promise<string> {
    const paths = ['arp_ignore', 'arp_announce'].map((key) => `/proc/sys/net/ipv4/conf/eth0/${key}`);
    return (await scenario.host.run(['cat', ...paths])).stdout;
  }

  test('names the interface for routed VIPs, and the command to run when the kernel has no dummy device', async () => {
    const { host } = scenario;
    const pool = ['203.0.113.0/24'];
    const { stdout } = await checked({ pool });
    assert.match(stdout, /\nRouted VIPs\n/);
    const isMade =
      (await host.run(['ip', 'link', 'add', 'd0', 'type', 'dummy'], { mayFail: true })).code === 0;
    if (isMade) await host.run(['ip', 'link', 'delete', 'd0']);
    assert.match(stdout, isMade ? /kube-lb0, .*dummy .*creates/ : /bridge .*modprobe dummy/);
    await host.ipBatch(['link add kube-lb0 type bridge']);
    try {
      const { code, stdout: other } = await checked({ pool });
      assert.equal(code, 1);
      assert.match(other, /ERROR: kube-lb0 .*bridge .*not create/);
    } finally {
      await host.ipBatch(['link delete kube-lb0']);
    }
  });

  test('reports no problem on a correct host, and changes nothing', async () => {
    const { host, lab } = scenario;
    const addressesBefore = (await host.run(['ip', '-o', 'addr'])).stdout;
    const { code, stdout, stderr } = await checked();
    assert.equal(stderr, '');
    const expected = [
      /^\/etc\/lbd\.toml: valid \(digest [0-9a-f]{12}\)$/,
      /^Network$/,
      /eth0 \(default route\).* 10\.77\.0\.0\/24 .*fd77::\/64/,
      /\/32 .*\/128.* 30s /,
      /^Pools$/,
      /default: 10\.77\.0\.200-10\.77\.0\.220 \(21 .*layer 2.* 10\.77\.0\.0\/24 .*eth0/,
      /^ARP$/,
      /net\.ipv4\.conf\.eth0\.arp_ignore\D+1\D+0/,
      /net\.ipv4\.conf\.eth0\.arp_announce\D+2\D+0/,
      /^Kubernetes$/,
      /LoadBalancer .*without .*class/,
      new RegExp(`${KUBECONFIG} .*${lab.apiServer.url}`),
      /Kubernetes v1\..* \d+ ms/,
      /all 13 .*permissions/,
      /^no errors$/,
    ];
    const lines = stdout.trimEnd().split(/\n+/);
    assert.equal(lines.length, expected.length, stdout);
    for (const [index, pattern] of expected.entries()) assert.match(lines[index] ?? '', pattern);
    assert.equal(code, 0);
    assert.equal(await sysctls(), '0\n0\n');
    assert.equal((await host.run(['ip', '-o', 'addr'])).stdout, addressesBefore);
  });

  test("reports no error while lbd runs, and does not mistake VIPs for the host's own IPs", async () => {
    await scenario.startWithService();
    const { code, stdout } = await checked();
    assert.equal(code, 0, stdout);
    assert.match(stdout, /arp_ignore is 1, as required/);
    assert.doesNotMatch(stdout, /skipped/);
  });

  test('names the part of a pool that is in no subnet, and the addresses that are skipped', async () => {
    const pool = ['10.77.0.0/29', '10.77.0.250-10.77.1.9', '192.0.2.0/24'];
    const { code, stdout } = await checked({ pool });
    assert.equal(code, 0, stdout);
    assert.match(stdout, /default: skipped.* 10\.77\.0\.0 .*network address .*10\.77\.0\.0\/24/);
    assert.match(stdout, /default: skipped.* 10\.77\.0\.1 .*gateway/);
    assert.match(
      stdout,
      /WARNING: default: 10\.77\.0\.250-10\.77\.1\.9 .* 10\.77\.0\.250-10\.77\.0\.255 \(6 .*layer 2.* 10\.77\.0\.0\/24 .*eth0; 10\.77\.1\.0-10\.77\.1\.9 \(10 .*routed/,
    );
    assert.match(stdout, /WARNING: default: 192\.0\.2\.0\/24 \(256 .*routed: outside/);
    assert.match(stdout, /\nno errors, 2 warnings\n$/);
  });

  test('lists the BGP peers of this host, and warns when routers share the gateway address', async () => {
    const { host } = scenario;
    const hops = ['10.77.0.1', '10.77.0.2'].map((gateway) => `nexthop via ${gateway}`).join(' ');
    await host.ipBatch([
      `route replace default ${hops}`,
      'neigh replace 10.77.0.2 lladdr 00:00:5e:00:01:07 dev eth0',
    ]);
    try {
      const password = '/etc/lbd/bgp.password';
      await host.writeFile(password, 'hunter2\n', 0o644);
      const toml = `[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "tor"\nasn = 64513\npassword_file = "${password}"`;
      const { code, stdout } = await checked({ toml }, ['--offline']);
      assert.equal(code, 1);
      const [, section = ''] = /\nBGP\n((?: {2}.*\n)+)/.exec(stdout) ?? [];
      const own = host.ip;
      const [first, second, warning = '', error = '', ...more] = section.trimEnd().split('\n');
      assert.deepEqual(
        [first, second, ...more],
        [
          `  tor 10.77.0.1: AS 64513, from ${own}, AS 64512.`,
          `  tor 10.77.0.2: AS 64513, from ${own}, AS 64512.`,
        ],
      );
      assert.match(warning, /WARNING: tor 10\.77\.0\.2: .*VRRP \(00:00:5e:00:01:07\).*\[\[bgp\.peer\]\]/);
      assert.match(error, new RegExp(`ERROR: ${password}: .*0644.*"chmod 0640 ${password}"`));
      const online = await scenario.command('lbd', ['check']);
      assert.equal(online.code, 1);
      assert.ok(online.stdout.includes(`\nBGP\n${section}`), online.stdout);
      // The text is valid, whatever the host's files and routes are.
      assert.equal((await scenario.command('lbctl', ['config', 'check'])).code, 0);
    } finally {
      await host.ipBatch(['route replace default via 10.77.0.1', 'neigh del 10.77.0.2 dev eth0']);
      await host.run(['rm', '-f', '/etc/lbd/bgp.password']);
    }
  });

  test('names each missing verb and what lbd needs it for', async () => {
    const rules = accessRules(DEFAULT_ACCESS).filter(
      ({ resources }) => !resources.includes('services/status'),
    );
    await scenario.lab.apiServer.createUser('less', { rules });
    const { code, stdout } = await checked({ user: 'less' });
    assert.equal(code, 1);
    assert.match(stdout, /ERROR: .*patch services\/status.* VIPs/);
    assert.match(stdout, /\n1 error\n$/);
  });

  test('reports an unreachable API server, and does not contact it when offline', async () => {
    const { host, lab } = scenario;
    const route = `unreachable ${lab.apiServer.host.ip}`;
    await host.ipBatch([`route add ${route}`]);
    try {
      const { code, stdout } = await checked();
      assert.equal(code, 1);
      assert.match(stdout, /ERROR: .*API server.*\/version: .*EHOSTUNREACH/);
      const offline = await scenario.command('lbd', ['check', '--offline']);
      assert.equal(offline.code, 0, offline.stdout);
      assert.doesNotMatch(offline.stdout, /Kubernetes v1|responded|\/version|EHOSTUNREACH/);
    } finally {
      await host.ipBatch([`route del ${route}`]);
    }
  });

  test('names what it cannot read when the user has no privileges', {
    skip: needsRealRoot('to be another user'),
  }, async () => {
    const { host } = scenario;
    await checked();
    const user = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups'];
    const { code, stdout } = await host.run([...user, ...lbdCommand('lbd', BINARY), 'check'], {
      mayFail: true,
    });
    assert.equal(code, 0, stdout);
    assert.match(stdout, /Layer 2 VIPs use eth0 \(default route\), in 10\.77\.0\.0\/24/);
    assert.match(stdout, /not checked: \/etc\/lbd\/kubeconfig .*API server/);
    assert.match(stdout, /\nno errors, 1 not checked\n$/);
  });

  test('refuses a missing or world-readable kubeconfig, and read-only sysctls', async () => {
    const { host } = scenario;
    await checked();
    await host.run(['chmod', '644', KUBECONFIG]);
    const open = await scenario.command('lbd', ['check']);
    assert.equal(open.code, 1);
    assert.match(open.stdout, /ERROR: .*\/etc\/lbd\/kubeconfig .*0644.*chmod 640/);
    await host.run(['rm', KUBECONFIG]);
    await host.run(['sh', '-c', 'mount --bind /proc/sys /proc/sys && mount -o remount,bind,ro /proc/sys']);
    const none = await scenario.command('lbd', ['check']);
    assert.equal(none.code, 1);
    assert.match(none.stdout, /ERROR: .*\/etc\/lbd\/kubeconfig .*ENOENT/);
    assert.match(none.stdout, /ERROR: .*net\.ipv4\.conf\.eth0\.arp_ignore\D+1: \/proc\/sys .*read-only/);
    assert.match(none.stdout, /\n3 errors\n$/);
  });

  test('prints every problem in the file and its drop-ins, each with its location', async () => {
    const { host } = scenario;
    await host.writeFile(CONFIG, scenario.toml({ toml: '[log]\nlevel = "loud"' }), 0o644);
    await host.writeFile(
      '/etc/lbd.d/50-more.toml',
      '[[pool]]\nname = "more"\naddresses = ["10.77.0.220/32"]\n',
      0o644,
    );
    const { code, stdout, stderr } = await scenario.command('lbd', ['check']);
    assert.equal(code, 1);
    assert.equal(stdout, '');
    const [level = '', overlap = '', ...rest] = stderr.trimEnd().split('\n');
    assert.match(level, /^\/etc\/lbd\.toml:2: log\.level: .*"debug".*"loud"$/);
    assert.match(
      overlap,
      /^\/etc\/lbd\.d\/50-more\.toml:3: pool\[0\]\.addresses\[0\]: .*"10\.77\.0\.220\/32".*"more".*"default".* \/etc\/lbd\.toml:5$/,
    );
    assert.deepEqual(rest, ['/etc/lbd.toml: refused: 2 errors']);
  });

  test('lbctl config show prints the running configuration, with drop-ins, before and after a reload', async () => {
    const { host } = scenario;
    await host.writeFile('/etc/lbd.d/10-log.toml', '[log]\nlevel = "debug"\n', 0o644);
    const lbd = await scenario.startLbd();
    const shown = await lbd.lbctl(['config', 'show']);
    assert.match(shown.stdout, /^# with \/etc\/lbd\.d\/10-log\.toml$/m);
    assert.match(shown.stdout, /^level = "debug" +# \/etc\/lbd\.d\/10-log\.toml:2$/m);
    assert.match(shown.stdout, /^addresses = \["10\.77\.0\.200-10\.77\.0\.220"\] {2}# \/etc\/lbd\.toml:4$/m);
    assert.match(shown.stdout, /^lease_namespace = "kube-system" +# default$/m);
    const { digest } = (await lbd.status()).config;
    await host.writeFile(
      '/etc/lbd.d/20-more.toml',
      '[log]\nlevel = "warn"\n[state]\ndirectory = "/var/lib/other"\n',
      0o644,
    );
    await lbd.reload();
    await lbd.waitForStatus(({ config }) => config.digest !== digest, { describe: 'the new configuration' });
    const after = await lbd.lbctl(['config', 'show']);
    assert.match(after.stdout, /^level = "warn" +# \/etc\/lbd\.d\/20-more\.toml:2$/m);
    assert.match(after.stdout, /^\[state\]\n# .*restart.*\ndirectory = "\/var\/lib\/lbd" +# default$/m);
    const offline = await scenario.command('lbctl', ['config', 'show', '--file']);
    assert.match(offline.stdout, /^directory = "\/var\/lib\/other" +# \/etc\/lbd\.d\/20-more\.toml:4$/m);
  });

  test('lbctl kubeconfig creates a kubeconfig that lbd can use', { skip: NO_SERVICE_GROUP }, async () => {
    const { host, lab } = scenario;
    await host.run([
      'sh',
      '-c',
      'cp /etc/group /etc/group.new && echo lbd:x:990: >>/etc/group.new && mv /etc/group.new /etc/group',
    ]);
    const args = ['kubeconfig', '--server', lab.apiServer.url, '--ca', CA, '--admin-kubeconfig', ADMIN];
    const made = await scenario.command('lbctl', args);
    assert.equal(made.code, 0, made.stderr);
    assert.match(made.stdout, /wrote \/etc\/lbd\/kubeconfig \(mode 0640, root:lbd\)\n/);
    assert.equal((await host.run(['stat', '-c', '%a %U:%G', KUBECONFIG])).stdout, '640 root:lbd\n');
    assert.equal((await host.run(['ls', '/etc/lbd'])).stdout, 'kubeconfig\n');
    await host.writeFile(CONFIG, scenario.toml(), 0o644);
    const check = await scenario.command('lbd', ['check']);
    assert.equal(check.code, 0, check.stdout);
    assert.match(check.stdout, /kube-system\/lbd .*29d23h.*renews .*14d23h/);
    assert.match(check.stdout, /all 14 .*permissions/);
    const { lbd, ip } = await scenario.startWithService({ kubeconfig: null });
    await held(lbd, ip);
    await lbd.waitForStatus(({ problems }) => problems.length === 0, { describe: 'no problem' });
    const { stdout } = await lbd.lbctl(['status', '--verbose']);
    assert.match(stdout, /^h1: ok, /);
    assert.match(stdout, /^ {2}token +of kube-system\/lbd, renewed in 14d23h, expires in 29d23h$/m);
  });
});
