import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { RealCluster } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';

/** These tests only inspect. If the confinement is broken, they still write no setting of the machine and open none of its devices. */

const POD_DEVICES =
  'fd full mqueue null ptmx pts random shm stderr stdin stdout termination-log tty urandom zero';
/** What runc allows every container: to make any device file, and to open those above and /dev/net/tun. */
const HARMLESS_DEVICE_RULE = /^([bc] \*:\* m|c (1:[35789]|5:[02]|10:200|136:\*) rwm)$/;
/** `-writable` is access(2), which ignores the mode for root. The files of processes and of the network namespace are not the machine's. */
const WRITABLE = `find /proc /sys \\( -path '/proc/[0-9]*' -o -path /proc/sys/net -o -path /sys/fs/cgroup \\) -prune \\
  -o -type f -perm /222 -writable -printf '%F %p\\n' 2>/dev/null || true`;
/** The node's own copies of sysctls are in a tmpfs. Writing to /proc/pressure only subscribes to it. */
const HARMLESS_FILE = /^tmpfs |^proc \/proc\/pressure\//;

const PODS = {
  privileged: { container: { securityContext: { privileged: true } }, spec: {} },
  'privileged-on-host': {
    container: { securityContext: { privileged: true } },
    spec: { hostNetwork: true, hostPID: true, hostIPC: true },
  },
  ordinary: { container: {}, spec: {} },
};

describe('the pods of the real cluster', { skip: SKIP }, () => {
  let cluster: RealCluster;

  const linesIn = async (pod: string, script: string): Promise<readonly string[]> =>
    (await cluster.kubectl(`exec -i ${pod} -- sh -e`, { stdin: script })).split('\n').filter(Boolean);

  before(async () => {
    cluster = await RealCluster.boot();
    await cluster.kubeadm({ proxyMode: 'iptables' });
    await cluster.kubectl('wait --for=create serviceaccount/default --timeout=10m');
    await cluster.apply(
      ...Object.entries(PODS).map(([name, { container, spec }]) => ({
        apiVersion: 'v1',
        kind: 'Pod',
        metadata: { name },
        spec: { ...spec, containers: [{ name, image: 'pause:1', ...container }] },
      })),
    );
    await cluster.kubectl('wait --for=condition=Ready pod --all --timeout=10m');
  });
  after(() => cluster?.close());

  for (const pod of [...Object.keys(PODS), '-n kube-system daemonset/kube-proxy']) {
    test(`${pod} can write no setting of the machine`, async () => {
      const writable = await linesIn(pod, WRITABLE);
      assert.deepEqual(
        writable.filter((line) => !HARMLESS_FILE.test(line)),
        [],
      );
      const mounts = await linesIn(pod, 'cat /proc/self/mounts');
      for (const path of ['/proc/sys', '/sys'])
        assert.match(mounts.findLast((line) => line.split(' ')[1] === path) ?? '', /^\S+ \S+ \S+ ro,/, path);
    });

    test(`${pod} has no device of the machine`, async () => {
      const devices = await linesIn(pod, 'ls /dev');
      assert.equal(devices.filter((name) => name !== 'core').join(' '), POD_DEVICES);
      // With cgroup v2, the rules are a BPF program.
      const list = '/sys/fs/cgroup/devices/devices.list';
      const rules = await linesIn(pod, `[ ! -e ${list} ] || cat ${list}`);
      assert.deepEqual(
        rules.filter((rule) => !HARMLESS_DEVICE_RULE.test(rule)),
        [],
      );
    });
  }

  test("only a privileged pod can write its network's sysctls, as kube-proxy must", async () => {
    const script = 'find /proc/sys/net/ipv4/ip_forward -writable';
    const counts = await Promise.all(
      Object.keys(PODS).map(async (pod) => (await linesIn(pod, script)).length),
    );
    assert.deepEqual(counts, [1, 1, 0]);
  });
});
