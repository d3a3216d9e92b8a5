import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Diagnosis, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseTraffic, followPath } from '../../../../src/cli/doctor/path.ts';
import { addressesToAsk, diagnoseWire } from '../../../../src/cli/doctor/wire.ts';
import { plainPaint } from '../../../../src/cli/render/table.ts';
import type { AddressExplanation, Explanation, WireDocument } from '../../../../src/daemon/types.ts';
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

test('followPath() follows an address from its Service to its pods, up to the first fault', async (context) => {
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
    return said(await followPath(socket, 'default/web'));
  };
  assert.equal(
    await followed(),
    `ok Service the status of default/web says 192.0.2.10, of pool "default"
ok Owner edge-3, epoch 2, for 21s
ok Wire 02:00:00:00:00:0e answers, a NIC of edge-3; nobody else does
ok Endpoints all 2 ready
ok Traffic no TCP port to try
`,
  );
  assert.match(
    await followed({ state: 'refused', reason: 'no pool is for it' }),
    /^ERROR Service default\/web has no address: no pool is for it\n lbctl explain default\/web\nnot asked Owner, Wire, Endpoints, Traffic: /,
  );
  assert.match(
    await followed({ state: 'allocated', reason: 'all hosts are drained' }),
    /\nERROR Owner all hosts are drained\n/,
  );
  const nobody = { state: 'allocated', reason: 'no node has a usable endpoint' } as const;
  assert.match(
    await followed({ ...nobody, traffic: { ports: [], endpoints: 0, ready: 0 } }),
    /\nERROR Endpoints default\/web has none: .*\n kubectl -n default get pods,endpointslices\nnot asked Wire, Traffic: nobody has 192\.0\.2\.10\n$/,
  );
  const none = await followed({ traffic: { ports: [], endpoints: 2, ready: 0 } });
  assert.match(
    none,
    /\nERROR Endpoints none of 2 is ready\n kubectl -n default get pods,endpointslices\nnot asked Traffic: no pod would answer\n$/,
  );
  const idle = { state: 'allocated', reason: 'no endpoint is ready', isIdle: true } as const;
  const members = [{ name: 'edge-2', role: 'candidate', rank: 0, reason: 'is eligible' }] as const;
  assert.match(
    await followed(
      { ...idle, traffic: { ports: [], endpoints: 2, ready: 0 } },
      { owner: undefined, members },
    ),
    /\nok Owner virtual, on edge-2; no endpoint is ready\n.*\nERROR Endpoints none of 2 is ready\n/,
  );
  const foreign = { answers: [{ mac: MAC, host: 'edge-3' }, { mac: '02:00:00:00:00:99' }] };
  assert.match(
    await followed({}, {}, foreign),
    /\nERROR Wire 02:00:00:00:00:99, no host of lbd, answers for 192\.0\.2\.10, an address of edge-3\n/,
  );
  const here = { isHere: true, answers: [], owner: 'edge-1', askFrom: 'edge-2' };
  assert.match(
    await followed({}, {}, here),
    /\nok Wire nobody else answers; whether edge-1 does, ask on edge-2\n/,
  );
});

test('diagnoseWire() accepts the answer of the owner only', () => {
  const asked = (fields: Partial<WireDocument>) =>
    said([diagnoseWire([{ ip: IP, heard: { ...HEARD, ...fields } }])]);
  assert.match(asked({}), /^ok Wire 1 address asked for/);
  assert.match(asked({ answers: [] }), /^ERROR Wire nobody answers for 192\.0\.2\.10, though edge-3 has it/);
  assert.match(
    asked({ answers: [{ mac: MAC, host: 'edge-2' }] }),
    /^ERROR Wire edge-2 \(02:00:00:00:00:0e\) answers/,
  );
  assert.match(asked({ isHere: true, answers: [] }), /^ok /);
  assert.match(asked({ isHere: true }), /^ERROR Wire edge-3/);
  assert.match(said([diagnoseWire([{ ip: IP, heard: 'nobody to ask' }])]), /^not seen Wire who answers/);
  assert.match(said([diagnoseWire([])]), /^ok Wire no local address/);
});

test('addressesToAsk() takes eight, those of other hosts first', () => {
  const owners = Array.from({ length: 9 }, (_, index) =>
    owner(`192.0.2.${index + 1}`, index === 0 ? { state: 'mine' } : {}),
  );
  const ips = addressesToAsk(statusDocument({ election: electionStatus({ owners }) }));
  assert.equal(ips.length, 8);
  assert.ok(!ips.includes(ip('192.0.2.1')));
});

test('diagnoseTraffic() says which port does not answer', () => {
  const port = { port: 80, problem: undefined };
  assert.match(
    said([diagnoseTraffic(IP, [port])]),
    /^ok Traffic 1 TCP port of 192\.0\.2\.10 accepts connections; from a node/,
  );
  assert.match(
    said([diagnoseTraffic(IP, [port, { port: 443, problem: 'refused' }])]),
    /^ERROR Traffic 192\.0\.2\.10 port 443: refused/,
  );
});

test('diagnoseTraffic() names Cilium where it replaces kube-proxy', () => {
  const text = (problem: string | undefined) =>
    said([diagnoseTraffic(IP, [{ port: 80, problem }], 'cilium')]);
  assert.match(
    text(undefined),
    /proves the pods, not the network or how Cilium forwards traffic from outside/,
  );
  assert.match(text('refused'), /look at Cilium and firewalls/);
});
