import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { TIMING_KEYS } from '../../../src/config/schema/gossip-schema.ts';
import { detectionMs } from '../../../src/election/failure-detector/detector-timing.ts';
import { type ElectionSettings, PROFILES } from '../../../src/election/settings.ts';
import { FAILOVER_PROBING_MS } from '../../../src/iface/probing/failover-probe-group.ts';

/** Compares the settings and times in the documentation with the code. */

const TIMING = read('high-availability.md');

function read(page: string): string {
  return readFileSync(new URL(`../../../docs/${page}`, import.meta.url), 'utf8');
}

test('docs/high-availability.md explains for every setting what a higher and a lower value do', () => {
  const rows = TIMING.slice(TIMING.indexOf('| Setting | Higher | Lower |')).split('\n\n', 1)[0] ?? '';
  const named = rows.split('\n').flatMap((row) => row.split(' | ', 1)[0]?.match(/(?<=`)[a-z_]+(?=`)/g) ?? []);
  assert.deepEqual(named.sort(), Object.keys(TIMING_KEYS).sort());
});

test('docs/high-availability.md lists the times of the profiles that the formulas give', () => {
  const formulas: readonly (readonly [string, (settings: ElectionSettings) => number])[] = [
    ['detection', detectionMs],
    [
      'failover',
      (settings) => Math.max(detectionMs(settings) + FAILOVER_PROBING_MS, settings.takeoverFloorMs),
    ],
    ['pause detected', ({ heartbeatMs, overrunMs }) => heartbeatMs + overrunMs],
  ];
  for (const [name, formula] of formulas) {
    const { lan, fast, wan } = PROFILES;
    assert.deepEqual(timesOf(name), [lan, fast, wan].map(formula), name);
  }
});

/** Times of the profiles lan, fast and wan, in ms: the first ones from the line on that begins with `name`. */
function timesOf(name: string): readonly number[] {
  const times = new RegExp(`^${name} +=[^]*?lan ([\\d.]+ m?s) +fast ([\\d.]+ m?s) +wan ([\\d.]+ m?s)$`, 'm');
  const [, ...texts] = times.exec(TIMING) ?? [];
  return texts.map((text) => Number.parseFloat(text) * (text.endsWith(' ms') ? 1 : 1_000));
}

test('docs/design/failover.md explains heartbeats and isolation with the times of the profile lan', () => {
  const { heartbeatMs, inquiryMs, isolationMs, takeoverFloorMs } = PROFILES.lan;
  const sentences = [
    `a heartbeat every ${heartbeatMs} ms`,
    `directly and through other members, for ${inquiryMs} ms`,
    `receives nothing for ${isolationMs} ms releases its VIPs`,
    `only when no host has heard from the owner for ${takeoverFloorMs} ms`,
  ];
  const text = read('design/failover.md').replaceAll('\n', ' ');
  for (const sentence of sentences) assert.ok(text.includes(sentence), sentence);
});
