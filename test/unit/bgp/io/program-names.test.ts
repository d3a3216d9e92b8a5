import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { isBgpListener, mayBePredecessor, programOf } from '../../../../src/bgp/io/program-names.ts';

function fakeHost(t: TestContext) {
  const root = mkdtempSync(join(tmpdir(), 'lbd-programs-'));
  t.after(() => rmSync(root, { recursive: true }));
  const run = (pid: string, command: string, uid: number, cgroup: string, network = 'host') => {
    for (const path of [`proc/${pid}`, `sys/fs/cgroup/${cgroup}`, `${network}/dev`])
      mkdirSync(join(root, path), { recursive: true });
    symlinkSync(join(root, network), `${root}/proc/${pid}/net`);
    const files = { comm: command, status: `Uid:\t${uid}\t${uid}`, cgroup: `0::/${cgroup}` };
    for (const [name, text] of Object.entries(files))
      writeFileSync(`${root}/proc/${pid}/${name}`, `${text}\n`);
    return { uid, cgroupId: statSync(`${root}/sys/fs/cgroup/${cgroup}`).ino };
  };
  run('self', 'lbd', 990, 'lbd');
  return { root, run };
}

test("programOf() names the process with the socket's network namespace, uid and cgroup", (t) => {
  const { root, run } = fakeHost(t);
  run('1', 'calico-node', 0, 'calico');
  const sockets = [
    run('2', 'bird', 0, 'calico'),
    run('3', 'speaker', 0, 'metallb'),
    run('4', 'bfdd', 100, 'frr'),
    run('5', 'gobgpd', 0, 'tenant', 'pod'),
    { uid: 0 },
  ];
  const names = sockets.map((socket) => programOf(socket, root));
  assert.deepEqual(names, ["Calico's BIRD", 'MetalLB', 'FRR', 'another program', "Calico's BIRD or MetalLB"]);
  assert.deepEqual(
    names.filter((name) => !mayBePredecessor(name, ['metallb', 'purelb'])),
    ["Calico's BIRD"],
  );
  assert.deepEqual(
    names.filter((name) => mayBePredecessor(name, [])),
    [],
  );
  run('6', 'calico', 0, 'calico-3.33');
  assert.equal(programOf(run('7', 'bird', 0, 'calico-3.33'), root), "Calico's BIRD");
});

test("isBgpListener() accepts a speaker's port that resembles 179, and any port of the old load balancer's routing daemon", (t) => {
  const { root, run } = fakeHost(t);
  const portsOf = (socket: { uid: number }) =>
    [17_900, 9_962].filter((port) => isBgpListener(socket, port, ['openelb', 'cilium'], root));
  assert.deepEqual(portsOf(run('1', 'openelb-speaker', 0, 'openelb')), [17_900, 9_962]);
  assert.deepEqual(portsOf({ uid: 0 }), [17_900], 'without a cgroup, the owner may be any process of root');
  assert.deepEqual(portsOf(run('2', 'cilium-agent', 0, 'cilium')), [17_900]);
  assert.deepEqual(portsOf(run('3', 'bird', 0, 'bird')), [17_900]);
  assert.deepEqual(portsOf(run('4', 'sshd', 0, 'ssh')), []);
});
