import assert from 'node:assert/strict';
import { test } from 'node:test';
import { debianChangelog } from '../../../scripts/debian/changelog.ts';

const MARKDOWN = `# Changelog

## 0.2.0, unreleased

Read the notes first.

### Added

- The key \`one\`, whose description is so long that it needs a second line in both
  of the files.
- Another key.

### Changed

### Fixed

- A crash.

## 0.1.0, 2026-12-20

- The first release.
`;

test('debianChangelog() puts the items under their headings, and omits a heading without items', () => {
  assert.equal(
    debianChangelog({ markdown: MARKDOWN, version: '0.2.0~1', maintainer: 'A <a@example.org>', epoch: 0 }),
    `lbd (0.2.0~1) unstable; urgency=medium

  [ Added ]
  * The key one, whose description is so long that it needs a second line in
    both of the files.
  * Another key.

  [ Fixed ]
  * A crash.

 -- A <a@example.org>  Thu, 01 Jan 1970 00:00:00 +0000

lbd (0.1.0) unstable; urgency=medium

  * The first release.

 -- A <a@example.org>  Sun, 20 Dec 2026 12:00:00 +0000
`,
  );
});

test('debianChangelog() turns the rows of a table into items, so that no upgrade step is lost', () => {
  const markdown = `## 0.2.0, 2027-03-01

### Upgrade steps

- Run the check.

| If you use | Then |
|---|---|
| BGP | Set \`asn\` |
| | Wait |
`;
  assert.match(
    debianChangelog({ markdown, version: '0.2.0', maintainer: 'A <a@example.org>', epoch: 0 }),
    /\* Run the check\.\n {2}\* If you use: BGP\. Then: Set asn\.\n {2}\* Then: Wait\.\n\n/,
  );
});
