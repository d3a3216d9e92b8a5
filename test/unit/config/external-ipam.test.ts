import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';

const NETBOX = `[[ipam]]
name = "netbox"
type = "netbox"
url = "https://netbox.example.com/"
token_file = "/etc/lbd/netbox.token"
owner = "edge-1"
`;
const POOL = '[[pool]]\naddresses = ["192.0.2.0/24"]\n';

function problems(text: string): readonly string[] {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  return (parsed.ok ? parsed.value.warnings : parsed.error).map(formatProblem);
}

test('parseConfig() reads [[ipam]], and the pool names its external IPAM', () => {
  const text = `${POOL}ipam = "netbox"\n${NETBOX}vrf = 7\ntenant = "edge"\ntags = ["lbd"]\nca_file = "/ca.pem"\n`;
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  assert.deepEqual(parsed.value.warnings, []);
  assert.deepEqual(parsed.value.config.pools[0]?.rules, { externalIpam: 'netbox' });
  assert.deepEqual(parsed.value.config.externalIpams, [
    {
      name: 'netbox',
      type: 'netbox',
      url: 'https://netbox.example.com',
      owner: 'edge-1',
      tokenFile: '/etc/lbd/netbox.token',
      caFile: '/ca.pem',
      vrf: 7,
      tenant: 'edge',
      tags: ['lbd'],
    },
  ]);
});

test('parseConfig() accepts a URL with capital letters, spaces around it and a path', () => {
  const written = NETBOX.replace(/https.*(?=")/, ' HTTPS://NetBox.example.com/ipam// ');
  const parsed = parseConfig(`${POOL}ipam = "netbox"\n${written}`, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  assert.equal(parsed.value.config.externalIpams?.[0]?.url, 'https://netbox.example.com/ipam');
});

const CASES: readonly (readonly [text: string, problem: string])[] = [
  [
    `${POOL}ipam = "netbx"\n${NETBOX}`,
    'f:3: pool[0].ipam: expected "dhcp" or the name of an [[ipam]] ("netbox"), got "netbx"; did you mean "netbox"?',
  ],
  [`${POOL}ipam = "netbox"\n`, 'f:3: pool[0].ipam: expected "dhcp" or the name of an [[ipam]], got "netbox"'],
  [
    POOL + NETBOX + NETBOX,
    'f:10: ipam[1].name: expected a unique name, got "netbox", which is ipam[0].name on line 4 too',
  ],
  [
    POOL + NETBOX.replace(/token_file.*\n/, ''),
    'f:3: ipam[0].token_file: expected a file with the token for NetBox, got none',
  ],
  [
    POOL + NETBOX.replace('type = "netbox"', 'type = "http"\nvrf = 7'),
    'f:6: ipam[0].vrf: expected this key only with type = "netbox", got type = "http"',
  ],
  [
    `${POOL}ipam = "netbox"\n${NETBOX.replace('https:', 'http:')}`,
    'f:7: warning: ipam[0].url: expected https, got http: anyone on the path between this host and netbox.example.com can read the token in token_file',
  ],
];

const DHCP = `${POOL}ipam = "dhcp"\n`;

const DHCP_CASES: typeof CASES = [
  [
    DHCP.replace('192.0.2.0/24', '2001:db8::/64'),
    'f:2: pool[0].addresses[0]: expected IPv4 with ipam = "dhcp", got "2001:db8::/64"',
  ],
  [
    `${DHCP}multi = true\n`,
    'f:4: pool[0].multi: expected false with ipam = "dhcp", which leases one VIP per Service, got true',
  ],
  [
    `${DHCP}keep_released = "1h"\n`,
    'f:4: pool[0].keep_released: expected 0 with ipam = "dhcp", because the DHCP server controls released addresses, got "1h"',
  ],
  [
    `${POOL}max_leases = 4\n`,
    'f:3: pool[0].max_leases: has no effect without ipam = "dhcp" in the same pool',
  ],
];

test('parseConfig() accepts ipam = "dhcp" without an [[ipam]], and limits its leases', () => {
  const rulesOf = (text: string) => {
    const parsed = parseConfig(text, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok, JSON.stringify(parsed));
    assert.deepEqual(parsed.value.warnings, []);
    return parsed.value.config.pools[0]?.rules;
  };
  assert.deepEqual(rulesOf(DHCP), { maxLeases: 16 });
  assert.deepEqual(rulesOf(`${DHCP}max_leases = 40\n`), { maxLeases: 40 });
  // An [[ipam]] of this name is from before the word had this meaning.
  assert.deepEqual(rulesOf(DHCP + NETBOX.replace('"netbox"', '"dhcp"')), { externalIpam: 'dhcp' });
});

for (const [text, problem] of [...CASES, ...DHCP_CASES]) {
  test(`parseConfig() says: ${problem}`, () => assert.deepEqual(problems(text), [problem]));
}

test('parseConfig() does not warn about http to localhost', () => {
  for (const host of ['127.0.0.1:8000', '[::1]', 'localhost'])
    assert.deepEqual(
      problems(`${POOL}ipam = "netbox"\n${NETBOX.replace(/https.*(?=")/, `http://${host}/`)}`),
      [],
    );
});

test('parseConfig() rejects a URL that is not http or https, and one with a password, which it does not show', () => {
  for (const url of ['netbox.example.com', 'ftp://a', 'https://a/?b=c'])
    assert.equal(problems(POOL + NETBOX.replace(/https.*(?=")/, url)).length, 1, url);
  const [message = ''] = problems(POOL + NETBOX.replace('https://', 'https://admin:hidden@'));
  assert.match(message, /expected a URL without a password; use token_file/);
  assert.doesNotMatch(message, /hidden/);
  for (const url of ['admin:hidden@netbox.example.com', 'https://a/?token=hidden'])
    assert.match(problems(POOL + NETBOX.replace(/https.*(?=")/, url)).join(), /not shown because it may be/);
});
