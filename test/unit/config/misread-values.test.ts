/** Values that pass the schema with a meaning that the user may not intend. They must keep loading, with a warning or an error. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ConfigText, parseConfigFiles } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';

const POOL = '[[pool]]\naddresses = ["192.0.2.200-192.0.2.220"]\n';

function bgp(asn: string, rule = 'med = 1'): string {
  return `${POOL}[bgp]\nasn = ${asn}\n[[bgp.peer]]\naddress = "192.0.2.1"\n[[bgp.advertise]]\n${rule}\n`;
}

function load(...texts: readonly (string | ConfigText)[]) {
  const files = texts.map((text, index) => (typeof text === 'string' ? { file: `f${index}`, text } : text));
  const parsed = parseConfigFiles(files, { hostName: 'edge' });
  const problems = parsed.ok ? parsed.value.warnings : parsed.error;
  return { config: parsed.ok ? parsed.value.config : undefined, messages: problems.map(formatProblem) };
}

test('a float that equals a whole number keeps that value, and is an error if it has another meaning', () => {
  for (const [text, same, message] of [
    [
      bgp('64512', 'med = 1.000'),
      bgp('64512', 'med = 1'),
      'f0:8: bgp.advertise[0].med: expected a whole number, got 1.000, which lbd reads as 1; write 1 to keep that, or 1000 if the digits are grouped in thousands',
    ],
    [
      bgp('65000.0'),
      bgp('65000'),
      'f0:4: warning: bgp.asn: expected a whole number, got 65000.0, which lbd reads as 65000; write 65000 to keep that, or 4259840000 if it is in asdot notation',
    ],
    [
      bgp('64512', 'med=1e3 # slow'),
      bgp('64512', 'med = 1000'),
      'f0:8: warning: bgp.advertise[0].med: expected a whole number, got 1e3, which lbd reads as 1000; write 1000 to keep that',
    ],
  ] as const) {
    const { config } = load(same);
    assert.ok(config);
    assert.deepEqual(load(text), { config, messages: [message] });
  }
});

test('a float is reported where it is written, unless a later file overrides it', () => {
  const configMap = { file: 'map', text: bgp('64512.0'), isConfigMap: true } as const;
  const dropIn = 'pool = [{ name = "b", addresses = ["192.0.2.8/29"], max_per_namespace = 2.0 }]\n';
  const { config, messages } = load(configMap, '', dropIn);
  assert.equal(config?.pools.length, 2);
  assert.deepEqual(
    messages.map((message) => message.replace(/: expected.*/, '')),
    ['map:4: warning: bgp.asn', 'f2:1: warning: pool[0].max_per_namespace'],
  );
  assert.deepEqual(load(bgp('1.0'), '[bgp]\nasn = 64512\n').messages, []);
});

test('integers, and floats in comments, get no warning', () => {
  for (const asn of ['64_512', '0xfc00', '+64512', '64512 # asn = 1.0'])
    assert.deepEqual(load(bgp(asn)).messages, [], asn);
});

test('a refused float is shown as it is written, with each meaning', () => {
  for (const [text, ending] of [
    [bgp('1.10'), 'got 1.10; write 65546 if it is in asdot notation'],
    [
      bgp('64.512'),
      'got 64.512; write 64512 if the digits are grouped in thousands, or 4194816 if it is in asdot notation',
    ],
    [bgp('1.65536'), 'got 1.65536'],
    [bgp('64512', 'med = 1.10'), 'got 1.10'],
    [`${POOL}[gossip]\nlabel = 1.10\n`, 'got 1.10; did you mean "1.10"?'],
    [`${POOL}[gossip]\nkey_file = 1.10\n`, 'not shown because it may be a secret'],
  ] as const) {
    const { config, messages } = load(text);
    assert.equal(config, undefined);
    assert.ok(messages.length === 1 && messages[0]?.endsWith(ending), messages.join('\n'));
  }
});

test('a float below a deeply nested key does not overflow the stack', () => {
  assert.equal(load(`${'a.'.repeat(20_000)}a = 1.0\n`).config, undefined);
});

test('a range or a mistyped IP in seeds is an error, and a DNS name is not', () => {
  const withSeed = (seed: string) => load(`[gossip]\nseeds = ["192.0.2.1", "${seed}"]\n${POOL}`);
  for (const seed of [
    '192.0.2.11-192.0.2.13',
    '192.0.2.11-13',
    '192.0.2.11-13:7000',
    '192.0.2.x',
    '192.0.2.1l',
  ]) {
    const { config, messages } = withSeed(seed);
    assert.equal(config?.gossip?.seeds.length, 2, seed);
    assert.deepEqual(messages, [
      `f0:2: gossip.seeds[1]: expected one address or name, got "${seed}", which lbd looks up as a DNS name; write the address of each host as a separate element`,
    ]);
  }
  for (const seed of ['192.0.2.11:7000', '192-0-2-11', 'node1-3', '192.0.2.11-a.example.com', '1.2.3.lan'])
    assert.deepEqual(withSeed(seed).messages, [], seed);
});
