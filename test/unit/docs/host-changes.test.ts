import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { test } from 'node:test';
import { DEFAULT_SECTIONS } from '../../support/host-changes/compare.ts';
import { describes, LISTED, SECTIONS } from '../../support/host-changes/page.ts';
import { SITUATIONS } from '../../support/host-changes/situations.ts';
import { ROOT } from './pages.ts';

test('the reference of host changes begins with the defaults, and a lab shows each other section', () => {
  const sections = [...SECTIONS.keys()];
  assert.deepEqual(sections.slice(0, DEFAULT_SECTIONS.length), DEFAULT_SECTIONS);
  const shown = Object.values(SITUATIONS).flatMap(({ shows }) => shows);
  assert.deepEqual(new Set([...DEFAULT_SECTIONS, ...shown]), new Set(sections));
});

test('each feature has a lab that compares the kernel with the reference', () => {
  const names = Object.keys(SITUATIONS).join();
  assert.deepEqual(
    readdirSync(`${ROOT}/src/features`).filter((folder) => !names.includes(folder)),
    // These change nothing in the kernel by themselves.
    ['common', 'cordon', 'service-probe'],
  );
});

test('each section of host changes lists objects, what turns them off, and what software they meet', () => {
  for (const [name, text] of SECTIONS) {
    assert.ok(
      LISTED.some(({ section }) => section === name),
      name,
    );
    assert.match(text, /\*\*To turn it off:\*\* .*\*\*Other software:\*\* /s, name);
  }
  assert.match(SECTIONS.get('Return paths') ?? '', /Antrea.*wg-quick/s);
});

test('the placeholders of the reference match nothing unrelated', () => {
  for (const [kind, text] of [
    ['Address', '10.77.0.201 dev eth0'],
    ['Address', '10.77.0.200 dev lo'],
    ['Route', 'table 108'],
    ['Rule', '108'],
    ['nftables table', 'ip lbd-new'],
    ['Sysctl', 'net.ipv4.conf.all.arp_ignore=1'],
    ['Port', 'TCP 179'],
  ] as const)
    assert.deepEqual(
      LISTED.filter((entry) => describes(entry, { kind, text }, ['10.77.0.200'])),
      [],
    );
});
