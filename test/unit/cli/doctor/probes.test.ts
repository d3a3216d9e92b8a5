import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diagnosesDocument, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseTraffic, type TestedVip, testPorts } from '../../../../src/cli/doctor/traffic.ts';
import type { ServiceTraffic } from '../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { ip } from '../support/status-document.ts';

const [VIP, POD] = [ip('192.0.2.10'), ip('10.244.1.2')];
const REFUSED = { text: 'refused', isRefused: true };
const PODS = [{ servicePort: 80, ip: POD, port: 8080, node: 'h1' }];
const HELD = { kind: 'local', state: 'held' } as AddressStatus;

/** doctor runs on h2, and h1 owns the VIP. */
type Situation = {
  /** Of 32 probes through h1, h2, …, or why none was sent. */
  readonly answers: readonly (number | string)[];
  /** Where this host's own connections fail. */
  readonly failing?: readonly string[];
  readonly traffic?: Partial<ServiceTraffic>;
  readonly vip?: Partial<TestedVip>;
  readonly isNonNode?: true;
  /** What the clients of h1, h2, … get. */
  readonly clients?: readonly ('answered' | 'failing')[];
};

async function diagnose({ answers, failing = [], traffic, vip: more, isNonNode, clients = [] }: Situation) {
  const hosts = answers.map((answer, index) => ({
    host: `h${index + 1}`,
    isOwner: index === 0,
    refused: 0,
    ...(clients[index] !== undefined && { clients: clients[index] }),
    ...(typeof answer === 'number'
      ? { sent: 32, answered: answer }
      : { sent: 0, answered: 0, skipped: answer }),
  }));
  const ports = [{ protocol: 'TCP', port: 80 }];
  const all = { ports, endpoints: 1, ready: 1, ...(!isNonNode && { pods: PODS }), ...traffic };
  const vip = { ip: VIP, services: [{ name: 'shop/web', traffic: all }], ...more };
  const probed = {
    version: 1,
    host: 'h2',
    ip: VIP,
    ports: [{ service: 'shop/web', port: 80, hosts }],
  } as const;
  const connected: string[] = [];
  const tests = await testPorts(vip, probed, async (to) => {
    connected.push(to);
    return failing.includes(to) ? REFUSED : undefined;
  });
  const diagnoses = [diagnoseTraffic(vip, tests)];
  const [section] = diagnosesDocument(diagnoses).sections;
  return { section, text: renderDiagnoses(diagnoses, plainPaint), connected, hosts };
}

test('doctor has a row for each host, and opens no connection while probes are answered', async () => {
  const { section, text, connected, hosts } = await diagnose({ answers: [32, 32, 'it is not a node'] });
  assert.deepEqual(
    text.split('\n').map((line) => line.replaceAll(/ +/g, ' ').trim()),
    [
      'ok Traffic 1 TCP port of 192.0.2.10 accepts connections',
      'port 80 through h1 (owner) 32 of 32 probes answered',
      'port 80 through h2 32 of 32 probes answered',
      'port 80 through h3 cannot tell: it is not a node',
      '',
    ],
  );
  assert.deepEqual(section?.probes, [{ ip: VIP, service: 'shop/web', port: 80, hosts }]);
  assert.deepEqual(connected, []);
});

const shares = (...all: readonly number[]) => ({
  hosts: all.map((share, at) => ({ name: `h${at + 1}`, share })),
});
const NAMES_SUSPECTS =
  /through h1, but .*kube-proxy, the CNI and the firewall's forward chain.*\n +ssh h1 lbctl drain/;

