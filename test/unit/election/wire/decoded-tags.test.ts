import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { decodeTags, tagsOf } from '../../../../src/election/wire/member-tags.ts';
import { hashText } from '../../../../src/election/wire/rank.ts';

const RELEASED_TEXTS = {
  isUnreadyForAll: 'all addresses',
  isStopping: 'stopping',
  isStarting: 'routes starting',
  isRetired: 'retired',
  hasPeers: 'has bgp peers',
  hasExternalRouting: 'external routing',
  hasCiliumProxy: 'cilium proxy',
  hasForgetRequests: 'forgets',
  hasSilenceReports: 'silence',
  isVerificationOff: 'verifies nothing',
  ownsForNodes: 'spread owns for nodes',
};

test('decodeTags() sets exactly one field for each released tag', () => {
  for (const [field, text] of Object.entries(RELEASED_TEXTS)) {
    const entries = Object.entries(decodeTags([hashText(text)]));
    assert.deepEqual(
      entries.filter(([, value]) => value === true),
      [[field, true]],
    );
  }
  assert.equal(decodeTags([hashText('outage no-router')]).outage, 'no-router');
});

test('tagsOf() decodes a list once, and leaves unknown tags in it', () => {
  const unready = Object.freeze([hashText('a tag of a future version')]);
  assert.equal(tagsOf({ unready }), tagsOf({ unready }));
  assert.equal(tagsOf({ unready }).list, unready);
});

test('only the tag codecs search the list of tags', () => {
  const root = new URL('../../../../src/', import.meta.url);
  const search = /\bhasTag\(|\bhashes\??\.has\(|meta\.unready\??\.(includes|some|find)/;
  const files = globSync('**/*.ts', { cwd: root }).filter((file) => !file.endsWith('tags.ts'));
  assert.deepEqual(
    files.filter((file) => search.test(readFileSync(new URL(file, root), 'utf8'))),
    [],
  );
});
