import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  FIRST_CONTACT_MS,
  FirstContacts,
} from '../../../../../src/daemon/controllers/gossip/first-contacts.ts';
import type { Member, MemberName } from '../../../../../src/election/types.ts';
import { sentenceOf } from '../../../../../src/lib/log/log-sentence.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { metaWith } from '../../../../support/gossip-meta.ts';

function memberOf(name: string): Member {
  return { name: name as MemberName, incarnation: 1, state: 'alive', meta: metaWith(), since: instant(0) };
}

/** The log of an lbd whose previous process knew h2. */
function logAfterRestart() {
  const contacts = new FirstContacts([memberOf('h2')], instant(0));
  return (kind: 'joined' | 'returned' | 'died', member: string, atMs = 0) =>
    sentenceOf(`gossip.${kind}`, {
      member,
      ...contacts.fieldsOf({ kind, member: memberOf(member) }, instant(atMs)),
    });
}

test("a known member is neither back nor new when this host's lbd has restarted", () => {
  for (const kind of ['joined', 'returned'] as const)
    assert.equal(logAfterRestart()(kind, 'h2'), 'h2 is reachable after the restart of lbd on this host');
});

test('a member is back after a death that this lbd has seen, or after a long silence, and an unknown one has joined', () => {
  const log = logAfterRestart();
  log('died', 'h2');
  assert.equal(log('returned', 'h2'), 'h2 is back');
  assert.equal(log('joined', 'h3'), 'h3 has joined');
  assert.equal(logAfterRestart()('returned', 'h2', FIRST_CONTACT_MS), 'h2 is back');
});
