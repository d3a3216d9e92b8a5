import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { type Diagnosis, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { tracePath } from '../../../../src/cli/doctor/path.ts';
import { diagnoseWire, vipsToProbe } from '../../../../src/cli/doctor/wire.ts';
import type {
  AddressExplanation,
  CheckStatus,
  Explanation,
  WireDocument,
} from '../../../../src/daemon/types.ts';
import type { NetworkState } from '../../../../src/election/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { electionStatus, owner } from '../support/election-status.ts';
import { listen } from '../support/fake-daemon.ts';
import { ip, statusDocument } from '../support/status-document.ts';

const IP = ip('192.0.2.10');
const MAC = '02:00:00:00:00:0e';

const ADDRESS: AddressExplanation = {
  ip: IP,
  pool: 'default',
  local: undefined,
  owner: owner(IP, { owner: 'edge-3', epoch: 2, sinceMs: 21_000 }),
  members: [],
  obstacle: undefined,
};

const SERVICE: Explanation['services'][number] = {
  name: 'default/web',
  state: 'announced',
  addresses: [IP],
  allocation: 'the first free one',
  reason: undefined,
  // No port, so that the test connects to nothing.
  traffic: { ports: [], endpoints: 2, ready: 2 },
};

const HEARD: WireDocument = {
  version: 1,
  host: 'edge-1',
  ip: IP,
  interface: 'eth0',
  isHere: false,
  owner: 'edge-3',
  answers: [{ mac: MAC, host: 'edge-3' }],
};

function said(diagnoses: readonly Diagnosis[]): string {
  return renderDiagnoses(diagnoses, plainPaint).replaceAll(/ {2,}/g, ' ');
}

test('tracePath() traces a VIP from its Service to its pods, up to the first fault', async (context) => {
  let answers: { explanation: Explanation; wire: WireDocument };
  const socket = await listen(context, (request, response) => {
    const isWire = request.url?.startsWith('/v1/wire') === true;
    response.end(JSON.stringify(isWire ? answers.wire : answers.explanation));
  });
  const followed = async (
    service: Partial<typeof SERVICE> = {},
    address: Partial<AddressExplanation> = {},
    wire: Partial<WireDocument> = {},
  ) => {
    const explanation: Explanation = {
      version: 1,
      host: 'edge-1',
      gossips: true,
      services: [{ ...SERVICE, ...service }],
      addresses: [{ ...ADDRESS, ...address }],
    };
    answers = { explanation, wire: { ...HEARD, ...wire } };
    return said(await tracePath(socket, 'default/web'));
  };
  assert.equal(
    await followed(),
    `ok Service default/web has the VIP 192.0.2.10, from pool "default"
ok Owner edge-3, for 21s
ok ARP/NDP only 02:00:00:00:00:0e answers, a NIC of edge-3
ok Endpoints all 2 ready
ok Traffic no TCP port to test; a UDP server need not answer a probe
`,
  );
  assert.match(
    await followed({ state: 'refused', reason: 'no pool is for it' }),
    /^ERROR Service default\/web has no VIP: no pool is for it\n lbctl explain default\/web\nskipped Owner, ARP\/NDP, Endpoints, Traffic: /,
  );
  assert.match(
    await followed({ state: 'allocated', reason: 'all hosts are drained' }),
    /\nERROR Owner all hosts are drained\n/,
  );
  const nobody = { state: 'allocated', reason: 'no node has a usable endpoint' } as const;
  assert.match(
    await followed({ ...nobody, traffic: { ports: [], endpoints: 0, ready: 0 } }),
    /\nERROR Endpoints default\/web has no endpoints: .*\n kubectl -n default get pods,endpointslices\nskipped ARP\/NDP, Traffic: 192\.0\.2\.10 has no owner\n$/,
  );
  const none = await followed({ traffic: { ports: [], endpoints: 2, ready: 0 } });
  assert.match(
    none,
    /\nERROR Endpoints 0 of 2 ready\n kubectl -n default get pods,endpointslices\nskipped Traffic: no pod would answer\n$/,
  );
  const idle = { state: 'allocated', reason: 'no endpoint is ready', isIdle: true } as const;
  const members = [{ name: 'edge-2', role: 'candidate', rank: 0, reason: 'is eligible' }] as const;
  assert.match(
    await followed(
      { ...idle, traffic: { ports: [], endpoints: 2, ready: 0 } },
      { owner: undefined, members },
    ),
    /\nok Owner routed, on edge-2; no endpoint is ready\n.*\nERROR Endpoints 0 of 2 ready\n/,
  );
  assert.match(
    await followed({}, { owner: undefined, members }),
    /\nok ARP\/NDP .* router's import policy\n/,
  );
  const foreign = { answers: [{ mac: MAC, host: 'edge-3' }, { mac: '02:00:00:00:00:99' }] };
  assert.match(
    await followed({}, {}, foreign),
    /\nERROR ARP\/NDP 02:00:00:00:00:99, which is not an lbd host, answers for 192\.0\.2\.10, a VIP of edge-3\n/,
  );
  assert.match(
    await followed({ state: undefined, allocation: 'another class' }),
    /^ERROR Service default\/web is not managed by lbd: another class/,
  );
  assert.match(
    await followed({}, { owner: undefined, ofHost: { name: 'edge-1' } }),
    /\nok Owner edge-1: it is the host's own address\nok ARP\/NDP not probed: it is a host's own address\n/,
  );
  const here = { isHere: true, answers: [], owner: 'edge-1', askFrom: 'edge-2' };
  assert.match(
    await followed({}, {}, here),
    /\nok ARP\/NDP no other machine answers; to probe edge-1 itself, run this command on edge-2\n/,
  );
});

test('tracePath() traces an [[address]] to its health check, and says nothing of Services, endpoints or pods', async (context) => {
  const server = createServer((connection) => connection.destroy()).listen(0, '127.0.0.1');
  context.after(() => server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const vip = ip('127.0.0.1');
  let check: CheckStatus | undefined;
  const socket = await listen(context, (request, response) => {
    const services = [{ ...SERVICE, name: 'api', addresses: [vip], check }];
    const explanation = {
      version: 1,
      host: 'edge-1',
      gossips: true,
      services,
      addresses: [{ ...ADDRESS, ip: vip }],
    };
    response.end(JSON.stringify(request.url?.startsWith('/v1/wire') ? HEARD : explanation));
  });
  const followed = async (results?: Omit<CheckStatus, 'text' | 'port'>) => {
    check = results && { text: 'tcp://:1', port, ...results };
    const text = said(await tracePath(socket, vip));
    assert.match(text, /^ok Configuration 127\.0\.0\.1 is the \[\[address\]\] "api"\n/);
    assert.doesNotMatch(text, /service|endpoint|pod|kube-proxy/i);
    return text.split('\n').slice(3, -1);
  };
  assert.deepEqual(await followed(), [
    'ok Health none is configured',
    'skipped Traffic: without a health check, no port is known',
  ]);
  const traffic = `ok Traffic TCP port ${port} of 127.0.0.1 accepts connections`;
  assert.deepEqual(await followed({ passingOn: ['edge-3'], failingOn: [] }), [
    'ok Health tcp://:1 passes on edge-3',
    traffic,
  ]);
  assert.deepEqual(await followed({ passingOn: ['edge-3'], failingOn: ['edge-2'] }), [
    'WARNING Health health check tcp://:1 does not pass on edge-2',
    ' lbctl explain api',
    traffic,
  ]);
  assert.deepEqual(await followed({ passingOn: [], failingOn: ['edge-1', 'edge-3'], failure: 'refused' }), [
    'ERROR Health health check tcp://:1 fails on this host: refused; it does not pass on edge-3 either',
    ' lbctl explain api',
    'skipped Traffic: no server would answer',
  ]);
});

test('diagnoseWire() accepts a reply only from the owner', () => {
  const asked = (fields: Partial<WireDocument>) =>
    said([diagnoseWire([{ ip: IP, result: { ...HEARD, ...fields } }])]);
  assert.match(asked({}), /^ok ARP\/NDP 1 VIP probed/);
  assert.match(
    asked({ answers: [] }),
    /^ERROR ARP\/NDP 192\.0\.2\.10 does not answer probes, although edge-3 owns it/,
  );
  assert.match(
    asked({ answers: [{ mac: MAC, host: 'edge-2' }] }),
    /^ERROR ARP\/NDP edge-2 \(02:00:00:00:00:0e\) answers/,
  );
  assert.match(asked({ isHere: true, answers: [] }), /^ok /);
  assert.match(asked({ isHere: true }), /^ERROR ARP\/NDP edge-3/);
  assert.match(said([diagnoseWire([{ ip: IP, result: 'nobody to ask' }])]), /^unknown ARP\/NDP cannot probe/);
  assert.match(said([diagnoseWire([])]), /^ok ARP\/NDP no layer 2 VIP/);
});

test('vipsToProbe() picks eight VIPs, those of other hosts first', () => {
  const owners = Array.from({ length: 9 }, (_, index) =>
    owner(`192.0.2.${index + 1}`, index === 0 ? { state: 'mine' } : {}),
  );
  const ips = vipsToProbe(statusDocument({ election: electionStatus({ owners }) }));
  assert.equal(ips.length, 8);
  assert.ok(!ips.includes(ip('192.0.2.1')));
});

test('diagnoseWire() blames a silent owner only if this host reaches the VIP network', () => {
  const saidIn = (state: NetworkState) =>
    said([diagnoseWire([{ ip: IP, result: { ...HEARD, answers: [], network: { name: 'dmz', state } } }])]);
  assert.match(saidIn('gateway'), /^ERROR .* although edge-3 owns it/);
  assert.match(saidIn('unreachable'), /^unknown .*: this host does not reach dmz on eth0\n$/);
  assert.match(saidIn('silent'), /^WARNING .* neither does anything else on eth0/);
});
