import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { type DoctorSources, doctor, notShownIn, otherProblems } from '../../../../src/cli/doctor/doctor.ts';
import { diagnosesDocument, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { listeners, ownerOf, runningPrograms } from '../../../../src/cli/doctor/processes.ts';
import { fail } from '../../../../src/lib/result.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

/** Hides this machine: there is no systemd, no process and no kube-proxy. */
function nothing(directory: string): DoctorSources {
  return {
    run: () => Promise.resolve(fail('no systemd here')),
    proc: join(directory, 'proc'),
    kubeProxyMode: () => Promise.resolve(undefined),
  };
}

test('doctor() names the configuration error when lbd is dead, and skips the checks that need lbd', async (context) => {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'lbd.toml');
  writeFileSync(file, '[[pool]]\naddresses = ["nonsense"]\n');
  const io = testIo();
  assert.equal(await doctor(join(directory, 'none.sock'), file, false, io, nothing(directory)), 1);
  const lines = io.stdout().replaceAll(file, 'FILE').split('\n');
  assert.match(lines[0] ?? '', /^ERROR {4}Service {2}lbd is not running: FILE:2: pool\[0\]\.addresses/);
  assert.deepEqual(lines.slice(1), [
    '                  lbctl check',
    'skipped  Host, API server, Members, Other LBs, ARP/NDP: FILE is not valid',
    '',
  ]);
  const json = testIo();
  assert.equal(await doctor(join(directory, 'none.sock'), file, true, json, nothing(directory)), 1);
  const document = JSON.parse(json.stdout());
  assert.equal(document.version, 1);
  assert.deepEqual(
    document.sections.map(({ title, state }: { title: string; state: string }) => `${title} ${state}`),
    [
      'Service error',
      ...['Host', 'API server', 'Members', 'Others', 'Wire'].map((name) => `${name} not-asked`),
    ],
  );
});

test('listeners() and ownerOf() find the program that has a port', (context) => {
  const proc = temporaryDirectory(context);
  mkdirSync(join(proc, 'self/net'), { recursive: true });
  mkdirSync(join(proc, '12/fd'), { recursive: true });
  writeFileSync(join(proc, '12/comm'), 'speaker\n');
  writeFileSync(join(proc, '12/cmdline'), '/speaker\0--port=7472\0');
  symlinkSync('socket:[4242]', join(proc, '12/fd/3'));
  const header =
    '  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n';
  const row = (port: string, state: string, inode: number) =>
    `   0: 00000000:${port} 00000000:0000 ${state} 00000000:00000000 00:00000000 00000000     0        0 ${inode} 2 0 0\n`;
  writeFileSync(join(proc, 'self/net/udp'), header + row('1F0A', '07', 4242));
  writeFileSync(join(proc, 'self/net/tcp'), header + row('1F0A', '0A', 4243) + row('0016', '01', 7));
  assert.deepEqual(listeners(proc), [
    { protocol: 'UDP', ip: '0.0.0.0', port: 7946, uid: 0, inode: '4242' },
    { protocol: 'TCP', ip: '0.0.0.0', port: 7946, uid: 0, inode: '4243' },
  ]);
  const programs = runningPrograms(proc);
  assert.deepEqual(programs, [{ pid: 12, name: 'speaker', command: '/speaker --port=7472' }]);
  assert.equal(ownerOf('4242', programs, proc)?.name, 'speaker');
  assert.equal(ownerOf('4243', programs, proc), undefined);
});

test('runningPrograms() reads the environment of kube-vip, and of no other program', (context) => {
  const proc = temporaryDirectory(context);
  for (const [pid, name] of Object.entries({ 12: 'kube-vip', 13: 'sshd' })) {
    mkdirSync(join(proc, pid));
    writeFileSync(join(proc, pid, 'comm'), `${name}\n`);
    writeFileSync(join(proc, pid, 'environ'), 'svc_enable=true\0');
  }
  assert.deepEqual(
    runningPrograms(proc).map(({ environment }) => environment),
    [['svc_enable=true'], undefined],
  );
});

test("doctor shows a problem's code in text and JSON", () => {
  const problem = { severity: 'error', text: 'down', code: 'nic-down', subjects: { nic: 'eth0' } } as const;
  const diagnoses = otherProblems([problem]);
  assert.match(renderDiagnoses(diagnoses, plainPaint), / down \[nic-down]\n/);
  assert.deepEqual(diagnosesDocument(diagnoses).sections[0]?.findings, [problem]);
});

test('otherProblems() has the first problems of status that no section has, with their severity', () => {
  const problem = (severity: 'error' | 'warning', code: string) => ({ severity, code, text: code });
  const [dead, unowned] = [problem('warning', 'member-dead'), problem('error', 'address-unowned')];
  const [full, unknown] = [problem('warning', 'pool-full'), problem('warning', 'of-tomorrow')];
  assert.deepEqual(otherProblems([dead]), []);
  const [status] = otherProblems([unowned, dead, full, unknown, full, unowned]);
  assert.ok(status !== undefined && 'findings' in status);
  assert.deepEqual(
    status.findings.map(({ severity, text }) => `${severity} ${text}`),
    ['error address-unowned', 'warning pool-full', 'warning of-tomorrow', 'error and 2 more'],
  );
  const [rest] = otherProblems([full, unowned, unknown], true);
  assert.ok(rest !== undefined && 'findings' in rest);
  assert.deepEqual(
    rest.findings.map(({ text }) => text),
    ['address-unowned'],
    'an error above may be the cause of warnings',
  );
});

test('notShownIn() omits a problem that a section has, whatever its text', () => {
  const down = (nic: string) =>
    ({ severity: 'error', text: 'down', code: 'nic-down', subjects: { nic } }) as const;
  const host = {
    title: 'Host',
    summary: '',
    findings: [{ ...down('eth0'), text: 'down; h2 owns its VIPs' }],
  };
  assert.deepEqual(notShownIn([host], [down('eth0'), down('eth1')]), [down('eth1')]);
});
