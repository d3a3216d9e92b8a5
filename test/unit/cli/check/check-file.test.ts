import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { loadAndReport } from '../../../../src/cli/check/check-file.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { lbd } from '../../../../src/cli/lbd.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { type TestIo, testIo } from '../support/test-io.ts';

test('lbctl config check explains the effect of a configuration', async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(
    file,
    `[host]
name = "edge-1"
[kubernetes]
context = "edge"
load_balancer_class = "example.com/lbd"
[[pool]]
name = "default"
addresses = ["192.0.2.0/25", "192.0.2.200-192.0.2.201"]
[[pool]]
name = "six"
addresses = ["2001:db8::/64"]
auto_assign = false
[local]
interfaces = ["eth0", "bond*"]
`,
  );
  const io = testIo();
  assert.equal(await lbctl(['config', 'check', file], io), 0);
  assert.equal(io.stderr(), '');
  assert.deepEqual(
    io
      .stdout()
      .replace(/digest [0-9a-f]{12}/, 'digest …')
      .split('\n'),
    [
      `${file}: valid (digest …)`,
      '  host             edge-1, Node edge-1',
      '  Services         type LoadBalancer with loadBalancerClass example.com/lbd',
      '  API server       /etc/lbd/kubeconfig, context edge',
      '  allocator        the holder of the Lease kube-system/lbd-allocator',
      '  pool default     192.0.2.0/25, 192.0.2.200-192.0.2.201: 130 addresses',
      '  pool six         2001:db8::/64: 2^64 addresses, only for Services that request it',
      '  layer 2 VIPs     on eth0, bond*, as /32 or /128',
      '  lifetime         layer 2 VIPs expire 30s after lbd last renewed them',
      '  routed VIPs      on kube-lb0 (dummy or bridge)',
      '  ARP sysctls      enforced',
      '  control socket   /run/lbd/lbd.sock',
      '  state directory  /var/lib/lbd',
      '  log level        info',
      'Run "lbctl check" to also check this host, its secrets and the API server.',
      '',
    ],
  );
});

test('lbctl config check says how hosts find each other when gossip is on', async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  const pool = '[[pool]]\nname = "default"\naddresses = ["192.0.2.0/25"]\n';
  writeFileSync(file, `${pool}[gossip]\nseeds = ["192.0.2.1", "lbd.example.com"]\ndiscover = "kubernetes"\n`);
  const io = testIo();
  assert.equal(await lbctl(['config', 'check', file], io), 0);
  assert.match(
    io.stdout(),
    /^ {2}gossip +port 7946, label default, profile lan, \/etc\/lbd\/gossip\.keys\n {2}discovery +192\.0\.2\.1, lbd\.example\.com, the Nodes of the cluster\n/m,
  );
});

test('lbctl config check prints warnings and still accepts the file', async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(file, '[local]\nlifetime = 0\nprefix = "subnet"\n');
  const io = testIo();
  assert.equal(await lbctl(['config', 'check', file], io), 0);
  assert.equal(io.stderr().match(/: warning: /g)?.length, 3);
  assert.match(io.stdout(), /^[^\n]*: valid, 3 warnings \(digest /);
  assert.match(io.stdout(), /with the prefix length of their subnet\n {2}lifetime +permanent: /);
});

test('lbctl config check lists the drop-ins that it read', async (context) => {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'lbd.toml');
  writeFileSync(file, '[[pool]]\nname = "a"\naddresses = ["192.0.2.0/24"]\n');
  mkdirSync(join(directory, 'lbd.d'));
  writeFileSync(join(directory, 'lbd.d/10.toml'), '[log]\nlevel = "warn"\n');
  const io = testIo();
  assert.equal(await lbctl(['config', 'check', file], io), 0);
  assert.ok(io.stdout().startsWith(`${file} with ${directory}/lbd.d/10.toml: valid (digest `));
  assert.match(io.stdout(), /log level +warn/);
});

test('lbctl config check, lbd check and lbd check --offline give the same result for a file', async (context) => {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'lbd.toml');
  const head = `kubernetes.kubeconfig = "${directory}/none"\nstate.directory = "${directory}"\n`;
  for (const [text, expected] of [
    ['[local]\ninterfaces = ["eth0,eth1"]\n', /interfaces\[0\]: .*"eth0", "eth1"\]\n/],
    ['[gossip]\ninsecure = true\nseeds = ["2001:db8::1:7946"]\n', /write "\[2001:db8::1\]:7946"\n/],
    ['[[pool]]\naddresses = ["192.0.2.1"]\n', /^$/],
    ['[[pool]]\nname = "a"\n', /refused: 1 error\n$/],
  ] as const) {
    writeFileSync(file, `${head}${text}`);
    const commands = [
      (io: TestIo) => lbctl(['config', 'check', file], io),
      (io: TestIo) => lbd(['check', file], io),
      (io: TestIo) => lbd(['check', '--offline', file], io),
    ];
    const said = [];
    for (const command of commands) {
      const io = testIo();
      await command(io);
      said.push({ problems: io.stderr(), verdict: io.stdout().split('\n')[0] });
    }
    assert.match(said[0]?.problems ?? '', expected);
    assert.deepEqual(said.slice(1), [said[0], said[0]]);
  }
});

test('the checks refuse a misreading, unless they ask whether lbd would start', async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(file, '[[pool]]\naddresses = ["192.0.2.0/25"]\nmax_leases = 4\n');
  for (const command of [
    ['config', 'check'],
    ['check', '--offline'],
  ]) {
    const io = testIo();
    assert.equal(await lbctl([...command, file], io), 1);
    assert.match(io.stderr(), /:3: pool\[0\]\.max_leases.*\n.*: refused: 1 error\n$/);
  }
  const io = testIo();
  const request = { file, proposed: undefined, command: 'lbd check', asStart: true };
  assert.ok(await loadAndReport(request, io, async () => undefined));
  assert.match(io.stdout(), /: lbd can start, 1 error/);
});
