/** What a hint proposes is valid, and means what the user meant. Each test misspells a known value, and follows the hint. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseAddresses as parseAnswer } from '../../../src/cli/setup/addresses.ts';
import { formatDuration } from '../../../src/config/duration.ts';
import { parseConfig } from '../../../src/config/parse.ts';
import { misspeltAnnotation } from '../../../src/lib/annotation-names.ts';
import { parseAddresses, parseSelector } from '../../../src/lib/annotation-parsers.ts';
import { ANNOTATION_NAMES } from '../../../src/lib/annotations.ts';
import { type Labels, parseValidSelector, selects } from '../../../src/lib/label-selector.ts';
import { ok } from '../../../src/lib/result.ts';
import { fc, runs } from '../fast-check.ts';

const POOL = '[[pool]]\naddresses = ["192.0.2.1"]\n';
const PEER = `${POOL}[bgp]\nasn = 1\n[[bgp.peer]]\n`;

/** A configuration with `@` in place of one value. */
type Template = string;

function load(template: Template, value: string) {
  return parseConfig(`${template.replace('@', () => value)}\n`, 'f', { hostName: 'edge' });
}

/** Follows the hint for a refused value. Returns undefined if the message has none. */
function followHint(template: Template, written: string): string | undefined {
  const parsed = load(template, written);
  if (parsed.ok) return written;
  const message = parsed.error.find(({ severity }) => severity === 'error')?.message ?? '';
  const [, hint] = /; (.*)$/.exec(message.replaceAll(/, got "[^"]*"/g, '')) ?? [];
  if (hint === undefined) return undefined;
  const [, value, elements, number] =
    /^did you mean (.*)\?$|^write them as separate elements: \[(.*)\]$|^write (\d+) if [^,]*$/.exec(hint) ??
    [];
  return value ?? elements ?? number ?? assert.fail(`${written}: the hint proposes no value: ${message}`);
}

function assertHintMeans(template: Template, written: string, meant: string): void {
  const proposed = followHint(template, written);
  assert.ok(proposed !== undefined, `${written} gets no hint`);
  const [actual, expected] = [load(template, proposed), load(template, meant)];
  assert.ok(expected.ok, meant);
  assert.ok(actual.ok, `${written} led to ${proposed}, which is invalid`);
  assert.deepEqual(actual.value.config, expected.value.config, `${written} led to ${proposed}, not ${meant}`);
}

function dotted(address: number): string {
  return [24, 16, 8, 0].map((shift) => (address >>> shift) & 0xff).join('.');
}

/** A subnet in 10.0.0.0/8, and a way to write its mask after an address. */
const subnets = fc
  .tuple(
    fc.nat(0xff_ffff),
    fc.integer({ min: 16, max: 30 }),
    fc.constantFrom(' ', '/', ' / ', ' netmask ', ' mask '),
    fc.boolean(),
  )
  .map(([bits, length, separator, isWildcard]) => {
    const mask = -1 << (32 - length);
    const network = (0x0a00_0000 + bits) & mask;
    return {
      network: dotted(network),
      host: dotted(network + 1),
      prefix: `${dotted(network)}/${length}`,
      mask: `${separator}${dotted(isWildcard ? ~mask : mask)}`,
    };
  });

test('the hint for a subnet with a mask is the same subnet', async () => {
  await fc.assert(
    fc.property(subnets, ({ network, prefix, mask }) => {
      assertHintMeans('[[pool]]\naddresses = [@]', `"${network}${mask}"`, `"${prefix}"`);
      assertHintMeans('[[pool]]\naddresses = @', `"${network}${mask}"`, `["${prefix}"]`);
      assertHintMeans(
        '[[pool]]\naddresses = [@]',
        `"${network}${mask}, 192.0.2.1"`,
        `"${prefix}", "192.0.2.1"`,
      );
      assert.deepEqual(parseAnswer(`${network}${mask}`), ok([prefix]));
    }),
  );
});

test('the hint for a host with a mask is that host, and a subnet is never taken for a host', async () => {
  await fc.assert(
    fc.property(subnets, ({ host, network, prefix, mask }) => {
      for (const template of [`${PEER}address = @`, `${POOL}[gossip]\nseeds = [@]`]) {
        assertHintMeans(template, `"${host}${mask}"`, `"${host}"`);
        assert.equal(followHint(template, `"${prefix}"`), undefined);
        assert.equal(followHint(template, `"${network}${mask}"`), undefined);
      }
      const annotation = parseAddresses(`${host}${mask}`);
      assert.ok(
        !annotation.ok && annotation.error.endsWith(`; did you mean ${host}?`),
        JSON.stringify(annotation),
      );
    }),
  );
});

test('the hint for a range is the same range, and none proposes a range as a seed', async () => {
  const separators = fc.constantFrom(' to ', '..', '~');
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 200 }), separators, fc.boolean(), (first, separator, isShort) => {
      const written = `"10.0.0.${first}${separator}${isShort ? '' : '10.0.0.'}${first + 9}"`;
      assertHintMeans('[[pool]]\naddresses = [@]', written, `"10.0.0.${first}-10.0.0.${first + 9}"`);
      assert.equal(followHint(`${POOL}[gossip]\nseeds = [@]`, written), undefined);
    }),
  );
});

