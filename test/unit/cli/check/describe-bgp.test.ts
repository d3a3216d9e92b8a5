import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { BgpHostView } from '../../../../src/bgp/peers.ts';
import { describeBgp } from '../../../../src/cli/check/describe-bgp.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';

const HOST: BgpHostView = {
  name: 'rack1-a',
  gateways: [{ ip: '10.0.0.1' as Ip, nic: 'eth0' }],
  nics: ['eth0', 'eth1'],
  addresses: [{ ip: '10.0.0.12' as Ip, nic: 'eth0' }],
  subnets: [],
  primaryIp: '10.0.0.12' as Ip,
  routers: new Map([['eth0', 'fe80::1' as Ip]]),
};

const MACS: Readonly<Record<string, string>> = { '10.0.0.1': '00:00:5e:00:01:0a' };

/** The output for these peers on a host with a route to 10.0.0.0/8 and to link-local addresses. */
function said(peers: string, host: Partial<BgpHostView> = {}, macs: typeof MACS = {}): readonly string[] {
  const parsed = parseConfig(`[bgp]\nasn = 64512\n${peers}`, 'f', { hostName: 'rack1-a' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const { bgp } = parsed.value.config;
  assert.ok(bgp !== undefined);
  const remarks = describeBgp(bgp, {
    hostView: { ...HOST, ...host },
    sourceOf: ({ source, address }) =>
      source ?? (/^(?:10\.|fe80)/.test(address) ? ('10.0.0.12' as Ip) : undefined),
    macOf: ({ address }) => macs[address] as Mac | undefined,
    locationOf: (peer) => `place ${peer}`,
  });
  return remarks.map(({ severity, text }) => `${severity}: ${text}`);
}

const RACKS = ['7', '8']
  .map((rack) => `[[bgp.peer]]\naddress = "10.${rack}.0.1"\nnode_selector = "rack=${rack}"`)
  .join('\n');

describe('describeBgp() with selectors', () => {
  test('names the selector of each peer and rule that is not for this node', () => {
    const rule = '[[bgp.advertise]]\nnode_selector = "edge"\nmed = 1';
    assert.deepEqual(said(`${RACKS}\n${rule}`, { labels: { rack: '7' } }), [
      'note: 10.7.0.1: any AS, from 10.0.0.12, AS 64512.',
      'note: 10.8.0.1 is not a peer of this host: node_selector "rack=8" does not match this node.',
      'note: Rule 1 of [[bgp.advertise]] does not apply on this host: node_selector "edge".',
    ]);
  });

  test('does not warn on a host that no peer selects', () => {
    const remarks = said(RACKS, { labels: 'not-a-node' });
    assert.equal(remarks.length, 2);
    for (const remark of remarks)
      assert.match(remark, /^note: .* does not match a host that is not a node\.$/);
  });

  test('says what it could not check without the Nodes', () => {
    assert.match(said(RACKS).join('\n'), /^[^\n]*with a node_selector, because the Nodes were not listed\.$/);
  });

  test('warns when a node matches two peers with the same session, also if only one names the source', () => {
    const peers = `[[bgp.peer]]\nname = "a"\naddress = "10.0.0.1"\nnode_selector = "a"
[[bgp.peer]]\nname = "b"\nsource = "10.0.0.0/24"\nnode_selector = "b"`;
    assert.deepEqual(said(peers, { labels: { a: '', b: '' } }), [
      'note: a: 10.0.0.1, any AS, from 10.0.0.12, AS 64512.',
      'warning: b is not used on this node: duplicates the session of the earlier peer a.',
    ]);
  });
});

describe('describeBgp()', () => {
  for (const [what, found, expected] of [
    [
      'describes a peer at the default gateway',
      said('[[bgp.peer]]'),
      ['note: 10.0.0.1: any AS, from 10.0.0.12, AS 64512.'],
    ],
    [
      'names the port and the ASNs that the router has to use',
      said('[[bgp.peer]]\nname = "tor"\nport = 1179\nasn = 64513\nlocal_asn = 64999'),
      ['note: tor: 10.0.0.1, port 1179, AS 64513, from 10.0.0.12, AS 64999.'],
    ],
    [
      'describes each unnumbered peer, and warns while no router is heard',
      said('[[bgp.peer]]\ninterface = "eth*"'),
      [
        'note: eth0: fe80::1 on eth0, any AS, from 10.0.0.12, AS 64512.',
        'warning: eth1: no router discovered on eth1 yet.',
      ],
    ],
    [
      'warns of a router to which the host has no route',
      said('[[bgp.peer]]\naddress = "192.0.2.1"'),
      ['warning: 192.0.2.1: this host has no route to 192.0.2.1.'],
    ],
    [
      'counts the peers for other hosts',
      said('[[bgp.peer]]\n[[bgp.peer]]\naddress = "10.0.0.2"\nhosts = ["rack2-*"]'),
      ['note: 10.0.0.1: any AS, from 10.0.0.12, AS 64512.', 'note: 1 more peer is for other hosts.'],
    ],
    [
      'warns when no peer is for this host',
      said('[[bgp.peer]]\nhosts = ["rack2-*"]'),
      ['warning: No [[bgp.peer]] applies to this host: its host.name is "rack1-a".'],
    ],
    [
      'warns when the host name differs only in upper and lower case',
      said('[[bgp.peer]]\nhosts = ["Rack1-*"]'),
      [
        'warning: No [[bgp.peer]] applies to this host: its host.name is "rack1-a"; host names are case-sensitive.',
      ],
    ],
    [
      'reports an error when two peers are the same router',
      said('[[bgp.peer]]\n[[bgp.peer]]\nname = "tor"\naddress = "10.0.0.1"').slice(2),
      [
        'error: 10.0.0.1 on place 0 and tor on place 1 are the same router, 10.0.0.1, which accepts only one session from 10.0.0.12: remove one, or give it another source.',
      ],
    ],
    [
      'describes a gateway behind two NICs once',
      said('[[bgp.peer]]', { gateways: [...HOST.gateways, { ip: '10.0.0.1' as Ip, nic: 'eth1' }] }),
      ['note: 10.0.0.1: any AS, from 10.0.0.12, AS 64512.'],
    ],
    [
      'warns of a gateway that routers share by VRRP',
      said('[[bgp.peer]]', {}, MACS).slice(1),
      [
        'warning: 10.0.0.1: routers share 10.0.0.1 by VRRP (00:00:5e:00:01:0a), so only the active one would learn the routes: add a [[bgp.peer]] for each router, with its own address.',
      ],
    ],
    [
      'does not warn of a gateway with one router',
      said('[[bgp.peer]]', {}, { '10.0.0.1': '02:00:00:00:00:01' }).slice(1),
      [],
    ],
  ] as const) {
    test(what, () => assert.deepEqual(found, expected));
  }
});
