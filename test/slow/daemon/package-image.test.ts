/** The image of the Helm chart, with skopeo, Helm, containerd and a real registry. test/vm/installer.test.ts runs its programs against systemd. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { IMAGE_REPOSITORY } from '../../../scripts/packages/image-name.ts';
import { built, scratchDirectory, skipWithout } from '../../artifacts/support/built.ts';
import { buildForArm64, IMAGE_TOOLS, unpackImage } from '../../artifacts/support/image.ts';
import { MANUAL_VERSION } from '../../artifacts/support/manual.ts';
import { CertificateAuthority } from '../../support/apiserver/certificates.ts';
import { INSTALLED } from '../../support/kubernetes-programs.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { helmSteps } from '../../support/quick-start.ts';

type SoftwareList = { readonly components: readonly { readonly name: string; readonly purl?: string }[] };

const PLATFORMS = { amd64: 'x86-64', arm64: 'arm64' } as const;
const TOOLS = [...IMAGE_TOOLS, 'aarch64-linux-gnu-gcc', 'qemu-aarch64-static', 'busybox', 'dnsmasq'];
const EXIT_NOT_RUN = 125;
/** The manual's loop imports the image three times, which takes more than a minute on a busy machine. */
const IMPORT_TIMEOUT_MS = 300_000;
const ROOT = join(import.meta.dirname, '../../..');
/** scripts/setup.sh unpacks containerd and the registry here. */
const CONTAINERS = join(ROOT, '.cache/containers/usr/bin');
const HELM = join(INSTALLED, 'helm');
const PATH = `${CONTAINERS}:${INSTALLED}:${process.env['PATH']}`;
/** The user `robot` with the password `password`. The registry takes only bcrypt. */
const HTPASSWD = 'robot:$2b$04$py/PRwIRFyBxBOc78MdMOOFXgGoGzAG6t/65xV9Yb1tQVhzDKoEJC\n';