test('the hint for a duration is equally long', async () => {
  const units = fc.constantFrom(
    ...['m', ' min', ' Minutes'].map((word) => [word, 60] as const),
    ...['h', 'H', ' hours'].map((word) => [word, 3_600] as const),
    ...['d', ' days'].map((word) => [word, 86_400] as const),
  );
  const quarters = fc.integer({ min: 1, max: 100 });
  await fc.assert(
    fc.property(quarters, units, fc.constantFrom('.', ','), (count, [word, seconds], point) => {
      const amount = String(count / 4).replace('.', point);
      const meant = formatDuration((count / 4) * seconds * 1_000);
      assertHintMeans(`${POOL}keep_released = @`, `"${amount}${word}"`, `"${meant}"`);
      assertHintMeans(`${POOL}keep_released = @`, `"1h, ${count}m"`, `"${60 + count}m"`);
      assertHintMeans(`${POOL}keep_released = @`, `"${count * 1_000}ms"`, `"${count}s"`);
      assertHintMeans(
        `${PEER}address = "10.0.0.1"\nbfd = @`,
        `"0${point}${100 + count}s"`,
        `"${100 + count}ms"`,
      );
    }),
  );
});

test('a duration gets no hint if it is ambiguous, or would have to be rounded', () => {
  for (const written of ['"1,500s"', '"1.000s"', '"1.5s"', '"500ms"', '"0.0001s"', '"1 5h"'])
    assert.equal(followHint(`${POOL}keep_released = @`, written), undefined, written);
});

test('the hint for an ASN in asdot notation, or for grouped digits, is the same number', async () => {
  const asdot = fc.tuple(fc.integer({ min: 1_000, max: 65_534 }), fc.integer({ min: 1, max: 65_535 }));
  await fc.assert(
    fc.property(asdot, fc.constantFrom('@', '"@"', '"AS@"'), ([high, low], form) => {
      const written = form.replace('@', `${high}.${low}`);
      assertHintMeans(`${PEER}address = "10.0.0.1"\nasn = @`, written, String(high * 65_536 + low));
    }),
  );
  await fc.assert(
    fc.property(
      fc.integer({ min: 1_000, max: 2_000_000_000 }),
      fc.constantFrom('.', ',', ' '),
      (med, mark) => {
        const written = `"${med.toLocaleString('en').replaceAll(',', mark)}"`;
        assertHintMeans(`${PEER}address = "10.0.0.1"\n[[bgp.advertise]]\nmed = @`, written, String(med));
      },
    ),
  );
});

const ZONES = ['a', 'b', 'c', 'd'];
const NODES: readonly Labels[] = ZONES.flatMap((zone) => ['ssd', 'hdd'].map((disk) => ({ zone, disk })));

