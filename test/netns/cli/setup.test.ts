import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { addCiliumLink } from '../../support/cilium-lab.ts';
import { FreshHost, untilAnswered } from '../../support/fresh-host.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { NO_SERVICE_GROUP } from '../../support/real-root.ts';
import { held, SKIP } from '../../support/scenario.ts';
import { CiliumAgent } from '../../support/stand-ins/cilium-agent.ts';

/** `lbctl setup` on hosts that have nothing but the package, with an API server as k3s runs it. */

describe('lbctl setup', { skip: SKIP || NO_SERVICE_GROUP }, () => {
  let lab: Lab;
  let first: FreshHost;

  before(async () => {
    lab = await createLab({ hosts: { h1: {}, h2: {}, taken: {}, client: {} } });
    const { ip } = lab.host('h1');
    const args = ['--listen', '0.0.0.0:6443', '--certificate-host', ip];
    const server = await lab.startApiServer('h1', { args });
    first = await FreshHost.install(lab, 'h1');
    await first.host.writeFile('/etc/rancher/k3s/k3s.yaml', await server.kubeconfig('admin'));
    // Another machine has one of the addresses at the end of the subnet.
    await lab.host('taken').ipBatch(['addr add 10.77.0.251/24 dev eth0']);
  });
  after(() => lab?.close());

  test('without a terminal it refuses to guess, and changes nothing', async () => {
    const before = await filesOf(first);
    const { code, stderr } = await first.lbctl(['setup']);
    assert.equal(code, 1);
    assert.match(stderr, /terminal.* --admin-kubeconfig.* --yes /);
    assert.equal(await filesOf(first), before);
  });

  test('without the unit it points to the packages, and changes nothing; a dry run only warns', async () => {
    const before = await filesOf(first);
    await first.host.writeFile('/run/no-unit/systemctl', '#!/bin/sh\necho LoadState=not-found\n', 0o755);
    for (const [args, status] of [
      ['--yes', 1],
      ['--join 10.77.0.12', 1],
      ['--yes --dry-run', 0],
    ] as const) {
      const { code, stderr } = await first.type(`PATH=/run/no-unit:$PATH lbctl setup ${args}`);
      assert.match(stderr, /no systemd unit lbd\.service.*package.*Helm chart/, args);
      assert.equal(code, status, stderr);
    }
    assert.equal(await filesOf(first), before);
  });

  test("finds the kubeconfigs of k0s and MicroK8s, and proposes the host's address for the API server", async () => {
    const k3s = '/etc/rancher/k3s/k3s.yaml';
    const admin = await first.host.readFile(k3s);
    await first.host.run(['rm', k3s]);
    for (const [path, server] of [
      ['/var/lib/k0s/pki/admin.conf', 'localhost'],
      ['/var/snap/microk8s/current/credentials/client.config', '127.0.0.1'],
    ] as const) {
      // The lab shares /var with the machine, so the file exists only for this command.
      await first.host.writeFile('/etc/admin', admin.replace('127.0.0.1', server));
      const { code, stdout, stderr } = await first.type(`unshare --mount sh -ec '
        mount -t tmpfs tmpfs /var; install -D /etc/admin ${path}; lbctl setup --yes --dry-run'`);
      assert.equal(code, 0, stdout + stderr);
      assert.ok(stdout.includes(`--admin-kubeconfig ${path} --server https://10.77.0.11:6443\n`), stdout);
      assert.equal(stderr, '');
    }
    await first.host.writeFile(k3s, admin);
  });

  test('prompts with defaults, prints the equivalent commands, and changes nothing after a "no"', async () => {
    const before = await filesOf(first);
    const { code, stdout } = await first.lbctl(['setup'], {
      typed: '\n\n10.77.0.200 - 210\n\n\n\nno\n',
    });
    assert.equal(code, 1, stdout);
    const [questions = '', commands = ''] = stdout.replaceAll('\r', '').split(/^These commands .*:\n\n/m);
    assert.match(questions, /outside .*DHCP/);
    assert.match(questions, /kubectl .*"lbctl setup --config-map"/);
    const asked = [...questions.matchAll(/([^:\n]+) \[([^\]]+)\]: /g)].map(([, question = '', answer]) => [
      /kubeconfig|URL|VIP range|\bIP\b|ports/.exec(question)?.[0],
      answer,
    ]);
    assert.deepEqual(asked, [
      ['kubeconfig', '/etc/rancher/k3s/k3s.yaml'],
      ['URL', 'https://10.77.0.11:6443'],
      // .251 is taken.
      ['VIP range', '10.77.0.241-10.77.0.250'],
      ['VIP range', '10.77.0.200-10.77.0.210'],
      ['IP', '10.77.0.11'],
      ['ports', 'yes'],
    ]);
    assert.match(commands, /^# .*man lbd\.toml.* \/usr\/share\/lbd\/lbd\.toml/m);
    assert.equal(
      commands.replaceAll(/^# .*\n/gm, ''),
      `lbctl kubeconfig --admin-kubeconfig /etc/rancher/k3s/k3s.yaml --server https://10.77.0.11:6443
lbctl keygen --out /etc/lbd/gossip.keys
cat >/etc/lbd.toml <<'END'
#:schema file:///usr/share/lbd/lbd.schema.json

[gossip]
seeds = ["10.77.0.11"]

[[pool]]
name = "default"
addresses = ["10.77.0.200-10.77.0.210"]

[log]
format = "text"
END
lbctl check
systemctl enable --now lbd

Continue [yes]: nothing was changed
`,
    );
    assert.equal(await filesOf(first), before);
  });

  test('does not prompt when every answer is a flag, and --dry-run only prints the commands', async () => {
    const before = await filesOf(first);
    await first.host.writeFile('/root/admin.conf', await first.host.readFile('/etc/rancher/k3s/k3s.yaml'));
    const answers = {
      '--admin-kubeconfig': '/root/admin.conf',
      '--server': 'https://api.example:6443',
      '--addresses': '10.77.0.100',
      '--host-address': 'fd77::11',
    };
    const { code, stdout, stderr } = await first.lbctl([
      'setup',
      '--dry-run',
      '--service-ports-only=no',
      ...Object.entries(answers).flat(),
    ]);
    assert.deepEqual([code, stderr], [0, '']);
    assert.doesNotMatch(stdout, /\]: /);
    assert.match(stdout, /^\[firewall\]\nservice_ports_only = false$/m);
    for (const answer of Object.values(answers)) assert.ok(stdout.includes(answer), `${answer}\n${stdout}`);
    assert.equal(await filesOf(first), before);
  });

  test('Ctrl-C at a prompt changes nothing', async () => {
    const before = await filesOf(first);
    const { code, stdout } = await first.lbctl(['setup'], { typed: '\n\u0003' });
    assert.notEqual(code, 0);
    assert.doesNotMatch(stdout, /Continue/);
    assert.equal(await filesOf(first), before);
  });

  test('resumes after a failure and keeps existing files; a Service then gets a reachable VIP', async () => {
    const [failed] = await Promise.all([first.lbctl(['setup', '--yes']), first.refuseStart()]);
    assert.equal(failed.code, 1, failed.stdout);
    assert.match(failed.stderr, /"systemctl enable --now lbd" failed \(1\); see "journalctl --unit lbd"/);
    const before = await filesOf(first);
    assert.match(before, /-rw-r----- .* kubeconfig\n/);
    assert.match(before, /-rw-r----- .* gossip\.keys\n/);

    const other = ['setup', '--yes', '--addresses', '10.77.0.100'];
    const [done, started] = await Promise.all([first.lbctl(other), first.serveStart()]);
    assert.equal(done.code, 0, done.stdout + done.stderr);
    assert.equal(started, 'enable --now lbd');
    assert.match(done.stdout, /keeping .*\/etc\/lbd\.toml: default \(10\.77\.0\.241-10\.77\.0\.250\)/);
    assert.match(done.stdout, /remaining steps:\n\nlbctl check\nsystemctl enable --now lbd\n\n/);
    assert.match(
      done.stdout,
      /: valid .*\n\nno errors\nlbd is running\n\nNext steps:\n +lbctl invite .*\n.*\n.*\n$/,
    );
    assert.equal(await filesOf(first), before);
    assert.ok((await first.host.readFile('/etc/lbd.toml')).split('\n').length < 24);
    await first.lbd.process.waitForLine(/^lbd \S+ started on h1$/);

    await lab.api.createService({ name: 'web' });
    await held(first.lbd, '10.77.0.241');
    await untilAnswered(lab.host('client'), ['ping', '-n', '-c', '1', '10.77.0.241']);
  });

  test('on a second host, with the kubeconfig of RKE2, it stops and points to --join', async () => {
    const second = await FreshHost.install(lab, 'h2');
    const admin = await first.host.readFile('/etc/rancher/k3s/k3s.yaml');
    await second.host.writeFile('/etc/rancher/rke2/rke2.yaml', admin.replace('127.0.0.1', first.host.ip));
    const before = await filesOf(second);
    const { code, stdout, stderr } = await second.lbctl(['setup', '--yes']);
    assert.deepEqual([code, stdout], [1, 'Admin kubeconfig: /etc/rancher/rke2/rke2.yaml\n']);
    assert.match(stderr, /h1 .*Lease .*"lbctl invite".*"lbctl setup --join h1"/);
    assert.equal(await filesOf(second), before);
  });

  test('with everything in place it only checks, and restarts lbd for a changed configuration', async () => {
    const again = await first.lbctl(['setup']);
    assert.equal(again.code, 0, again.stderr);
    assert.match(again.stdout, /^lbd is running .*configuration$/m);
    assert.match(again.stdout, /\nno errors\n\nNext steps:\n/);
    await first.host.run(['sh', '-c', 'printf "level = \\"debug\\"\\n" >>/etc/lbd.toml']);
    const [, started] = await Promise.all([first.lbctl(['setup', '--yes']), first.serveStart()]);
    assert.equal(started, 'restart lbd');
  });

  test('neither writes nor suggests [ebpf] where Cilium replaces kube-proxy', async () => {
    const before = await filesOf(first);
    await addCiliumLink(first.host);
    await CiliumAgent.start(first.host);
    const { code, stdout } = await first.lbctl(['setup', '--yes']);
    assert.equal(code, 0, stdout);
    assert.doesNotMatch(stdout, /ebpf/i);
    assert.equal(await filesOf(first), before);
  });

  test('refuses a configuration with an error, and names its line', async () => {
    const before = await first.host.readFile('/etc/lbd.toml');
    await first.host.writeFile('/etc/lbd.toml', before.replace('"debug"', '"loud"'));
    const { code, stderr } = await first.lbctl(['setup', '--yes']);
    assert.equal(code, 1);
    assert.match(stderr, /^\/etc\/lbd\.toml:\d+: log\.level: .*\nfix .*\n$/);
  });
});

async function filesOf({ host }: FreshHost): Promise<string> {
  return (await host.run(['sh', '-c', 'cat /etc/lbd.toml; ls -lR /etc/lbd 2>&1'])).stdout;
}
