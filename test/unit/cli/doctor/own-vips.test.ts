import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { diagnosesDocument, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import {
  diagnoseOwnVips,
  explainOwnVips,
  MAX_CANDIDATES,
  MAX_VIPS_TRIED,
  testOwnVips,
} from '../../../../src/cli/doctor/own-vips.ts';
import type { ServiceTraffic } from '../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { listen } from '../support/fake-daemon.ts';
import { ip, statusDocument } from '../support/status-document.ts';

const REFUSED = { text: 'refused', isRefused: true };
const SILENT = { text: 'no answer', isRefused: false };
const [HTTP, UNUSED_PORT] = [
  { protocol: 'TCP', port: 80 },
  { protocol: 'TCP', port: 81 },
];

/** A Service with one pod. `vip` and `pod` say how connections to them fail. */
type Case = {
  readonly name?: string;
  readonly vip?: typeof REFUSED;
  readonly pod?: typeof REFUSED;
  readonly isPodHere?: true;
  readonly traffic?: Partial<ServiceTraffic>;
  readonly state?: AddressStatus['state'];
  readonly reason?: string;
  /** How many of 32 probes are answered through this host and through another. Default: the daemon sends none. */
  readonly answers?: readonly [number, number];
  readonly clients?: 'answered' | 'failing';
};

async function diagnose(context: TestContext, cases: readonly Case[], proxy?: 'cilium') {
  const all = cases.map((each, index) => ({
    name: `shop/s${index}`,
    ...each,
    vipIp: ip(`192.0.2.${index + 1}`),
    podIp: ip(`10.244.2.${index + 1}`),
  }));
  let requestCount = 0;
  const socket = await listen(context, ({ url = '' }, response) => {
    if (url.startsWith('/v1/probe')) {
      const {
        name,
        answers = [],
        clients,
      } = all.find(({ vipIp }) => url.includes(`=${vipIp}&`)) ?? assert.fail();
      const hosts = answers.map((answered, at) => ({
        host: `h${at + 1}`,
        isOwner: at === 0,
        sent: 32,
        answered,
        ...(at === 0 && { clients }),
      }));
      return void response.end(
        JSON.stringify({ version: 1, host: 'h1', ports: [{ service: name, port: 80, hosts }] }),
      );
    }
    requestCount++;
    const { name, podIp, traffic, isPodHere } =
      all.find(({ vipIp }) => url.endsWith(`=${vipIp}`)) ?? assert.fail();
    const pods = [
      { servicePort: 80, ip: podIp, port: 8080, node: isPodHere ? statusDocument().host.nodeName : 'n2' },
    ];
    const services = [{ name, traffic: { ports: [HTTP], endpoints: 1, ready: 1, pods, ...traffic } }];
    response.end(JSON.stringify({ version: 1, proxy, services, addresses: [] }));
  });
  const status = statusDocument({
    services: all.map(({ name, vipIp, reason }) => ({
      name,
      addresses: [vipIp],
      state: 'announced',
      reason,
    })),
    addresses: all.map(({ vipIp, state = 'held' }) => ({ ip: vipIp, state }) as AddressStatus),
  });
  const tests = await testOwnVips(socket, status, await explainOwnVips(socket, status), async (to, port) =>
    port === UNUSED_PORT.port
      ? REFUSED
      : (all.find(({ vipIp }) => vipIp === to)?.vip ?? all.find(({ podIp }) => podIp === to)?.pod),
  );
  const diagnoses = diagnoseOwnVips(tests);
  const state = diagnosesDocument(diagnoses).sections[0]?.state;
  return { state, text: renderDiagnoses(diagnoses, plainPaint), tests, requestCount };
}

const WORKS: Case = {};
const NO_RULES: Case = { vip: REFUSED };
const UNREACHABLE: Case = { vip: SILENT, pod: SILENT };
const BROKEN_APP: Case = { vip: REFUSED, pod: REFUSED };
const twice = (each: Case) => [each, each];
const many = (each: Case) => Array.from({ length: 3 * MAX_CANDIDATES }, () => each);

const CASES: readonly (readonly [string, readonly Case[], string | undefined, 'cilium'?])[] = [
  ['all VIPs work', twice(WORKS), 'ok'],
  ['kube-proxy has no rules for the only VIP', [NO_RULES], 'error'],
  ['kube-proxy has no rules for a Local Service', [{ ...NO_RULES, traffic: { isLocal: true } }], 'error'],
  [
    'Local Services cannot reach their pods on this node',
    twice({ ...UNREACHABLE, isPodHere: true, traffic: { isLocal: true } }),
    'error',
  ],
  [
    'a restricted Service is beside a working one',
    [{ vip: SILENT, traffic: { hasSourceRanges: true } }, WORKS],
    'ok',
  ],
  ['no pod can be reached', twice(UNREACHABLE), 'error'],
  [
    'all VIPs are dead, and the first have no TCP port',
    [...twice({ traffic: { ports: [] } }), ...twice({ traffic: { ports: [] } }), NO_RULES],
    'error',
  ],
  [
    'all VIPs are dead, and most have no endpoint',
    [...many({ reason: 'no endpoint', traffic: { ready: 0 } }), NO_RULES],
    'error',
  ],
  ['an application is broken beside a working one', [BROKEN_APP, WORKS], 'error'],
  [
    'one namespace has many VIPs, and another a broken one',
    [...many(WORKS), { ...BROKEN_APP, name: 'mail/smtp' }],
    'error',
  ],
  ['one port of a Service is unused', [{ traffic: { ports: [UNUSED_PORT, HTTP] } }], 'ok'],
  [
    'loadBalancerSourceRanges exclude the node',
    twice({ vip: SILENT, traffic: { hasSourceRanges: true } }),
    'not-seen',
  ],
  [
    'a NetworkPolicy of Local Services rejects the node',
    twice({ ...UNREACHABLE, traffic: { isLocal: true } }),
    'not-seen',
  ],
  ['a NetworkPolicy of Cilium rejects the node', twice(UNREACHABLE), 'not-seen', 'cilium'],
  ['probes are answered through all hosts', [{ ...NO_RULES, answers: [32, 32] }], 'ok'],
  ['this host drops forwarded packets, but not its own', [{ answers: [0, 32] }], 'error'],
  ['this host fails one VIP of two', [{ answers: [0, 32] }, { answers: [32, 32] }], 'error'],
  ['a pod of two is dead', [{ answers: [15, 17] }], 'error'],
  [
    'this host answers clients, but no probe',
    [{ ...UNREACHABLE, answers: [0, 32], clients: 'answered' }],
    'ok',
  ],
  [
    'the clients of a Local Service fail',
    [{ ...UNREACHABLE, answers: [0, 0], clients: 'failing', traffic: { isLocal: true } }],
    'error',
  ],
  ['a standby fails', [{ answers: [32, 0] }], 'warning'],
  ['all hosts drop forwarded packets', twice({ answers: [0, 0] }), 'error'],
  ['no Service has a ready endpoint', twice({ ...NO_RULES, traffic: { ready: 0 } }), undefined],
  [
    'all ports are UDP',
    twice({ ...NO_RULES, traffic: { ports: [{ protocol: 'UDP', port: 53 }] } }),
    undefined,
  ],
  ['other hosts have the VIPs', twice({ ...NO_RULES, state: 'elsewhere' }), undefined],
  ['the only VIP is an [[address]]', [{ ...NO_RULES, name: 'api' }], undefined],
];

for (const [situation, cases, expected, proxy] of CASES)
  test(`the section Traffic is ${expected ?? 'absent'} if ${situation}`, async (context) => {
    const { state, text } = await diagnose(context, cases, proxy);
    assert.equal(state, expected, text);
  });

test('a dead VIP is reported with its Service, the failing hop and the command that traces it', async (context) => {
  const { text } = await diagnose(context, [NO_RULES]);
  assert.match(
    text,
    /^ERROR +Traffic +shop\/s0: 192\.0\.2\.1 port 80: .*check kube-proxy.*\n +lbctl doctor 192\.0\.2\.1\n/,
  );
});

test('doctor tries only a few of many VIPs', async (context) => {
  const { tests, requestCount } = await diagnose(context, many(WORKS));
  assert.deepEqual([tests.length, requestCount], [MAX_VIPS_TRIED, MAX_CANDIDATES]);
});
