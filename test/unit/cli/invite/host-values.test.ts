import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { type HostPair, withOwnValues } from '../../../../src/cli/invite/host-values.ts';
import { configMapTitle } from '../../../../src/config/config-map.ts';
import { parseConfigFiles } from '../../../../src/config/parse.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const SHIPPED = readFileSync(new URL('../../../../etc/lbd.toml.example', import.meta.url), 'utf8');

function address(nic: string, ip: string, prefixLength: number) {
  return { nic, ip: ip as Ip, prefixLength, isOnVipNic: nic === 'eth0' };
}

const HOSTS: HostPair = {
  inviterName: 'h1',
  inviterNics: {
    '10.0.0.11': 'eth0',
    '2001:db8::11': 'eth0',
    '10.1.0.11': 'eno2',
    '10.255.0.1': 'lo',
    '172.16.0.11': 'wg0',
  },
  ownName: 'h2',
  ownAddresses: [
    address('lo', '10.255.0.2', 32),
    address('eth0', '10.0.0.12', 24),
    address('eth0', '2001:db8::12', 64),
    address('eth1', '10.1.0.12', 24),
  ],
};

const PEER = '[[bgp.peer]]\naddress = "10.0.0.1"\n';

/** `«a|b»` is a on the inviting host, and b on the joining one. */
function assertAdapted(template: string, hosts = HOSTS) {
  const side = (which: string): string => template.replaceAll(/«(.*?)\|(.*?)»/gs, which);
  const adapted = withOwnValues(side('$1'), hosts);
  assert.equal(adapted.text, side('$2'));
  assert.equal(adapted.changes.length, template.split('«').length - 1);
  return adapted.changes;
}

test("a joining host gets its own address in the subnet of each of the other host's", () => {
  assert.deepEqual(assertAdapted('[metrics]\nlisten = "«10.0.0.11|10.0.0.12»:7472" # 10.0.0.11\n'), [
    {
      text: `metrics.listen is "10.0.0.12:7472" here instead of h1's "10.0.0.11:7472": this host's address in that subnet`,
      isGuess: false,
    },
  ]);
  assertAdapted('metrics.listen = "[«2001:DB8:0::11|2001:db8::12»]:7472"');
  assertAdapted(
    '[gossip]\nseeds = ["10.0.0.11"]\nbind = ["«10.0.0.11|10.0.0.12»", "«10.1.0.11/32|10.1.0.12»"]',
  );
  assertAdapted(`[bgp]\nrouter_id = "«10.0.0.11|10.0.0.12»"\n${PEER}source = "«10.1.0.11|10.1.0.12»"\n`);
  const source = 'source = "«10.0.0.11|10.0.0.12»"\n';
  assertAdapted(`${PEER}${source}${PEER}port = 1179\n${source}`);
});

test('values are adapted in every notation', () => {
  assertAdapted(`${SHIPPED}\n[metrics]\nlisten = "«10.0.0.11|10.0.0.12»:7472"\n`);
  assertAdapted(`# ü 😀\r\n[ "metrics" ]\r\n\t'listen'=«' 10.0.0.11:7472'|"10.0.0.12:7472"»#"x"\r\n`);
  assertAdapted('metrics = { listen = «"""\n10.0.0.11:7472"""|"10.0.0.12:7472"», status_page = true }');
  assertAdapted(`gossip.bind = [\n  # 10.0.0.11\n  «'''10.0.0.11'''|"10.0.0.12"»,\n]`);
  assertAdapted('bgp.peer = [{ source = "«10.0.0.1\\u0031|10.0.0.12»", address = "10.0.0.1" }]');
});

test('outside the subnet, a joining host gets its address on the NIC of the same name', () => {
  assertAdapted(`bgp.router_id = "«10.255.0.1|10.255.0.2»"\n${PEER}source = "«10.255.0.1|10.255.0.2»"`);
  const otherRack = { ...HOSTS, ownAddresses: [address('eth0', '10.0.7.12', 24)] };
  assertAdapted('metrics.listen = "«10.0.0.11|10.0.7.12»:7472"', otherRack);
});

test('without a corresponding address, metrics stay on loopback and the operator is warned', () => {
  const changes = assertAdapted(
    'metrics.listen = "«172.16.0.11|127.0.0.1»:7472"\ngossip.bind = ["«172.16.0.11|10.0.0.12»"]',
  );
  assert.ok(changes.every(({ isGuess }) => isGuess));
});

test('a router ID is never copied', () => {
  assertAdapted('bgp.router_id = "«0.0.0.1|10.0.0.12»"');
  const ids = ['h2', 'h3'].map(
    (ownName) => withOwnValues('bgp.router_id = "0.0.0.1"', { ...HOSTS, ownAddresses: [], ownName }).text,
  );
  assert.equal(new Set([...ids, 'bgp.router_id = "0.0.0.1"']).size, 3);
});

test('values that suit every host, or are meant for another one, stay', () => {
  for (const text of [
    ...['0.0.0.0', '[::]', '127.0.0.1', '[::1]', '10.0.0.12'].map((ip) => `metrics.listen = "${ip}:7472"`),
    'gossip = { bind = ["10.0.0.0/24"], seeds = ["10.0.0.11"], allow = ["10.0.0.11/32"] }',
    'gossip.bind = ["10.0.0.11", "10.0.0.12", "10.0.0.13"]',
    '[[bgp.peer]]\naddress = "10.0.0.11"\nsource = "10.0.0.0/24"',
    `${PEER}source = "10.0.0.11"\nhosts = ["h1"]`,
    `${PEER}source = "10.0.0.11"\nnode_selector = "a"\n${PEER}source = "10.0.0.12"\nnode_selector = "b"`,
    'metrics.listen = 7472',
    'metrics.listen = "10.0.0.11:7472',
  ])
    assertAdapted(text, HOSTS);
  assertAdapted('gossip.bind = ["«10.0.0.11|10.0.0.12»", "10.0.0.13"]');
  assertAdapted(`${PEER}source = "«10.0.0.11|10.0.0.12»"\nhosts = ["h*"]`);
});

test('a ConfigMap with the values of one host causes warnings', () => {
  const warned = (text: string): readonly string[] => {
    const shared = { file: configMapTitle('kube-system/lbd'), text, isConfigMap: true } as const;
    const parsed = parseConfigFiles([shared], { hostName: 'h1' });
    assert.ok(parsed.ok);
    return parsed.value.warnings.map(({ key }) => key).filter((key) => /router_id|source/.test(key));
  };
  const bgp = '[bgp]\nasn = 64512\n';
  assert.deepEqual(warned(`${bgp}router_id = "10.0.0.11"\n${PEER}source = "10.0.0.11"`), [
    'bgp.router_id',
    'bgp.peer[0].source',
  ]);
  assert.deepEqual(warned(`${bgp}${PEER}source = "10.0.0.0/24"`), []);
  assert.deepEqual(warned(`${bgp}${PEER}source = "10.0.0.11"\nhosts = ["h1"]`), []);
});
