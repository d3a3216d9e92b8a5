import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HOST_NAME } from '../../../../src/config/schema/schema.ts';
import { parseState } from '../../../../src/election/io/state-file.ts';
import type { MemberMeta, MemberName } from '../../../../src/election/types.ts';
import { FieldReader } from '../../../../src/election/wire/codec-fields.ts';
import { encodeMeta, readMeta } from '../../../../src/election/wire/codec-meta.ts';
import { decodeReportFrame, encodeReportFrame } from '../../../../src/election/wire/report-frame.ts';
import { isPlainName } from '../../../../src/lib/text/plain-name.ts';
import { metaWith } from '../../../support/gossip-meta.ts';
import { fc } from '../../fast-check.ts';

/** `host.name` in 0.8.0. Its Node's name was that in lower case, or a DNS subdomain, which is a special case. */
const RELEASED_HOST_NAME = /^[A-Za-z0-9](?:[-_.A-Za-z0-9]{0,251}[A-Za-z0-9])?$/;
const UNSAFE = ['a;id', 'a$(id)', 'a`id`', "a'b", 'a|b', '-oLogLevel', 'root@a', '~a', 'a*'];

function acceptsSender(name: string): boolean {
  const frame = encodeReportFrame({ from: name as MemberName, body: new Uint8Array() });
  return decodeReportFrame(frame)?.from === name;
}

function acceptsMeta(fields: Partial<MemberMeta>): boolean {
  const reader = new FieldReader(encodeMeta({ ...metaWith({}), ...fields }));
  readMeta(reader);
  return reader.malformed === undefined;
}

test('gossip accepts every name that a host of this or the last release can have', async () => {
  const examples: [string][] = [['7'], ['Edge_1.Example.COM'], ['10.0.0.11'], ['a..-_b'], ['n'.repeat(253)]];
  for (const pattern of [HOST_NAME, RELEASED_HOST_NAME]) {
    const isAccepted = (name: string) =>
      isPlainName(name) && acceptsMeta({ node: name.toLowerCase() }) && acceptsSender(name.slice(0, 63));
    await fc.assert(fc.property(fc.stringMatching(pattern), isAccepted), { examples });
  }
});

test('gossip rejects a name that a shell or ssh would interpret', () => {
  assert.deepEqual(UNSAFE.filter(acceptsSender), []);
  assert.deepEqual(
    UNSAFE.filter((node) => acceptsMeta({ node })),
    [],
  );
  assert.deepEqual(
    UNSAFE.filter((pool) => acceptsMeta({ pools: [pool] })),
    [],
  );
});

test('such a name in stored state is skipped, because other hosts would reject the messages that carry it', () => {
  const claims = [...UNSAFE, 'Edge_1'].map((owner, index) => [`192.0.2.${index}`, owner, 1]);
  const state = parseState(JSON.stringify({ format: 1, incarnation: 1, claims }));
  assert.deepEqual(
    state.claims.map(({ owner }) => owner),
    ['Edge_1'],
  );
});
