import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../src/config/parse.ts';

const RULE = '[bgp]\nasn = 1\n[[bgp.peer]]\n[[bgp.advertise]]\n';
const POOL = '[[pool]]\naddresses = ["192.0.2.1"]\n';

/** What the only problem of `text` asks: `did you mean …?`. */
function question(text: string): string | undefined {
  const parsed = parseConfig(text, 'f', { hostName: 'edge-1' });
  assert.ok(!parsed.ok, text);
  assert.equal(parsed.error.length, 1, text);
  return /; did you mean (.*)\?$/.exec(parsed.error[0]?.message ?? '')?.[1];
}

test('parseConfig() suggests the correct form of a rejected value', () => {
  const cases: readonly (readonly [string, string, string | undefined])[] = [
    // Lists, numbers and booleans.
    ['[local]\ninterfaces = ', '"eth0"', '["eth0"]'],
    ['[local]\ninterfaces = ', '"eth0, eth1"', '["eth0", "eth1"]'],
    [`${POOL}[[interface]]\nname = "eth0"\ngateways = `, '"192.0.2.1"', '["192.0.2.1"]'],
    ['[bgp]\nasn = ', '"AS65000"', '65000'],
    ['[arp]\nenforce_sysctls = ', '"no"', 'false'],
    ['[host]\nname = ', '5', '"5"'],
    // Words.
    ['[log]\nlevel = ', '"INFO"', '"info"'],
    ['[kubernetes]\ncompat = ', '["kubevip"]', '"kube-vip"'],
    // Durations, in the unit that the key takes.
    ['[local]\nlifetime = ', '30', '"30s"'],
    ['[local]\nlifetime = ', '30.0', '"30s"'],
    ['[local]\nlifetime = ', '"5 sec"', '"5s"'],
    ['[gossip.timing]\nheartbeat = ', '50', '"50ms"'],
    // Addresses.
    ['[[pool]]\naddresses = ', '"192.0.2.1, 192.0.2.5"', '["192.0.2.1", "192.0.2.5"]'],
    ['[[pool]]\naddresses = ', '["192.0.2.010-192.0.2.050"]', '"192.0.2.10-192.0.2.50"'],
    ['[[pool]]\naddresses = ', '["192.0.2.10-50"]', '"192.0.2.10-192.0.2.50"'],
    ['[[pool]]\naddresses = ', '["192.0.2.10 to 192.0.2.50/24"]', '"192.0.2.10-192.0.2.50"'],
    ['[[pool]]\naddresses = ', '["192.0.2.0 /255.255.255.0"]', '"192.0.2.0/24"'],
    ['[[pool]]\naddresses = ', '["192.0.2.*"]', '"192.0.2.0/24"'],
    ['[[pool]]\naddresses = ', '["192,0,2,10"]', '"192.0.2.10"'],
    ['[[pool]]\naddresses = ', '["[2001:db8::]/64"]', '"2001:db8::/64"'],
    ['[bgp]\nasn = 1\n[[bgp.peer]]\naddress = ', '"192.0.2.1:179"', '"192.0.2.1"'],
    ['[bgp]\nasn = 1\n[[bgp.peer]]\naddress = ', '"192.0.2.1/24"', '"192.0.2.1"'],
    ['[bgp]\nasn = 1\n[[bgp.peer]]\naddress = ', '"[2001:db8::1]:179"', '"2001:db8::1"'],
    ['[[pool]]\naddresses = ', '["[2001:db8::1]:80"]', '"2001:db8::1"'],
    // Selectors. Parts of one in a list would select more than the whole.
    [`${POOL}service_selector = `, '"app in web"', '"app in (web)"'],
    [`${POOL}service_selector = `, '["app in web"]', '"app in (web)"'],
    [`${POOL}namespace_selector = `, '"app=web tier=front"', '"app=web,tier=front"'],
    [`${POOL}service_selector = `, '{ app = "web", tier = "front" }', '"app=web,tier=front"'],
    [`${POOL}service_selector = `, '"app=web or tier=front"', undefined],
    // Communities.
    [`${RULE}communities = `, '["(64512,100)"]', '"64512:100"'],
    [`${RULE}communities = `, '["4259905793"]', '"65001:257"'],
    [`${RULE}communities = `, '["no-exprot"]', '"no-export"'],
    [`${RULE}communities = `, '"no-export, blackhole"', '["no-export", "blackhole"]'],
    // No guess that is wrong as well, and none about a secret.
    ['[[pool]]\naddresses = ', '["192.0.2.0/33"]', undefined],
    ['[[pool]]\naddresses = ', '["web.example.com"]', undefined],
    ['[[pool]]\naddresses = ', '["192.0.2.0/255.0.255.0"]', undefined],
    ['[gossip]\nkey_file = ', '["/secret"]', undefined],
  ];
  for (const [before, value, meant] of cases) {
    assert.equal(question(`${before}${value}\n`), meant, `${before}${value}`);
    if (meant === undefined) continue;
    const right = meant.startsWith('[') || !value.startsWith('[') ? meant : `[${meant}]`;
    const parsed = parseConfig(`${before}${right}\n`, 'f', { hostName: 'edge-1' });
    assert.ok(parsed.ok, `${before}${right}`);
  }
});
