import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { it } from 'node:test';
import * as constants from '../../../src/nft/constants.ts';

const HEADERS = [
  'netfilter',
  'netlink',
  'netfilter/nfnetlink',
  'netfilter/nf_tables',
  'netfilter/nf_nat',
  'netfilter/nfnetlink_conntrack',
  'netfilter/nf_conntrack_common',
  'netfilter/nf_conntrack_tcp',
];

const compiler = process.env['CC'] ?? 'cc';
const skip = spawnSync(compiler, ['--version']).status === 0 ? false : `no C compiler "${compiler}"`;

it('each constant of netfilter has the value of the system headers', { skip }, () => {
  const source = [
    ...HEADERS.map((header) => `#include <linux/${header}.h>`),
    ...Object.entries(constants).map(
      ([name, value]) => `_Static_assert(${name} == ${value}, "${name} is not ${value}");`,
    ),
  ].join('\n');
  const result = spawnSync(compiler, ['-fsyntax-only', '-x', 'c', '-'], { input: source, encoding: 'utf8' });
  assert.equal(result.status, 0, result.stderr);
});
