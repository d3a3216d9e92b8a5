import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { renderConfig } from '../../../src/cli/render/render-config.ts';
import { parseConfigFiles } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { plainPaint } from '../../../src/lib/text/table.ts';

/** [bgp] as one table of a complete configuration. */

const POOL = '[[pool]]\naddresses = ["192.0.2.0/24"]\n';

/** The files are named a, b and so on. In the first one, the table begins on line 3. */
function parse(...texts: readonly string[]) {
  const files = texts.map((text, index) => ({
    file: 'abc'[index] ?? '',
    text: index === 0 ? POOL + text : text,
  }));
  return parseConfigFiles(files, { hostName: 'edge' });
}

function loaded(...texts: readonly string[]) {
  const parsed = parse(...texts);
  assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  return parsed.value;
}

function problems(...texts: readonly string[]): readonly string[] {
  const parsed = parse(...texts);
  return (parsed.ok ? parsed.value.warnings : parsed.error).map(formatProblem);
}

test('a configuration without [bgp] has no BGP', () => {
  assert.equal(loaded('').config.bgp, undefined);
  assert.equal(loaded('[bgp]\nasn = 64512\n[[bgp.peer]]\n').config.bgp?.peers.length, 1);
});

test('a drop-in adds peers and rules, and replaces other keys', () => {
  const main = '[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "tor"\n';
  const dropIn = '[bgp]\nasn = 64999\n[[bgp.peer]]\naddress = "192.0.2.1"\n[[bgp.advertise]]\nmed = 5\n';
  const { bgp } = loaded(main, dropIn).config;
  assert.deepEqual([bgp?.asn, bgp?.rules.length], [64_999, 1]);
  assert.deepEqual(
    bgp?.peers.map(({ name, address, localAsn }) => [name, address, localAsn]),
    [
      ['tor', undefined, 64_999],
      [undefined, '192.0.2.1', 64_999],
    ],
  );
  assert.deepEqual(loaded(main, '[bgp]\npeer = []\n').config.bgp?.peers, []);
});

test('a conflict between two files names both', () => {
  const peer = '[[bgp.peer]]\nname = "tor"\naddress = "192.0.2.1"\n';
  assert.deepEqual(problems(`[bgp]\nasn = 1\n${peer}`, `\n${peer}`), [
    'b:2: bgp.peer[0]: expected one peer for each address and source, got 192.0.2.1 again, which the peer on a:5 also uses: set a different source or hosts for each',
    'b:3: bgp.peer[0].name: expected a unique name, got "tor", which the peer on a:6 also uses',
  ]);
});

test('"lbctl config show" prints each peer and rule as an equivalent table', () => {
  const text =
    '[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "tor"\nbfd = "300ms"\n[[bgp.peer]]\ninterface = "eth*"\n';
  const { values, config } = loaded(text);
  const shown = renderConfig(
    { version: 1, files: ['a'], digest: '0', values: values(), waiting: [] },
    plainPaint,
  );
  assert.match(
    shown,
    /^\[bgp\]\nasn = 64512 +# a:4\n# router_id is not set\n\n\[\[bgp\.peer\]\]\nname = "tor" +# a:6\n/m,
  );
  const again = parseConfigFiles([{ file: 'shown', text: shown }], { hostName: 'edge' });
  assert.ok(again.ok);
  assert.deepEqual(again.value.config.bgp, config.bgp);
});

describe('a mistake in [bgp] is reported with its line and a correction', () => {
  const BGP = '[bgp]\nasn = 64512\n';
  for (const [text, ...expected] of [
    ['[bgp]\n', 'a:3: bgp.asn: expected a whole number from 1 to 4294967294, got nothing'],
    ['bgp.asn = 1\n', /a:3: pool\[0\]\.bgp: expected a known key/],
    ['[[bgp]]\nasn = 1\n', 'a:3: bgp: expected one table [bgp], got an array'],
    [
      '#[bgp]\n#asn = 1\n[[bgp.peer]]\n',
      'a:5: bgp.asn: expected a whole number from 1 to 4294967294, got nothing; line 3 with [bgp] is still a comment',
    ],
    [
      '[bgp]\nasn = 1\n#[[bgp.peer]]\nasn = 2\n',
      'a:6:1: expected each key and table once, got "bgp.asn" again; does it belong in [[bgp.peer]], whose line 5 is still a comment?',
    ],
    [
      `${BGP}[bgp.peer]\nname = "tor"\n`,
      'a:5: bgp.peer: expected [[bgp.peer]] with two brackets, got [bgp.peer]',
    ],
    [
      `${BGP}[bgp.peer]\nname = "a"\n[bgp.peer]\nname = "b"\n`,
      'a:7:1: expected each key and table once, got "bgp.peer" again; write each as [[bgp.peer]]',
    ],
    [
      `${BGP}[[bgp.peers]]\n`,
      'a:5: bgp.peers: expected a known key, got "peers"; did you mean [[bgp.peer]]?',
    ],
    [
      `${BGP}[[bgp.peer]]\nadress = "192.0.2.1"\n`,
      'a:6: bgp.peer[0].adress: expected a known key, got "adress"; did you mean "address"?',
    ],
    [
      `${BGP}hold_time = "9s"\n`,
      'a:5: bgp.hold_time: expected a known key, got "hold_time", which belongs in [[bgp.peer]]',
    ],
    [
      `${BGP}[[bgp.peer]]\naddress = "10.0.0.1, 10.0.0.2"\n`,
      /expected an address such as 10.0.0.1, got "10.0.0.1, 10.0.0.2"; write one \[\[bgp.peer\]\] for each$/,
    ],
    [
      `${BGP}[[bgp.peer]]\ninterface = "eth0,eth1"\n`,
      /expected the name of a network interface .*; write one \[\[bgp.peer\]\] for each$/,
    ],
    [`${BGP}[[bgp.peer]]\ninterface = "192.0.2.1"\n`, /expected the name of a network interface/],
    [
      `${BGP}[[bgp.peer]]\naddress = "fe80::1%eth0"\n`,
      /set interface = "eth0" instead of address, got "fe80::1%eth0"$/,
    ],
    [`${BGP}[[bgp.peer]]\nhosts = ["a,b"]\n`, /got "a,b"; write them as separate elements: \["a", "b"\]$/],
    [`${BGP}[[bgp.peer]]\nhosts = ["rack1\u2013*"]\n`, /it has the non-ASCII character U\+2013$/],
    [
      `${BGP}[[bgp.peer]]\npassword_file = "hunter2"\n`,
      /expected an absolute path, got something else, not shown/,
    ],
    [
      `${BGP}[[bgp.peer]]\n[[bgp.advertise]]\npools = ["Default"]\nmed = 1\n`,
      'a:7: bgp.advertise[0].pools[0]: expected the name of a pool, or a pattern that matches one, got "Default"; did you mean "default"?',
    ],
    // Both mistakes are reported together, so that the user edits the file only once.
    [
      `${BGP}[[bgp.peer]]\nport = 0\n[[bgp.peer]]\naddress = "::1"\n[[bgp.peer]]\naddress = "0::1"\n`,
      /^a:6: bgp.peer\[0\].port: /,
      /^a:9: bgp.peer\[2\]: expected one peer for each address and source/,
    ],
  ] as const) {
    test(JSON.stringify(text), () => {
      const found = problems(text);
      assert.equal(found.length, expected.length, found.join('\n'));
      for (const [index, message] of expected.entries()) {
        if (typeof message === 'string') assert.equal(found[index], message);
        else assert.match(found[index] ?? '', message);
      }
    });
  }
});
