import assert from 'node:assert/strict';
import { test } from 'node:test';
import { error, note, warning } from '../../../../src/cli/check/check-report.ts';
import type { ObservedHost } from '../../../../src/cli/check/observe-host.ts';
import { diagnoseApiServer } from '../../../../src/cli/doctor/api-server.ts';
import { diagnoseConfiguration } from '../../../../src/cli/doctor/configuration.ts';
import { configOf, otherProblems } from '../../../../src/cli/doctor/doctor.ts';
import { type Diagnosis, finding, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseHost } from '../../../../src/cli/doctor/host.ts';
import { diagnoseMembers } from '../../../../src/cli/doctor/members.ts';
import { diagnoseOthers, hasRoutingDaemon, portConflictFinding } from '../../../../src/cli/doctor/others.ts';
import { diagnoseRouters } from '../../../../src/cli/doctor/routers.ts';
import { diagnoseService } from '../../../../src/cli/doctor/service.ts';
import { isUnitMissing, type RunProgram, unitState } from '../../../../src/cli/doctor/unit-state.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Config } from '../../../../src/config/types.ts';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import type { Problem } from '../../../../src/daemon/types.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import { EMPTY_HOST } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { AccessReport } from '../../../../src/kube/io/credentials/access-check.ts';
import { type Ip, parsePrefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { electionStatus, member, owner } from '../support/election-status.ts';
import { statusDocument } from '../support/status-document.ts';

/** Each section of `lbctl doctor` by itself, from facts. The lab stages the same faults in test/netns/cli/doctor.test.ts. */

const BUILD = { version: '0.1.0', commit: 'abc1234' };
const QUIET = ok({ activeState: 'active', result: 'success', restarts: 0, exitMessages: [] });
const RUNS = { kind: 'runs', status: statusDocument() } as const;

function said(diagnosis: Diagnosis | undefined): string {
  return diagnosis === undefined
    ? ''
    : renderDiagnoses([diagnosis], plainPaint).replaceAll(/ {2,}/g, ' ').trim();
}

function config(text: string): Config {
  const parsed = parseConfig(text, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value.config;
}

test('renderDiagnoses() names a cause once, with everything that could not be checked because of it', () => {
  const diagnoses = [
    { title: 'Service', summary: 'active for 3d4h', findings: [] },
    { title: 'Host', summary: '', findings: [finding('error', 'eth0 is down', 'ip link set eth0 up')] },
    { title: 'API server', cause: 'eth0 is down' },
    { title: 'Members', cause: 'eth0 is down' },
  ];
  assert.equal(
    renderDiagnoses(diagnoses, plainPaint),
    `ok       Service  active for 3d4h
ERROR    Host     eth0 is down
                  ip link set eth0 up
skipped  API server, Members: eth0 is down
`,
  );
});

test('diagnoseService() says since when lbd runs, why it exited, and which version runs', () => {
  assert.equal(
    said(diagnoseService(RUNS, QUIET, BUILD, undefined)),
    'ok Service active for 3d4h, no restart in the last day',
  );
  const host = { name: 'edge-1', nodeName: 'edge-1', uptimeMs: 7_200_000 };
  const young = { kind: 'runs', status: statusDocument({ host }) } as const;
  assert.match(
    said(diagnoseService(young, QUIET, BUILD, undefined)),
    /active for 2h, no crash in the last day$/,
  );
  const exitMessages = ['Main process exited, code=killed, status=9/KILL'];
  const ended = ok({ activeState: 'failed', result: 'signal', restarts: 1, exitMessages });
  assert.match(
    said(diagnoseService(RUNS, ended, BUILD, undefined)),
    /^WARNING Service lbd exited unexpectedly once in the last day: Main process exited, code=killed/,
  );
  assert.match(
    said(diagnoseService(RUNS, QUIET, { ...BUILD, version: '0.2.0' }, undefined)),
    /0\.1\.0 \(abc1234\) is running, but 0\.2\.0 \(abc1234\) is installed\n systemctl restart lbd$/,
  );
  const dead = { kind: 'dead' } as const;
  assert.match(
    said(diagnoseService(dead, ended, BUILD, undefined)),
    /^ERROR Service lbd is not running: Main process exited/,
  );
  const stopped = ok({ activeState: 'inactive', result: 'success', restarts: 0, exitMessages: [] });
  assert.match(
    said(diagnoseService(dead, stopped, BUILD, undefined)),
    /it was stopped\n systemctl start lbd$/,
  );
  const port = finding('error', 'speaker (pid 12) is using UDP port 7946', 'stop it');
  assert.match(
    said(diagnoseService(dead, ended, BUILD, port)),
    /^ERROR Service lbd is not running: speaker \(pid 12\) is using UDP port 7946/,
  );
  const hidden = { kind: 'hidden', why: 'no access to the socket' } as const;
  assert.equal(
    said(diagnoseService(hidden, QUIET, BUILD, undefined)),
    'unknown Service no access to the socket',
  );
  const hung = { kind: 'hung', why: 'lbd does not answer' } as const;
  assert.match(said(diagnoseService(hung, QUIET, BUILD, undefined)), /^ERROR Service lbd does not answer/);
});

test('unitState() reads what systemctl and journalctl say', async () => {
  const show = 'LoadState=loaded\nActiveState=active\nResult=success\nNRestarts=2\n';
  const answers =
    (journal: { stdout: string; stderr: string }): RunProgram =>
    (name) =>
      Promise.resolve(ok(name === 'systemctl' ? { stdout: show, stderr: '' } : journal));
  const stdout = 'lbd.service: Main process exited, code=exited, status=1/FAILURE\n';
  const state = { activeState: 'active', result: 'success', restarts: 2 };
  assert.deepEqual(
    await unitState(answers({ stdout, stderr: '' })),
    ok({ ...state, exitMessages: ['Main process exited, code=exited, status=1/FAILURE'] }),
  );
  const stderr = 'Hint: You are currently not seeing messages from other users and the system.\n';
  assert.deepEqual(
    await unitState(answers({ stdout: '', stderr })),
    ok({ ...state, exitMessages: undefined }),
  );
  assert.deepEqual(await unitState(() => Promise.resolve(fail('no bus'))), fail('no bus'));
  const missing: RunProgram = () => Promise.resolve(ok({ stdout: 'LoadState=not-found\n', stderr: '' }));
  assert.deepEqual(await unitState(missing), fail('systemd has no unit lbd.service'));
});

test('diagnoseConfiguration() compares the file with the running configuration, and includes the status problems', () => {
  const text = '[[pool]]\naddresses = ["192.0.2.10"]\n';
  const parsed = parseConfig(text, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok);
  const loaded = ok({ ...parsed.value, digest: 'abc', files: ['f'] });
  const running = { version: 1, files: ['f'], digest: 'abc', values: [], waiting: [] } as const;
  const old = { ...running, digest: 'old' };
  // Only the ConfigMap differs, as for a user who cannot read its saved copy.
  const withConfigMap = { ...running, digest: 'other', filesDigest: 'abc' };
  assert.match(said(diagnoseConfiguration('f', loaded, withConfigMap, [], 1)), /^ok /);
  const differs = problem('config-differs', { host: 'edge-2', difference: 'pools differ' });
  const waits = problem('restart-needed', { variant: 'files', table: 'gossip' });
  const dead = problem('member-dead', { variant: 'dead', host: 'edge-3' });
  assert.equal(
    said(diagnoseConfiguration('f', loaded, running, [dead], 2)),
    'ok Configuration valid, identical on 2 hosts',
  );
  assert.equal(
    said(diagnoseConfiguration('f', loaded, old, [waits], 2)),
    'WARNING Configuration f changed since lbd loaded it\n systemctl reload lbd',
  );
  assert.match(
    said(diagnoseConfiguration('f', loaded, running, [waits], 2)),
    /^WARNING Configuration \[gossip\] changed on disk/,
  );
  for (const one of [running, old])
    assert.match(
      said(diagnoseConfiguration('f', loaded, one, [differs], 2)),
      /edge-2 has a different configuration/,
    );
  const bad = parseConfig('pool = 1\n', 'f', { hostName: 'edge-1' });
  assert.ok(!bad.ok);
  const broken = said(diagnoseConfiguration('f', bad, running, [], 1));
  assert.match(broken, /^ERROR Configuration f:1: pool/);
  assert.match(broken, /lbd is still using its last valid configuration/);
  assert.doesNotMatch(broken, /reload-refused/);
  const refused = problem('reload-refused', { reason: 'invalid' });
  assert.match(said(diagnoseConfiguration('f', bad, running, [refused], 1)), /f:1: .* \[reload-refused]/);
  const keys = problem('keys-refused', { reason: 'no key' });
  assert.match(said(diagnoseConfiguration('f', loaded, old, [keys], 1)), /\[keys-refused]/);
});

test('configOf() rebuilds a configuration whose defaults may not be written', () => {
  for (const text of [
    '[[pool]]\naddresses = ["host"]\n',
    `${POOL}[gossip]\ninsecure = true\n`,
    `${POOL}[gossip]\n`,
  ]) {
    const parsed = parseConfig(`${text}[host]\nname = "edge-1"\n`, 'f', { hostName: 'edge-1' });
    assert.ok(parsed.ok);
    const values = parsed.value.values();
    assert.deepEqual(
      configOf({ version: 1, files: ['f'], digest: 'abc', values, waiting: [] }),
      parsed.value.config,
    );
  }
});

const POOL = '[[pool]]\naddresses = ["10.0.0.10"]\n';

function nic(subnets: readonly string[], up = true): Nic {
  const prefixes = subnets.flatMap((text) => {
    const parsed = parsePrefix(text);
    return parsed.ok ? [parsed.value] : [];
  });
  return { ifIndex: 2 as IfIndex, name: 'eth0', mac: '02:00:00:00:00:01' as Mac, up, subnets: prefixes };
}

function observed(one: Nic, hasDefault = true): ObservedHost {
  return {
    addresses: [],
    host: { ...EMPTY_HOST, nics: [one], selected: { v4: new Set([one.ifIndex]), v6: new Set() } },
    defaultRoutes: { v4: hasDefault, v6: false },
    links: [],
    routes: [],
    bgpView: {} as ObservedHost['bgpView'],
    neighbours: ok([]),
  };
}

test('diagnoseHost() names a NIC that is down or without an address, and nothing that follows from it', () => {
  const follows = [{ title: 'Pools', remarks: [warning('The pool is in no subnet.'), note('Fine.')] }];
  const healthy = diagnoseHost(config(POOL), observed(nic(['10.0.0.0/24'])), [], undefined, undefined);
  assert.equal(said(healthy.diagnosis), 'ok Host eth0 has 10.0.0.0/24');
  assert.equal(healthy.isolationCause, undefined);
  const other = diagnoseHost(config(POOL), observed(nic(['10.0.0.0/24'])), follows, undefined, undefined);
  assert.equal(said(other.diagnosis), 'WARNING Host The pool is in no subnet');
  const owners = [owner('10.0.0.10', { owner: 'edge-3' })];
  const isDown = problem('nic-down', { nic: 'eth0', where: 'in 10.0.0.0/24' });
  const status = statusDocument({ election: electionStatus({ owners }), problems: [isDown] });
  const withoutNic = observed(nic(['10.0.0.0/24'], false), false);
  const down = diagnoseHost(config(POOL), withoutNic, follows, undefined, status);
  assert.equal(
    said(down.diagnosis),
    'ERROR Host eth0 is down: this host cannot serve VIPs in 10.0.0.0/24; edge-3 owns its VIPs [nic-down]\n ip link set eth0 up',
  );
  assert.equal(down.isolationCause, 'eth0 is down');
  const bridge = { ...nic(['10.244.0.0/24']), name: 'cni0', ifIndex: 4 as IfIndex };
  const node = observed(nic(['10.0.0.0/24'], false));
  const withBridge = { ...node, host: { ...node.host, nics: [...node.host.nics, bridge] } };
  const causeWith = (...effects: readonly Problem[]) =>
    diagnoseHost(config(POOL), withBridge, [], undefined, { ...status, problems: [isDown, ...effects] })
      .isolationCause;
  const dead = problem('member-dead', { variant: 'dead', host: 'edge-3' });
  assert.equal(causeWith(dead), undefined);
  assert.equal(causeWith({ ...dead, causedBy: 'nic-down' }), 'eth0 is down');
  const used = observed(nic(['10.9.0.0/24']));
  const leftOut = { ...nic(['10.0.0.0/24'], false), name: 'eth1', ifIndex: 3 as IfIndex };
  const both = { ...used, host: { ...used.host, nics: [...used.host.nics, leftOut] } };
  const unneeded = diagnoseHost(config(POOL), both, [], undefined, statusDocument());
  assert.equal(said(unneeded.diagnosis), 'ok Host eth0 has 10.9.0.0/24', 'lbd does not miss eth1');
  const up = [
    {
      index: 2 as IfIndex,
      name: 'eth0',
      flags: 1,
      type: 1,
      mac: undefined,
      master: undefined,
      kind: undefined,
    },
  ];
  const unplugged = { ...observed(nic(['10.0.0.0/24'], false), false), links: up };
  const { diagnosis } = diagnoseHost(config(POOL), unplugged, follows, undefined, undefined);
  assert.match(
    said(diagnosis),
    /^ERROR Host eth0 has no carrier: this host cannot serve VIPs in 10\.0\.0\.0\/24 \[nic-without-carrier]\n/,
  );
  const docker = { ...nic(['172.17.0.0/16'], false), name: 'docker0' };
  const idle = observed(nic(['10.0.0.0/24']));
  const beside = { ...idle, host: { ...idle.host, nics: [...idle.host.nics, docker] } };
  assert.match(
    said(diagnoseHost(config(POOL), beside, [], undefined, undefined).diagnosis),
    /^ok Host eth0 has/,
  );
  const bare = diagnoseHost(config(POOL), observed(nic(['fd00::/64'])), follows, undefined, undefined);
  assert.match(said(bare.diagnosis), /^ERROR Host eth0 has no IPv4 address$/m);
  assert.equal(bare.isolationCause, 'eth0 has no IPv4 address');
  const lost = { severity: 'error', code: 'nic-without-address', text: 'eth0 has lost 10.0.0.1' } as const;
  const known = statusDocument({ problems: [lost] });
  const told = diagnoseHost(config(POOL), observed(nic(['fd00::/64'])), follows, undefined, known);
  assert.equal(said(told.diagnosis), 'ERROR Host eth0 has lost 10.0.0.1 [nic-without-address]');
});

test('diagnoseHost() finds the NIC of a problem in its subjects', () => {
  const diagnose = (one: Nic, ...problems: Problem[]) =>
    diagnoseHost(config(POOL), observed(one, false), [], undefined, statusDocument({ problems }));
  const downNic = nic(['10.0.0.0/24'], false);
  const isDown = problem('nic-down', { nic: 'eth0', where: 'on it' });
  assert.equal(diagnose(downNic, isDown).isolationCause, 'eth0 is down');
  const lost = problem('nic-without-address', {
    variant: 'lost',
    where: 'on it',
    nic: 'eth0',
    address: 'fd00::1/64',
  });
  assert.equal(diagnose(nic([]), lost).isolationCause, 'eth0 lost its IP address fd00::1/64');
});

test('diagnoseHost() reports a lost default route, which does not isolate the host from its neighbours', () => {
  const text = 'eth0 lost its default route via 10.0.0.1';
  const status = statusDocument({ problems: [{ severity: 'error', code: 'default-route-lost', text }] });
  const host = observed(nic(['10.0.0.0/24']), false);
  const unused = { ...nic(['10.9.0.0/24'], false), name: 'eth1' };
  const beside = { ...host, host: { ...host.host, nics: [...host.host.nics, unused] } };
  const { diagnosis, isolationCause } = diagnoseHost(config(POOL), beside, [], undefined, status);
  assert.deepEqual([said(diagnosis), isolationCause], [`ERROR Host ${text} [default-route-lost]`, undefined]);
});

test('diagnoseHost() reports a full state directory', () => {
  const at = (room: { bytes: number; files: number | undefined }) =>
    said(
      diagnoseHost(
        config(POOL),
        observed(nic(['10.0.0.0/24'])),
        [],
        { directory: '/state', ...room },
        undefined,
      ).diagnosis,
    );
  assert.match(at({ bytes: (1 << 20) - 1, files: 5 }), /^ERROR Host \/state is full/);
  assert.match(at({ bytes: 1 << 20, files: 0 }), /no free inodes/);
  assert.match(at({ bytes: 1 << 20, files: undefined }), /^ok /);
});

test('diagnoseApiServer() names what is wrong once: token, clock, certificates, permissions', () => {
  const token = {
    account: 'kube-system/lbd',
    expiresInMs: 86_400_000,
    renewsInMs: 1,
    isLate: false,
    error: undefined,
  };
  const kubeconfig = { kind: 'usable', server: 'https://10.0.0.1:6443', token } as const;
  const api = {
    kind: 'answers',
    version: 'v1.36.0',
    tookMs: 12,
    checkedCount: 13,
    missing: [],
    nodes: [],
  } as const;
  const failed = { kind: 'failed', problem: '401 Unauthorized' } as const;
  const diagnosed = (report: AccessReport, cutOff?: string) =>
    said(diagnoseApiServer(config(POOL), report, undefined, cutOff));
  assert.match(diagnosed({ kubeconfig, api }), /^ok API server Kubernetes v1\.36\.0 responds in 12 ms/);
  assert.equal(diagnosed({ kubeconfig, api: failed }, 'eth0 is down'), 'skipped API server: eth0 is down');
  assert.match(diagnosed({ kubeconfig, api: failed }), /^ERROR API server Cannot use the API server: 401/);
  const expired = { ...kubeconfig, token: { ...token, expiresInMs: -1_000 } };
  assert.match(
    diagnosed({ kubeconfig: expired, api: failed }),
    /^ERROR API server The token [^\n]+ expired 1s ago[^\n]+$/,
  );
  const seen = { clockAheadMs: 0, serverCertificateMs: undefined };
  const withSeen = (fields: Partial<typeof seen> | object) =>
    diagnosed({ kubeconfig, api: { ...api, responseInfo: { ...seen, ...fields } } });
  assert.match(withSeen({ clockAheadMs: 10_000 }), /^ok /);
  assert.match(
    withSeen({ clockAheadMs: 11_000 }),
    /the clock of this host is 11s ahead of that of the API server/,
  );
  assert.match(withSeen({ clockAheadMs: -120_000 }), /is 2m behind that/);
  assert.match(
    withSeen({ serverCertificateMs: 86_400_000 }),
    /the certificate of the API server expires in 1d/,
  );
  const certificate = { expiresInMs: 86_400_000, isLate: true };
  assert.match(
    diagnosed({ kubeconfig: { ...kubeconfig, certificate }, api }),
    /^WARNING API server The client certificate in the kubeconfig expires in 1d/,
  );
});

test('diagnoseMembers() includes the status problems, and reports what blocks traffic between two hosts', () => {
  const other = member('edge-2');
  const self = member('edge-1', { isSelf: true });
  const reach = { name: 'edge-2', tcpError: undefined, largePing: 'whole' } as const;
  const diagnosed = (reached: Parameters<typeof diagnoseMembers>[2], seen = other, told: Problem[] = []) =>
    said(diagnoseMembers(electionStatus({ members: [self, seen] }), told, reached));
  assert.equal(diagnosed([reach]), 'ok Members 1 other host, all reachable over UDP and TCP');
  assert.match(diagnosed([]), /^ok Members 1 other host, 0 of them probed and reachable/);
  assert.match(
    diagnosed([{ ...reach, tcpError: 'refused' }]),
    /TCP port 7946 of edge-2 cannot be reached: refused/,
  );
  assert.match(
    diagnosed([{ ...reach, largePing: 'lost' }]),
    /large packets are dropped between this host and edge-2/,
  );
  assert.match(diagnosed([{ ...reach, largePing: 'local' }]), /the MTU towards edge-2 is too small/);
  assert.match(diagnosed([{ ...reach, largePing: 'unknown' }]), /^ok /);
  const dead = member('edge-2', { state: 'dead', silence: undefined });
  const told = [problem('member-dead', { variant: 'dead', host: 'edge-2' })];
  const asTold = 'WARNING Members edge-2 is dead [member-dead]\n ssh edge-2 systemctl status lbd';
  assert.equal(diagnosed([reach], dead, told), asTold);
  assert.equal(
    diagnosed([{ ...reach, tcpError: 'connect ECONNREFUSED 192.0.2.2:7946' }], dead, told),
    asTold,
  );
  assert.equal(
    diagnosed([{ ...reach, tcpError: 'no answer within 1.5 s' }], dead, told),
    `ERROR Members port 7946 of edge-2 is blocked: the host answers ping, but not on that port (no answer within 1.5 s)\n nft list ruleset`,
  );
  const apart = member('edge-2', { segments: ['198.51.100.0/24'] });
  assert.match(diagnosed([reach], apart), /no other host has a NIC in 192\.0\.2\.0\/24/);
  assert.match(said(diagnoseMembers(undefined, [], [])), /^ok Members none/);
});

test('diagnoseOthers() and portConflictFinding() name the programs that conflict with lbd', () => {
  const speaker = { pid: 12, name: 'speaker', command: '/speaker --port=7472' };
  const keepalived = { pid: 13, name: 'keepalived', command: 'keepalived' };
  assert.match(
    said(diagnoseOthers([speaker], [], 'iptables')),
    /^WARNING Other LBs MetalLB's speaker is also running on this host \(pid 12\)/,
  );
  const migration = { from: 'MetalLB', hosts: [], isReady: true, missing: [] };
  assert.match(said(diagnoseOthers([speaker], [], 'iptables', { migration })), /^ok .* ready for the switch/);
  assert.equal(
    said(diagnoseOthers([keepalived], [], 'nftables')),
    'ok Other LBs no other load balancer; keepalived is also running; kube-proxy in mode nftables',
  );
  assert.match(said(diagnoseOthers([], [{ name: 'kube-ipvs0' }], undefined)), /mode ipvs$/);
  const cilium = [{ name: 'cilium_host' }];
  assert.match(said(diagnoseOthers([], cilium, undefined)), /; Cilium in place of kube-proxy$/);
  assert.match(said(diagnoseOthers([], cilium, 'iptables')), /mode iptables, alongside Cilium$/);
  assert.match(
    said(diagnoseOthers([], cilium, undefined, {}, { replacesKubeProxy: false })),
    /no kube-proxy detected$/,
  );
  const withProgram = (state: 'attached' | 'detaching' | 'unavailable') =>
    said(diagnoseOthers([], cilium, undefined, { ebpf: { state, nics: ['eth0'] } }));
  assert.match(withProgram('attached'), /kube-proxy; lbd's eBPF program is attached to eth0$/);
  assert.match(withProgram('detaching'), /stays on eth0 until its connections have ended$/);
  assert.doesNotMatch(withProgram('unavailable'), /eBPF/);
  assert.equal(hasRoutingDaemon([{ pid: 1, name: 'bird', command: 'bird' }]), true);
  const own = config(`${POOL}[gossip]\nseeds = ["10.0.0.2"]\ninsecure = true\n`);
  const taken = { protocol: 'UDP', ip: '10.0.0.1' as Ip, port: 7946, uid: 0, inode: '1' } as const;
  assert.equal(
    portConflictFinding(own, [taken], () => speaker)?.text,
    'speaker (pid 12) is using UDP port 7946',
  );
  assert.equal(
    portConflictFinding(own, [taken], () => undefined)?.text,
    'another program is using UDP port 7946',
  );
  assert.equal(
    portConflictFinding(own, [{ ...taken, port: 7947 }], () => speaker),
    undefined,
  );
});

test('diagnoseRouters() includes the BGP problems of the status, and reports an unreachable external IPAM', () => {
  const none = { title: 'Registers', remarks: [] };
  assert.equal(diagnoseRouters(undefined, [], none), undefined);
  assert.match(said(diagnoseRouters(1, [], none)), /^ok BGP and IPAM 1 BGP session; .* import policy /);
  const lost = finding('error', 'BGP: tor is not connected: connection refused', 'lbctl bgp');
  assert.equal(
    said(diagnoseRouters(1, [lost], none)),
    'ERROR BGP and IPAM BGP: tor is not connected: connection refused\n lbctl bgp',
  );
  const silent = { title: 'Registers', remarks: [error('netbox does not answer.')] };
  assert.match(said(diagnoseRouters(undefined, [], silent)), /netbox does not answer$/);
});

test('doctor says why the eBPF program is unavailable, without advising to run doctor', () => {
  const [section] = otherProblems([problem('ebpf-unavailable', { reason: 'no helper' })]);
  assert.ok(section);
  assert.match(said(section), /^WARNING .*unavailable: no helper \[ebpf-unavailable]$/);
});

test('isUnitMissing() is true only if systemd or the unit is certainly missing', async () => {
  for (const [result, isMissing] of [
    [ok({ stdout: 'LoadState=not-found\n', stderr: '' }), true],
    [fail('spawn systemctl ENOENT'), true],
    [fail("System has not been booted with systemd as init system (PID 1). Can't operate."), true],
    [ok({ stdout: 'LoadState=loaded\n', stderr: '' }), false],
    [ok({ stdout: 'LoadState=masked\n', stderr: '' }), false],
    [fail('Command failed: systemctl show lbd.service --property=LoadState'), false],
  ] as const)
    assert.equal(await isUnitMissing(async () => result), isMissing, JSON.stringify(result));
});

test("diagnoseOthers() names svc_enable of a kube-vip that announces the VIPs of lbd's Services", () => {
  const kubeVip = (flags: string, ...environment: string[]) => ({
    pid: 14,
    name: 'kube-vip',
    command: `/kube-vip manager ${flags}`,
    environment,
  });
  const [forApi, forServices] = [kubeVip('', 'svc_enable=false'), kubeVip('', 'svc_enable=true')];
  for (const programs of [[forApi, forServices], [kubeVip('--services --arp')]])
    assert.match(said(diagnoseOthers(programs, [])), /^WARNING .*\(pid 14\) has svc_enable/);
  for (const program of [forApi, kubeVip('--services', 'lb_class_only=true')])
    assert.match(said(diagnoseOthers([program], [])), /^ok .*kube-vip is also running;/);
  assert.match(said(diagnoseOthers([kubeVip('')], [])), /^ok .*must not have svc_enable/);
  const migration = { from: 'kube-vip', hosts: [], isReady: true, missing: [] };
  const during = (loadBalancerClass: string | undefined, project: 'metallb' | 'kube-vip') =>
    said(
      diagnoseOthers([forServices], [], undefined, { migration }, undefined, {
        loadBalancerClass,
        compat: [project],
      }),
    );
  assert.match(during(undefined, 'kube-vip'), /^ok/);
  assert.match(during(undefined, 'metallb'), /^WARNING/);
  assert.match(during('lbd.io/lbd', 'metallb'), /^ok/);
});