/** The selectors that the hints for an annotation and for a pool propose. */
function selectorHints(written: string): readonly (string | undefined)[] {
  const annotation = parseSelector(written);
  assert.ok(!annotation.ok, written);
  return [
    /^expected a label selector such as "([^"]*)"/.exec(annotation.error)?.[1],
    followHint(`${POOL}node_selector = @`, `"${written}"`)?.slice(1, -1),
  ];
}

test('the hint for a selector selects the nodes that were meant', async () => {
  const zoneLists = fc.shuffledSubarray(ZONES, { minLength: 2 });
  const separators = fc.constantFrom(';', '; ', ' ', ' and ', ' && ');
  await fc.assert(
    fc.property(zoneLists, separators, fc.constantFrom('=', '==', ': '), (zones, separator, equals) => {
      const each = zones.map((zone) => `zone${equals}${zone}`);
      const anyZone = `zone in (${zones.join()})`;
      for (const [parts, meant, needsHint] of [
        [each, anyZone, true],
        [zones.map((zone) => `zone!=${zone}`), `zone notin (${zones.join()})`, true],
        [[each[0], 'disk=ssd'], `zone=${zones[0]},disk=ssd`, true],
        [[each[0], ...zones.slice(1)], anyZone, false],
        [[...each, 'disk=ssd'], `${anyZone},disk=ssd`, false],
      ] as const) {
        const written = parts.join(separator);
        const selected = (selector: string) =>
          NODES.filter((node) => selects(parseValidSelector(selector), node));
        for (const hint of selectorHints(written)) {
          if (hint === undefined) assert.ok(!needsHint, `${written} gets no hint`);
          else assert.deepEqual(selected(hint), selected(meant), `${written} led to ${hint}`);
        }
      }
      assertHintMeans(
        `${POOL}prefer_nodes = @`,
        `"${each.join(';')}"`,
        JSON.stringify(zones.map((zone) => `zone=${zone}`)),
      );
    }),
  );
});

test('the hint for an annotation that lacks letters is that annotation', () => {
  const withoutOneLetter = (word: string) =>
    [...word].map((_, index) => word.slice(0, index) + word.slice(index + 1));
  for (const name of ANNOTATION_NAMES) {
    const shortName = name.replace('lbd.io/', '');
    const singular = shortName.replace(/(?<=ss)es$|(?<!s)s$/, '');
    // Without its first letter, "address" is as close to "egress" as to "addresses".
    for (const typo of [...withoutOneLetter(shortName), ...withoutOneLetter(singular).slice(1)]) {
      const message = misspeltAnnotation({ annotations: { [`lbd.io/${typo}`]: '' } });
      assert.ok(message?.endsWith(`did you mean ${name}?`), `${typo}: ${message}`);
    }
  }
});

test('whatever is written, the value that a hint proposes is not refused in turn', async () => {
  const templates = fc.constantFrom(
    ...['keep_released', 'node_selector', 'prefer_nodes', 'max_per_namespace'].map(
      (key) => `${POOL}${key} = @`,
    ),
    ...['asn', 'hold_time', 'bfd', 'source'].map((key) => `${PEER}address = "10.0.0.1"\n${key} = @`),
    ...['seeds = [@]', 'seeds = @', 'allow = [@]', 'port = @'].map((line) => `${POOL}[gossip]\n${line}`),
  );
  const words = fc.constantFrom(
    '10.0.0.0',
    '10.0.0.9',
    '255.255.255.0',
    '1',
    '24',
    '500',
    '5h',
    '30s',
    'a',
    'zone=a',
    'zone=b',
  );
  const marks = fc.constantFrom(' ', ',', '.', ';', '-', '/', ':');
  await fc.assert(
    fc.property(templates, words, marks, words, (template, left, mark, right) => {
      const parsed = load(template, `"${left}${mark}${right}"`);
      const proposed = parsed.ok
        ? undefined
        : /; did you mean (.*)\?$/.exec(parsed.error[0]?.message ?? '')?.[1];
      if (proposed !== undefined) assert.ok(load(template, proposed).ok, `${template}: ${proposed}`);
    }),
    { numRuns: runs(1_500) },
  );
});
