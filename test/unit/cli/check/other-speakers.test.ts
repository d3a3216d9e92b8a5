import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { describeOtherSpeaker, readSpeakerConfig } from '../../../../src/cli/check/other-speakers.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const [ROUTER, FIRST, SECOND] = ['10.0.0.1', '10.0.0.11', '10.0.0.111'] as [Ip, Ip, Ip];
/** Each is named after its source IP. */
const SESSIONS = [
  { name: FIRST, router: ROUTER, source: undefined, defaultSource: FIRST },
  { name: SECOND, router: ROUTER, source: SECOND, defaultSource: FIRST },
];
const BIRD = { name: 'bird', command: 'bird -f', file: '/etc/bird/bird.conf' };
const CALICO = { name: 'bird', command: 'bird -R -d -c /etc/calico/bird.cfg', file: '/etc/calico/bird.cfg' };
const FRR = { name: 'bgpd', command: 'bgpd -d -F traditional', file: '/etc/frr/frr.conf' };
const PEER = `neighbor ${ROUTER} as 2;`;
const BGP = 'router bgp 1\n';
const FRR_PEER = ` neighbor ${ROUTER} remote-as 2\n`;

for (const [what, { file, ...program }, text, expected] of [
  ["BIRD's peer", BIRD, `protocol bgp { local as 1; ${PEER} }`, FIRST],
  ["Calico's source", CALICO, `protocol bgp a from t { ${PEER} source address ${SECOND}; }`, SECOND],
  [
    "a template's source",
    BIRD,
    `template bgp t { local ${SECOND} as 1; } protocol bgp from t { ${PEER} }`,
    SECOND,
  ],
  ['a node mesh', CALICO, 'protocol bgp mesh { neighbor 10.0.0.12 as 1; }', ''],
  ['comments', BIRD, `# protocol bgp { ${PEER} }\n/*\nprotocol bgp { ${PEER} } */`, ''],
  ['a disabled peer', BIRD, `protocol bgp { disabled; ${PEER} }`, ''],
  ['a disabled template', BIRD, `template bgp t { disabled; ${PEER} } protocol bgp from t { }`, ''],
  [
    "a template's disabled template",
    BIRD,
    `template bgp t { disabled yes; } template bgp u from t { } protocol bgp from u { ${PEER} }`,
    '',
  ],
  [
    'a peer that overrides its disabled template',
    BIRD,
    `template bgp t { disabled; ${PEER} } protocol bgp from t { disabled no; }`,
    FIRST,
  ],
  [
    'a copy of a disabled protocol',
    BIRD,
    `protocol bgp a { disabled; } protocol bgp b from a { ${PEER} }`,
    '',
  ],
  [
    "a peer that leaves its template's VRF",
    BIRD,
    `template bgp t { vrf "red"; ${PEER} } protocol bgp from t { vrf default; }`,
    FIRST,
  ],
  ['a BFD neighbour', BIRD, `protocol bgp { } protocol bfd { neighbor ${ROUTER}; }`, ''],
  [
    'an AS before the IP',
    BIRD,
    `protocol bgp { neighbor as 2; neighbor port 179; neighbor ${ROUTER}; }`,
    FIRST,
  ],
  [
    "a template's IP",
    BIRD,
    `template bgp t { neighbor ${ROUTER}; } protocol bgp from t { neighbor as 2; }`,
    FIRST,
  ],
  ["BIRD's peer in a VRF", BIRD, `protocol bgp { vrf "red"; ${PEER} }`, ''],
  ["BIRD's default VRF", BIRD, `protocol bgp { vrf default; ${PEER} }`, FIRST],
  ["FRR's peer", FRR, `${BGP} neighbor ${ROUTER} remote-as 2\n  neighbor ${ROUTER} activate`, FIRST],
  [
    "a group's source",
    FRR,
    `${BGP} neighbor g update-source ${SECOND}\n neighbor ${ROUTER} peer-group g`,
    SECOND,
  ],
  ['a NIC as the source', FRR, `${BGP} neighbor ${ROUTER} update-source lo`, ''],
  [
    'a peer that is shut down',
    FRR,
    `${BGP} neighbor ${ROUTER} remote-as 2\n neighbor ${ROUTER} shutdown`,
    '',
  ],
  ['an instance that is shut down', FRR, `${BGP} bgp shutdown message later\n${FRR_PEER}`, ''],
  ['a limit on the round-trip time', FRR, `${BGP}${FRR_PEER} neighbor ${ROUTER} shutdown rtt 100`, FIRST],
  ['an OSPF neighbour', FRR, `${BGP}router ospf\n neighbor ${ROUTER} priority 1`, ''],
  ['an LDP neighbour', FRR, `${BGP}mpls ldp\n neighbor ${ROUTER} password x`, ''],
  ["FRR's peer in a VRF", FRR, `${BGP}router bgp 1 vrf red\n${FRR_PEER}`, ''],
  ["FRR's default VRF", FRR, `router bgp 1 vrf default\n${FRR_PEER}`, FIRST],
  [
    'a peer that is shut down only in a VRF',
    FRR,
    `${BGP}${FRR_PEER}router bgp 1 vrf red\n bgp shutdown\n neighbor ${ROUTER} shutdown`,
    FIRST,
  ],
  ['a missing file', { ...BIRD, file: '/other' }, '', 'unseen'],
  ['an unknown program', { ...BIRD, name: 'gobgpd' }, '', 'unseen'],
] as const)
  test(`the check for other BGP speakers reports ${expected || 'nothing'} for ${what}`, (t) => {
    const root = mkdtempSync(join(tmpdir(), 'lbd-proc-'));
    t.after(() => rmSync(root, { recursive: true }));
    const path = join(root, '7/root', file);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
    const config = readSpeakerConfig({ pid: 7, ...program }, root);
    const remarks = describeOtherSpeaker({ program: program.name, config }, SESSIONS);
    const reported = remarks.map((each) =>
      each.severity === 'warning' ? each.text.split(':')[0] : each.severity,
    );
    assert.equal(reported.join(), expected);
  });