describe('the image of the Helm chart', { skip: skipWithout(...TOOLS) }, () => {
  const scratch = scratchDirectory();
  const root = join(scratch.path, 'amd64');
  let archive: string;
  let lab: Lab;

  const inImage = (...argv: readonly string[]) =>
    lab
      .host('node')
      .run(['chroot', root, ...argv], { env: { TMPDIR: '/tmp', SECRET: 'of the pod' }, mayFail: true });

  /** Returns a function that runs commands on the node, with this registry in place of registry.example. */
  async function startRegistry(port: number, auth?: object) {
    const [server, node] = [lab.host('server'), lab.host('node')];
    const authority = CertificateAuthority.create('registry');
    const { certPem, keyPem } = authority.server([server.ip]);
    const address = `${server.ip}:${port}`;
    const config = {
      version: '0.1',
      storage: { filesystem: { rootdirectory: join(scratch.path, `registry-${port}`) } },
      http: { addr: address, tls: { certificate: '/etc/registry.pem', key: '/etc/registry.pem' } },
      auth,
    };
    await server.writeFile('/etc/registry.pem', `${certPem}${keyPem}`);
    await server.writeFile('/etc/registry.yml', JSON.stringify(config));
    await node.writeFile('/etc/registry-ca.pem', authority.certPem);
    const registry = await server.spawn([join(CONTAINERS, 'docker-registry'), 'serve', '/etc/registry.yml']);
    await registry.waitForLine(/listening on/);
    const options = { cwd: scratch.path, env: { PATH, SSL_CERT_FILE: '/etc/registry-ca.pem' } };
    return async (commands: string): Promise<string> =>
      (await node.run(['sh', '-ec', commands.replaceAll('registry.example', address)], options)).stdout;
  }

  before(async () => {
    buildForArm64();
    const both = ['--architecture', 'x64', '--architecture', 'arm64'];
    const output = ['--version', MANUAL_VERSION, '--output', scratch.path];
    archive = built('build-image.ts', [...both, '--quick', ...output]);
    for (const platform of ['amd64', 'arm64'] as const)
      unpackImage(archive, platform, join(scratch.path, platform));
    lab = await createLab({ hosts: { server: {}, node: {} } });
  });
  after(async () => {
    await lab?.close();
    scratch.remove();
  });

  test("has the release's own tarball and sysext image, and no other program than lbd and on-host", () => {
    for (const [platform, systemdName] of Object.entries(PLATFORMS)) {
      const release = join(scratch.path, platform, 'release');
      const name = `lbd-${MANUAL_VERSION}-linux-${platform}`;
      const tarball = join(scratch.path, `${name}.tar.gz`);
      execFileSync('tar', ['--compare', '-zf', tarball, '--transform', `s,^${name},.,`, '-C', release]);
      const sysext = join(scratch.path, `lbd-${MANUAL_VERSION}-${systemdName}.raw`);
      execFileSync('cmp', [sysext, join(release, 'lbd.raw')]);
      assert.doesNotMatch(readFileSync(join(release, 'host.sh'), 'utf8'), /@[A-Z]+@/);
      assert.deepEqual(globSync('{,usr/}{,s}bin/*', { cwd: join(scratch.path, platform) }).sort(), [
        'usr/bin/lbctl',
        'usr/bin/lbd',
        'usr/bin/on-host',
        'usr/bin/pause',
      ]);
    }
  });

  test("the manual's commands push both platforms and the chart to a registry", {
    skip: skipWithout(join(CONTAINERS, 'docker-registry'), HELM),
  }, async () => {
    const type = await startRegistry(443);
    built('build-chart.ts', ['--version', MANUAL_VERSION, '--output', scratch.path]);

    await type(manualBlock('skopeo copy'));

    const index = await type(`skopeo inspect --raw docker://registry.example/lbd:${MANUAL_VERSION}`);
    assert.equal(index, await type(`skopeo inspect --raw oci-archive:${archive}`));
    assert.deepEqual(index.match(/(?<="architecture":")\w+/g), Object.keys(PLATFORMS));
    const chart = await type('helm show chart oci://registry.example/charts/lbd');
    assert.ok(chart.includes(`\nversion: ${MANUAL_VERSION}\n`), chart);
  });

  test('the release workflow pushes both platforms and the chart with a password, and keeps no credentials', {
    skip: skipWithout(join(CONTAINERS, 'docker-registry'), HELM),
  }, async () => {
    await lab.host('server').writeFile('/etc/htpasswd', HTPASSWD);
    const type = await startRegistry(5000, { htpasswd: { realm: 'lab', path: '/etc/htpasswd' } });
    const published = ['--registry-prefix', `${lab.host('server').ip}:5000/some-org/lbd`];
    const chart = built('build-chart.ts', [
      '--version',
      MANUAL_VERSION,
      '--output',
      scratch.path,
      ...published,
    ]);
    // `make release` has a directory for each version.
    symlinkSync('.', join(scratch.path, MANUAL_VERSION));
    const push = (password: string) =>
      type(`export GITHUB_REF_NAME=v${MANUAL_VERSION} GITHUB_REPOSITORY=Some-Org/LBD
        REGISTRY=registry.example REGISTRY_USER=robot REGISTRY_PASSWORD=${password} ${ROOT}/scripts/publish.sh push .`);

    await assert.rejects(push('wrong'), /publish: cannot log in/);
    await push('password');

    const prefix = 'registry.example/some-org/lbd';
    const inspect = `skopeo inspect --raw docker://${prefix}/lbd:${MANUAL_VERSION}`;
    const pull = `helm pull oci://${prefix}/charts/lbd --destination "$HOME"`;
    await assert.rejects(type(inspect), /authentication required/);
    await assert.rejects(type(pull), /credential/);
    const index = await type(`${inspect} --creds robot:password`);
    assert.equal(index, await type(`skopeo inspect --raw oci-archive:${archive}`));
    await type(`${pull} --username robot --password password; cmp "$HOME"/lbd-*.tgz ${chart}`);
  });

  test("the commands of the manual and its quick start import it into containerd, under the chart's default name", {
    skip: skipWithout(join(CONTAINERS, 'containerd'), HELM),
  }, async () => {
    const node = lab.host('node');
    const directory = join(scratch.path, 'containerd');
    const config = `version = 2
      root = "${directory}"
      state = "/run/lab/containerd"
      disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]`;
    await node.writeFile('/etc/containerd.toml', config);
    // The native snapshotter works on any file system.
    const options = { cwd: scratch.path, env: { PATH, CONTAINERD_SNAPSHOTTER: 'native' } };
    const containerd = await node.spawn(['containerd', '--config', '/etc/containerd.toml'], options);
    await containerd.waitForLine(/successfully booted/);
    const type = async (commands: string): Promise<string> =>
      (await node.run(['sh', '-ec', commands], { ...options, timeoutMs: IMPORT_TIMEOUT_MS })).stdout;

    await type(manualBlock('images import'));

    const name = `${IMAGE_REPOSITORY}:${MANUAL_VERSION}`;
    assert.equal(await type('ctr -n k8s.io images list --quiet'), `${name}\n`);

    // The quick start's commands, after `make chart`. This host stands for each node.
    await type(`ctr -n k8s.io images remove ${name}`);
    const release = join(scratch.path, 'build/chart');
    mkdirSync(release, { recursive: true });
    symlinkSync(archive, join(release, basename(archive)));
    built('build-chart.ts', ['--version', MANUAL_VERSION, '--output', release]);
    const [, copy, install = ''] = helmSteps();
    await type(`ssh() { shift; "$@"; }\n${copy}`);
    assert.equal(await type('ctr -n k8s.io images list --quiet'), `${name}\n`);
    const rendered = await type(install.replace('helm install ', 'helm template '));
    assert.match(rendered, /addresses = \[ ?"10\.0\.0\.200-10\.0\.0\.220" ?\]/);
    assert.deepEqual(new Set(rendered.match(/(?<=^ +image: "?)[^\s"]+/gm)), new Set([name]));
    await containerd.stop();
    rmSync(directory, { recursive: true });
  });

  test('names each library with its license and its source', () => {
    for (const platform of Object.keys(PLATFORMS)) {
      const tree = join(scratch.path, platform);
      const read = (path: string): string => readFileSync(join(tree, path), 'utf8');
      const { components } = JSON.parse(read('usr/share/doc/lbd/lbd.cdx.json')) as SoftwareList;
      assert.deepEqual(
        components
          .filter(({ purl }) => purl?.startsWith('pkg:deb/'))
          .map(({ name }) => name.replace('-arm64-cross', ''))
          .sort(),
        ['libatomic1', 'libc6', 'libgcc-s1', 'libstdc++6'],
      );
      const stanzas = read('usr/share/doc/lbd/copyright').split('\n\n');
      const libraries = globSync('{lib,lib64,usr/lib}/*', { cwd: tree });
      assert.ok(libraries.includes('usr/lib/libc.so.6'));
      for (const library of libraries) {
        const stanza = stanzas.find((one) => one.startsWith(`Files: ${library}\n`)) ?? '';
        const source = /atomic|gcc|stdc/.test(library) ? /\/package\/gcc-\d+\/\d/ : /\/package\/glibc\/\d/;
        assert.match(stanza, source, library);
        const texts = stanza.match(/\/usr\/share\/licenses\/[\w/.+-]*[\w+]/g) ?? [];
        assert.deepEqual(
          texts.map((text) => existsSync(join(tree, text))),
          [true, true],
        );
      }
    }
  });

  test('lbd and on-host for arm64 run with the libraries of the image', async () => {
    const tree = join(scratch.path, 'arm64');
    cpSync(pathOf('qemu-aarch64-static'), join(tree, 'qemu'), { dereference: true });
    const run = (...argv: readonly string[]) =>
      lab.host('node').run(['chroot', tree, '/qemu', ...argv], { mayFail: true });
    const version = await run('/usr/bin/lbd', 'version');
    assert.match(version.stdout, /^lbd .* addon \w+$/m, version.stderr);
    assert.match((await run('/usr/bin/on-host')).stderr, /^on-host: expected a command/);
  });

  test('lbd resolves the name of the API server with DNS, and with /etc/hosts', async () => {
    const server = lab.host('server');
    await lab.startApiServer('server');
    const record = `--host-record=kubernetes.default,${server.ip}`;
    const options = ['--no-daemon', '--conf-file=/dev/null', '--no-resolv', '--no-hosts'];
    const dns = await server.spawn(['dnsmasq', ...options, record]);
    await dns.waitForLine(/started/);
    const kubeconfig = await lab.apiServer.kubeconfig('admin');
    writeFileSync(join(root, 'tmp/admin'), kubeconfig.replace(server.ip, 'kubernetes.default'));
    const connect = () =>
      inImage('/release/root/usr/bin/lbctl', 'kubeconfig', '--admin-kubeconfig', '/tmp/admin', '-o', '-');
    const assertConnects = async (): Promise<void> => {
      const { stdout, stderr } = await connect();
      assert.match(stdout, /server: "?https:\/\/kubernetes\.default:/, stderr);
    };
    writeFileSync(join(root, 'etc/resolv.conf'), `nameserver ${server.ip}\n`);
    await assertConnects();
    await dns.stop();
    assert.notEqual((await connect()).code, 0);
    writeFileSync(join(root, 'etc/hosts'), `${server.ip} kubernetes.default\n`);
    await assertConnects();
  });

  test('on-host names what the host lacks, and finds systemd-run on a host with a split /usr', async (context) => {
    const host = join(root, 'host');
    context.after(() => rmSync(host, { recursive: true, force: true }));
    const assertRefuses = async (reason: RegExp): Promise<void> => {
      const { code, stdout, stderr } = await inImage('/usr/bin/lbctl', 'status');
      assert.match(stderr, reason);
      assert.deepEqual({ code, stdout }, { code: EXIT_NOT_RUN, stdout: '' });
    };
    await assertRefuses(/^lbctl: cannot enter \/host: .* needs the installer's pod/);
    mkdirSync(join(host, 'run/dbus'), { recursive: true });
    await assertRefuses(/^lbctl: this host does not run systemd/);
    mkdirSync(join(host, 'run/systemd/system'), { recursive: true });
    await assertRefuses(/^lbctl: this host has no D-Bus system bus/);
    writeFileSync(join(host, 'run/dbus/system_bus_socket'), '');
    await assertRefuses(/^lbctl: cannot read the host's \/proc/);
    mkdirSync(join(host, 'proc'));
    symlinkSync('1', join(host, 'proc/self'));
    await assertRefuses(/^lbctl: this host has no systemd-run/);
    cpSync(pathOf('busybox'), join(host, 'bin/sh'), { dereference: true });
    writeFileSync(join(host, 'bin/systemd-run'), '#!/bin/sh\necho "$SECRET" "$@"\n', { mode: 0o755 });
    const { stdout } = await inImage('/usr/bin/lbctl', 'explain', '$HOME');
    assert.match(stdout, /^ --quiet .* -- sh -c .* lbctl explain \$\$HOME\n$/);
    assert.doesNotMatch(stdout, /--pipe|--pty/);
  });

  test('pause, as PID 1, reaps children and exits with 0 on SIGTERM', async () => {
    // The subshell makes an orphan, and sends the signal when it is again the only child of pause.
    const script = `(until [ "$(cat /proc/1/comm)" = pause ]; do sleep 0.1; done
       sh -c 'true & exec true'
       until [ "$(ps -o pid= --ppid 1 | wc -l)" = 1 ]; do sleep 0.1; done
       kill -TERM 1) &
      exec chroot ${root} /usr/bin/pause`;
    const argv = ['unshare', '--pid', '--fork', '--mount-proc', 'sh', '-c', script];
    assert.equal((await lab.host('node').run(argv)).code, 0);
  });
});

/** The block of commands in docs/helm.md that contains this text. */
function manualBlock(text: string): string {
  const blocks = readFileSync(join(ROOT, 'docs/helm.md'), 'utf8').match(/(?<=^```sh\n)[\s\S]*?(?=^```$)/gm);
  const block = blocks?.find((commands) => commands.includes(text));
  assert.ok(block, `docs/helm.md has a command with "${text}"`);
  return block;
}

function pathOf(program: string): string {
  return execFileSync('sh', ['-c', `command -v ${program}`], { encoding: 'utf8' }).trim();
}
