/** Installs lbd with npm as docs/packages.md says, as an ordinary user, and uses it in a lab. */

import assert from 'node:assert/strict';
import { copyFileSync, existsSync, globSync, readlinkSync, realpathSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import manifest from '../../../package.json' with { type: 'json' };
import { scratchDirectory } from '../../artifacts/support/built.ts';
import { NPMS, NpmUser } from '../../artifacts/support/npm-user.ts';
import { Cluster } from '../../support/cluster.ts';
import { untilAnswered } from '../../support/fresh-host.ts';
import { INSTALLED, missingPrograms } from '../../support/kubernetes-programs.ts';
import { EMPTY_STATE, statusConfigMap } from '../../support/published-status.ts';
import { sectionOf } from '../../unit/docs/pages.ts';

const PAGE = sectionOf('docs/packages.md', 'Install with npm');
const [FROM_GIT = '', FROM_FILE = ''] = Array.from(
  PAGE.matchAll(/^```sh\n(.*?)^```$/gms),
  ([, block]) => block,
);
const NO_COMPILER = { CC: 'no-such-cc' };
/** As on macOS. */
const WITHOUT_PROC = ['unshare', '--mount', 'sh', '-c', 'mount -t tmpfs none /proc && exec "$@"', 'sh'];
const NEEDS_COMPILER = /needs lbd's native addon, which needs a C compiler.*"no-such-cc" failed/;

const scratch = scratchDirectory();
let user: NpmUser;
before(async () => {
  user = await NpmUser.create(scratch.path);
});
after(scratch.remove);

const WAYS = {
  'a git URL': (prefix: string) =>
    user.type(FROM_GIT.replace(/git\+\S+/, `git+file://${user.clone}`), { prefix }),
  'the file of npm pack': (prefix: string) => user.type(FROM_FILE, { cwd: user.clone, prefix }),
};

test('the command for a git URL also works with npm 12', async (t) => {
  const directory = scratchDirectory();
  t.after(directory.remove);
  const other = await NpmUser.create(directory.path, NPMS[12]);
  assert.match(await other.type('npm --version'), /^12\./);
  await other.type(FROM_GIT.replace(/git\+\S+/, `git+file://${other.clone}`));
  assert.equal(await other.type('"$HOME/bin/lbctl" --version'), `${manifest.version}\n`);
});

for (const [way, install] of Object.entries(WAYS))
  describe(`lbd, installed from ${way},`, () => {
    let prefix: string;
    let cluster: Cluster;
    const installed = () => join(prefix, 'lib/node_modules/lbd');
    const runtime = () => realpathSync(join(user.tools, 'node'));
    const asUser = (command: readonly string[]) =>
      cluster.client.run(user.runs(command), { env: user.environment(prefix) });

    before(async () => {
      prefix = join(user.home, way);
      await install(prefix);
      cluster = await Cluster.start({ hosts: 1 });
    });
    after(() => cluster.close());

    test('has its commands, and only what they need', async () => {
      for (const program of ['lbd', 'lbctl', 'kubectl-lbd']) {
        const { stdout, stderr } = await asUser([program, '--version']);
        assert.deepEqual([stdout, stderr], [`${manifest.version}\n`, '']);
      }
      assert.deepEqual(globSync(['*', 'packaging/*'], { cwd: installed() }).sort(), [
        ...['LICENSE', 'README.md', 'native', 'node_modules', 'package.json'],
        ...['packaging', 'packaging/npm', 'src'],
      ]);
      for (const tool of ['typescript', 'esbuild', 'node'])
        assert.equal(existsSync(join(installed(), 'node_modules', tool)), false, tool);
    });

    test('imports a cluster with a credential plugin, and checks the result, without a compiler or /proc', async () => {
      const { api, apiServer } = cluster.lab;
      const config = 'address-pools: [{name: lan, protocol: layer2, addresses: [10.77.0.80/29]}]';
      await api.expect('POST', '/api/v1/namespaces', { metadata: { name: 'metallb-system' } });
      await api.expect('POST', '/api/v1/namespaces/metallb-system/configmaps', {
        metadata: { name: 'config' },
        data: { config },
      });
      const [kubeconfig, toml] = [join(prefix, 'kubeconfig'), join(prefix, 'lbd.toml')];
      const plugin = `exec: {command: printenv, args: [CREDENTIAL], env: [{name: CREDENTIAL, value: '{"status": {"token": "$1"}}'}]}`;
      const admin = await apiServer.kubeconfig('admin', 'token');
      writeFileSync(kubeconfig, admin.replace(/token: "?([^"\n]+)"?/, plugin));
      const workstation = { env: { ...user.environment(prefix), ...NO_COMPILER, KUBECONFIG: kubeconfig } };
      const lbctl = (...args: readonly string[]) =>
        cluster.client.run([...WITHOUT_PROC, ...user.runs(['lbctl', ...args])], workstation);
      const imported = await lbctl('import', 'metallb');
      assert.match(imported.stdout, /10\.77\.0\.80\/29/, imported.stderr);
      writeFileSync(toml, imported.stdout);
      const checked = await lbctl('config', 'check', toml);
      assert.match(checked.stdout, /lbd\.toml: valid/, checked.stderr);
    });

    test('is a plugin of kubectl, without a compiler', {
      skip: missingPrograms('kube-apiserver'),
    }, async () => {
      const { api, apiServer } = cluster.lab;
      await api.expect('POST', '/api/v1/namespaces/kube-system/configmaps', statusConfigMap(EMPTY_STATE));
      const kubeconfig = join(prefix, 'kubeconfig');
      writeFileSync(kubeconfig, await apiServer.kubeconfig('admin'));
      copyFileSync(join(INSTALLED, 'kubectl'), join(user.tools, 'kubectl'));
      const env = { ...user.environment(prefix), ...NO_COMPILER, KUBECONFIG: kubeconfig };
      const { stdout } = await cluster.client.run(user.runs(['kubectl', 'lbd', 'status']), { env });
      assert.match(stdout, /: ok, no VIPs.*^node2 +alive/ms);
    });

    test('says what other commands need', async () => {
      const host = cluster.lab.host('h1');
      await host.writeFile('/etc/lbd.toml', cluster.toml(host));
      const options = { env: { ...user.environment(prefix), ...NO_COMPILER }, mayFail: true };
      for (const [command, need] of [
        ['lbd run', NEEDS_COMPILER],
        ['lbd cleanup', NEEDS_COMPILER],
        ['lbctl check --offline', NEEDS_COMPILER],
        ['lbctl status', /lbd run --foreground/],
        ['lbctl setup', /no systemd unit lbd\.service.*package.*Helm chart/],
        ['lbctl setup --join 10.77.0.12', /no systemd unit lbd\.service/],
      ] as const) {
        const { code, stdout, stderr } = await host.run(command.split(' '), options);
        assert.match(stdout + stderr, need, command);
        assert.doesNotMatch(stderr, /^\s+at /m, command);
        assert.equal(code, 1, command);
      }
    });

    test('runs a failing compiler once for a command', async () => {
      const host = cluster.lab.host('h1');
      await host.writeFile('/run/failing-cc', 'echo called >>/run/cc-calls; exit 1');
      const env = { ...user.environment(prefix), CC: 'sh /run/failing-cc' };
      await host.run(['lbd', 'cleanup'], { env, mayFail: true });
      assert.equal((await host.run(['cat', '/run/cc-calls'])).stdout, 'called\n');
    });

    test('says that it needs the headers of its runtime', async () => {
      const headers = join(runtime(), '../../include');
      const hidden = ['unshare', '--mount', 'sh', '-c', 'mount -t tmpfs none "$0" && exec "$@"', headers];
      const options = { env: user.environment(prefix), mayFail: true };
      const { stderr } = await cluster.lab.host('h1').run([...hidden, 'lbd', 'run'], options);
      assert.match(stderr, /needs the headers of this Node\.js/);
    });

    test('serves a VIP until it is stopped', async () => {
      const host = cluster.lab.host('h1');
      const env = user.environment(prefix);
      await host.writeFile('/run/admin.conf', await cluster.lab.apiServer.kubeconfig('admin'));
      const made = await host.run(['lbctl', 'kubeconfig', '--admin-kubeconfig', '/run/admin.conf'], { env });
      assert.match(made.stdout, /next: .*lbd run --foreground/);
      const lbd = await cluster.startLbd(host, {
        binary: join(prefix, 'bin/lbd'),
        args: ['--foreground'],
        kubeconfig: null,
        env,
      });
      await cluster.startWebServers();
      const { ip } = await cluster.serve({ name: 'web' });
      assert.match(await untilAnswered(cluster.client, ['curl', '-sSm2', `http://${ip}/`]), /h1/);
      assert.match((await host.run(['lbctl', 'status'], { env, mayFail: true })).stdout, /default\/web/);
      assert.equal(
        readlinkSync(`/proc/${lbd.pid}/exe`),
        runtime(),
        'the started process is the daemon itself',
      );
      const bundle = await host.run(['lbctl', 'support-bundle', '--output', '/run/bundle.tar.gz'], { env });
      assert.match(bundle.stdout, /bundle\.tar\.gz: \d+ files/);
      await lbd.stop();
      assert.deepEqual(await cluster.holders(ip), []);
    });

    test('needs the compiler only once, and its user can remove what root has compiled', async () => {
      const env = { ...user.environment(prefix), ...NO_COMPILER };
      await cluster.lab.host('h1').run(['lbd', 'cleanup'], { env });
      await user.type('npm uninstall -g lbd', { prefix });
      assert.deepEqual(globSync(['bin/*', 'lib/node_modules/{*,.*}'], { cwd: prefix }), []);
    });
  });
