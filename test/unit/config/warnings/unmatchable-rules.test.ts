import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfigFiles } from '../../../../src/config/parse.ts';
import { prefixOf } from '../../../../src/lib/ip.ts';
import { ip } from '../../ipam/fixtures.ts';

const START = `[[pool]]\nname = "public"\naddresses = ["192.0.2.0/29"]
[[pool]]\nname = "internal"\naddresses = ["198.51.100.0/29"]\n[bgp]\nasn = 64512\n[[bgp.peer]]\n`;
const WITHHOLD = 'withhold = true';

function load(peer: string, rule: string, subnet = '10.0.0.0') {
  const text = `${START}${peer}\n[[bgp.advertise]]\npools = ["internal"]\n${rule}\n`;
  const parsed = parseConfigFiles([{ file: 'f', text }], {
    hostName: 'edge-1',
    hostSubnets: () => [prefixOf(ip(subnet), 24)],
  });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value;
}

const severitiesOf = (...text: Parameters<typeof load>) =>
  load(...text).warnings.map((each) => each.severity);

for (const [peer, filter, cause] of [
  ['', 'peers = ["router"]', /got "router"; the default gateway is named by its IP/],
  ['', 'peers = ["tor-*"]', /got "tor-\*"/],
  ['', 'peers = ["2001:DB8::1"]', /got "2001:DB8::1"/],
  ['gateway = "v6"', 'peers = ["10.0.0.1"]', /got "10\.0\.0\.1"/],
  ['gateway = "v4"', 'peers = ["eth0"]', /got "eth0"/],
  ['[[bgp.peer]]\nname = "isp"\naddress = "10.0.0.9"', 'peers = ["ips"]', /did you mean "isp"/],
  ['', 'node_selector = "rack=a,rack=b"', /write "rack in \(a,b\)"/],
  ['', 'node_selector = ["edge", "rack in (a,b),rack notin (a,b)"]', /"rack" exclude each other/],
  ['', 'service_selector = "tier=a,tier!=a"', /"tier" exclude each other/],
  ['', 'service_selector = "tier,!tier"', /"tier" exclude each other/],
] as const)
  test(`a rule with ${filter} can never match, which is an error if it restricts routes`, () => {
    const { config, warnings } = load(peer, `${filter}\n${WITHHOLD}`);
    assert.deepEqual(config.suspendedPools, ['internal']);
    assert.match(warnings[0]?.message ?? '', cause);
    for (const subnet of ['10.0.0.0', '198.51.100.0'])
      assert.equal(severitiesOf(peer, `${filter}\n${WITHHOLD}`, subnet)[0], 'error');
    assert.deepEqual(severitiesOf(peer, `${filter}\ncommunities = ["no-export"]`), ['error']);
    assert.deepEqual(severitiesOf(peer, `${filter}\nmed = 1`), ['warning']);
  });

test('a rule that may match on some host or at some time is valid', () => {
  for (const [peer, filter] of [
    ['name = "router"', 'peers = ["router"]'],
    ['', 'peers = ["10.9.9.1", "10.*.1", "2001:db8::1", "*"]'],
    ['', 'peers = ["eth0", "enp1s0", "en*", "bond0.7"]'],
    ['gateway = "v4"', 'peers = ["10.9.9.1"]'],
    ['gateway = "v6"', 'peers = ["lan0", "uplink", "br-ex"]'],
    ['', 'node_selector = "rack in (a,b),rack!=a"'],
    ['', 'node_selector = ["rack=a", "rack=b"]'],
    ['', 'service_selector = "tier,tier!=a,tier!="'],
    ['', 'service_selector = "!tier,tier!=a"'],
  ] as const)
    assert.deepEqual(severitiesOf(peer, `${filter}\n${WITHHOLD}`), [], filter);
});
