import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { connectOnce } from '../../../../src/cli/doctor/reach.ts';
import { diagnoseTraffic, testPorts } from '../../../../src/cli/doctor/traffic.ts';
import { trafficOf } from '../../../../src/daemon/status/service-traffic.ts';
import type { EndpointSlice, NodeName, ServiceKey } from '../../../../src/kube/types.ts';
import type { ConnectFailure } from '../../../../src/sys/sockets/port-probe.ts';
import { ip } from '../support/status-document.ts';

const [VIP, OWN, REMOTE] = [ip('192.0.2.10'), ip('10.244.1.2'), ip('10.244.2.2')];
const SERVICE = { key: 'shop/web' as ServiceKey, ports: [{ name: 'http', protocol: 'TCP', port: 80 }] };
const SLICE: EndpointSlice = {
  namespace: 'shop',
  name: 'web',
  service: SERVICE.key,
  addressType: 'IPv4',
  endpoints: [],
  ready: [
    { ip: REMOTE, node: 'n2' as NodeName },
    { ip: OWN, node: 'n1' as NodeName },
  ],
  ports: [{ name: 'http', protocol: 'TCP', port: 8080 }],
};
const REFUSED = { text: 'refused', isRefused: true };
const SILENT = { text: 'no answer', isRefused: false };

type Situation = {
  readonly slice?: Partial<EndpointSlice>;
  readonly isNode?: boolean;
  readonly proxy?: 'cilium';
};

async function diagnosis(
  failures: Record<string, ConnectFailure>,
  { slice, isNode = true, proxy }: Situation = {},
) {
  const traffic = trafficOf(SERVICE, new Map([['web', { ...SLICE, ...slice }]]), isNode ? 'n1' : undefined);
  const vip = { ip: VIP, services: [{ name: SERVICE.key, traffic }], proxy };
  const tests = await testPorts(vip, 'there is no other host', async (to) => failures[to]);
  const { findings, summary } = diagnoseTraffic(vip, tests);
  return findings[0]?.text ?? summary;
}

const CASES: readonly (readonly [string, Record<string, ConnectFailure>, RegExp, Situation?])[] = [
  [
    'a wrong targetPort',
    { [OWN]: REFUSED, [REMOTE]: SILENT },
    /10\.244\.1\.2 on n1 refuses .* 8080; .*targetPort/,
  ],
  ['a single broken pod', { [REMOTE]: REFUSED }, /on n2 refuses .*other pods accept/],
  ['the pod network', { [REMOTE]: SILENT }, /cannot reach .* on n2 .*the CNI/],
  ['kube-proxy', {}, /on n1 accepts connections, so check kube-proxy/],
  ['Cilium', {}, /so check Cilium/, { proxy: 'cilium' }],
  ['a port name that no pod has', {}, /no ready IPv4 endpoint has this port/, { slice: { ports: [] } }],
  ['no hop on a host that is not a node', { [OWN]: SILENT }, /cannot test the pods/, { isNode: false }],
  ["no hop for Cilium's Envoy", {}, /cannot test the pods/, { slice: { isCiliumPlaceholder: true } }],
];

for (const [cause, failures, expected, situation] of CASES)
  test(`for a port that fails, doctor blames ${cause}`, async () => {
    assert.match(await diagnosis({ [VIP]: REFUSED, ...failures }, situation), expected);
  });

test('doctor does not judge the pods of a port that works, and says what it has tested', async () => {
  assert.match(
    await diagnosis({ [OWN]: SILENT }),
    /^1 TCP port of 192\.0\.2\.10 accepts connections; from a node/,
  );
  assert.match(await diagnosis({}, { proxy: 'cilium' }), /not the network or how Cilium forwards/);
});

test('connectOnce() recognises a closed port', async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  assert.equal((await connectOnce(ip('127.0.0.1'), port))?.isRefused, true);
});

test('trafficOf() says whether a Service may treat clients and nodes differently', () => {
  const service = { ...SERVICE, externalTrafficPolicy: 'Local', sourceRanges: [] } as const;
  const { isLocal, hasSourceRanges } = trafficOf(service, new Map());
  assert.deepEqual([isLocal, hasSourceRanges], [true, true]);
});