const CASES: readonly (readonly [string, Situation, string, RegExp])[] = [
  ['the owner answers no probe', { answers: [0, 32, 32] }, 'error', NAMES_SUSPECTS],
  ['the owner answers none, and its pod is lost to all', { answers: [0, 16, 14] }, 'error', NAMES_SUSPECTS],
  ['the owner has one stale pod of two', { answers: [17, 32, 32] }, 'error', NAMES_SUSPECTS],
  ['a standby answers no probe', { answers: [32, 32, 0] }, 'warning', /through h3, but .*not from the owner/],
  ['only the owner may send from the VIP', { answers: [32, 0, 0] }, 'warning', /through h2, h3, but/],
  [
    'this standby cannot connect either',
    { answers: [32, 0, 32], failing: [VIP] },
    'warning',
    /through h2, but/,
  ],
  [
    'a host of an active-active VIP is dead',
    { answers: [32, 32, 0], vip: { sharing: shares(0.5, 0, 0.5) } },
    'error',
    /h3/,
  ],
  [
    'that host has no share',
    { answers: [32, 32, 0], vip: { sharing: shares(0.5, 0.5, 0) } },
    'warning',
    /h3/,
  ],
  [
    'a host of a routed VIP is dead',
    { answers: [32, 32, 0], vip: { local: { ...HELD, kind: 'virtual' } } },
    'error',
    /h3/,
  ],
  [
    'this host gets traffic but no probes, and cannot connect',
    { answers: [32, 'no kube-proxy'], failing: [VIP], vip: { sharing: shares(0.5, 0.5) } },
    'error',
    /check kube-proxy/,
  ],
  [
    'this host gets neither traffic nor probes',
    { answers: [32, 'it is not a node'], failing: [VIP], isNonNode: true },
    'ok',
    /accepts connections\n/,
  ],
  [
    'only the standbys get probes',
    { answers: ['no kube-proxy', 32, 32] },
    'ok',
    /accepts connections; not tested through h1, where clients arrive/,
  ],
  ['one probe is lost', { answers: [31, 32, 32] }, 'ok', /accepts connections/],
  [
    'a pod is dead',
    { answers: [17, 25, 21], failing: [POD] },
    'error',
    /no host in particular: the pod 10\.244\.1\.2/,
  ],
  ['the pods are overloaded', { answers: [0, 4, 6] }, 'error', /no host in particular: .*overloaded/],
  ['no pod listens', { answers: [0, 0, 0], failing: [VIP, POD] }, 'error', /targetPort/],
  ['all hosts drop forwarded packets', { answers: [0, 0, 0] }, 'error', /own connection.*forward chain/],
  [
    'they drop those of a Local Service, whose clients fail',
    { answers: [0, 0, 0], clients: ['failing'], traffic: { isLocal: true } },
    'error',
    /own connection.*forward chain/,
  ],
  ['the owner avoids a dead pod', { answers: [32, 25, 26] }, 'warning', /no host in particular/],
  [
    'the owner answers clients, but no probe',
    { answers: [0, 32, 32], clients: ['answered'] },
    'ok',
    /answers clients/,
  ],
  [
    'a policy refuses all nodes, and one host of a routed VIP has clients',
    {
      answers: [0, 0, 0],
      clients: ['answered'],
      failing: [VIP],
      vip: { local: { ...HELD, kind: 'virtual' } },
    },
    'ok',
    /answers clients/,
  ],
  [
    'the clients of another host fail',
    { answers: [0, 0, 0], clients: ['answered', 'failing'], vip: { local: { ...HELD, kind: 'virtual' } } },
    'error',
    /forward chain/,
  ],
  [
    'a policy of a Local Service rejects nodes',
    { answers: [0, 0, 0], traffic: { isLocal: true } },
    'not-seen',
    /NetworkPolicy/,
  ],
  [
    'the only host works',
    { answers: ['no other host'] },
    'ok',
    /from a node, .*\n +cannot tell for each host: no other host\n$/,
  ],
  ['the only host has no rules', { answers: ['no other host'], failing: [VIP] }, 'error', /check kube-proxy/],
  [
    'source ranges exclude the nodes',
    { answers: ['excluded', 'excluded'], failing: [VIP], traffic: { hasSourceRanges: true } },
    'not-seen',
    /loadBalancerSourceRanges/,
  ],
  [
    'the owner of an active-active VIP is not a node',
    { answers: ['unknown'], failing: [VIP], isNonNode: true, vip: { local: HELD, sharing: shares(1) } },
    'not-seen',
    /this host is not a node/,
  ],
  [
    'the owner of an ordinary VIP is not a node',
    { answers: ['unknown'], failing: [VIP], isNonNode: true, vip: { local: HELD } },
    'error',
    /cannot test the pods/,
  ],
];

for (const [situation, given, state, expected] of CASES)
  test(`the section Traffic is ${state} if ${situation}`, async () => {
    const { section, text } = await diagnose(given);
    assert.equal(section?.state, state, text);
    assert.match(text, expected);
  });
