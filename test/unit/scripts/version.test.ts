import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { type Commit, semanticVersion, treeVersion, versionOf } from '../../../scripts/version.ts';
import { skipWithout } from '../../artifacts/support/built.ts';
import { IS_TEST_ALL } from '../../support/level.ts';

const COMMIT: Commit = { hash: 'f07af1c8d2', epoch: Date.UTC(2026, 11, 22, 0, 15, 0) / 1_000 };
const LATER: Commit = { hash: '0123456789', epoch: COMMIT.epoch + 1 };

function changelog(state: string): string {
  return `# Changelog\n\n## 0.2.0, ${state}\n\n- News.\n\n## 0.1.0, 2026-12-20\n`;
}

test('versionOf() has the time and the commit until the version is released', () => {
  assert.equal(
    versionOf('0.2.0', changelog('unreleased'), () => COMMIT),
    '0.2.0~20261222001500.gf07af1c',
  );
  assert.equal(
    versionOf('0.2.0', changelog('2027-03-01'), () => COMMIT),
    '0.2.0',
  );
  assert.equal(
    versionOf('0.2.0', changelog('unreleased'), () => undefined),
    '0.2.0~0',
  );
});

test('versionOf() refuses a package.json that differs from the newest section of the changelog', () => {
  assert.throws(
    () => versionOf('0.3.0', changelog('unreleased'), () => COMMIT),
    /package\.json has version 0\.3\.0, and CHANGELOG\.md begins with "0\.2\.0"/,
  );
  assert.match(treeVersion(), /^\d+\.\d+\.\d+/, 'of this tree');
});

/** Pairs of versions, each with the one that follows it: of commits by time, between two releases. */
function successions(): readonly (readonly [string, string])[] {
  const of = (commit: Commit) => versionOf('0.2.0', changelog('unreleased'), () => commit);
  const order = ['0.1.0', '0.1.1', of(COMMIT), of(LATER), '0.2.0'];
  return order.slice(1).map((version, index) => [order[index] ?? '', version]);
}

test('dpkg orders the versions of commits by time, between two releases', () => {
  for (const [before, after] of successions())
    execFileSync('dpkg', ['--compare-versions', before, 'lt', after]);
});

if (IS_TEST_ALL)
  test('rpm orders them in the same way', { skip: skipWithout('rpm') }, () => {
    for (const [before, after] of successions()) {
      const compared = `%{lua:print(rpm.vercmp('${before}', '${after}'))}`;
      assert.equal(execFileSync('rpm', ['--eval', compared], { encoding: 'utf8' }).trim(), '-1', after);
    }
  });

test('semanticVersion() gives a version that is both SemVer and an image tag, or throws', () => {
  assert.deepEqual(['0.3.0', '0.3.0~0', '0.3.0~20261222001500.g0123456'].map(semanticVersion), [
    '0.3.0',
    '0.3.0-0',
    '0.3.0-20261222001500.g0123456',
  ]);
  for (const version of ['0.3', '0.3.0+local', '1:0.3.0', '0.3.0~', '0.3.0~a~b'])
    assert.throws(() => semanticVersion(version), /expected a version such as 1\.2\.3/);
});
