import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  checkSavedFirewall,
  FILE_BYTES_MAX,
  FILES_MAX,
} from '../../../../src/cli/check/check-saved-firewall.ts';

const FIREWALL = 'table inet filter {\n\tchain input {\n\t\ttcp dport 10250 drop\n\t}\n}\n';
const OLDER =
  'table ip lbd { # progname lbd\n\tflags owner\n\n\tmap last-host {\n\t\ttype ipv4_addr . iface_index : ipv4_addr\n\t}\n}\n';
const COMMENT = '\tflags owner\n\tcomment "managed by lbd"; flags dormant # applies only to a saved copy"\n';
const PRESENT = `table ip lbd  { # progname lbd\n${COMMENT}\tmap last-host {\n\t}\n}\n`;
const SPREAD = `table netdev lbd  { # progname lbd\n${COMMENT}\tchain nic-2 {\n\t\ttype filter hook ingress device "bond0" priority filter; policy accept;\n\t}\n}\n`;

/** Writes the files below a new directory, which stands for /etc and for `$` in their texts. The first one is the firewall. */
function etc(t: TestContext, files: Readonly<Record<string, string>>) {
  const root = mkdtempSync(join(tmpdir(), 'lbd-saved-'));
  t.after(() => rmSync(root, { recursive: true }));
  const paths = Object.entries(files).map(([name, text]) => {
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), text.replaceAll('$', root));
    return join(root, name);
  });
  const remarks = () => checkSavedFirewall([join(root, 'missing'), ...paths.slice(0, 1)], root).remarks;
  const lines = () => remarks().map(({ severity, text }) => `${severity}: ${text.replaceAll(root, '')}`);
  const fix = () => execFileSync('sh', ['-c', /sed -i .*/.exec(remarks()[0]?.text ?? '')?.[0] ?? 'false']);
  return { paths, lines, fix };
}

test('harmless copies and the own tables of an administrator are not reported', (t) => {
  const own = 'table ip lbd-ports {\n\tchain input {\n\t}\n}\ntable ip lbd { chain input { }; }\n';
  const commented = OLDER.replaceAll(/^/gm, '# ');
  assert.deepEqual(etc(t, { 'nftables.conf': `${FIREWALL}${own}${PRESENT}${commented}` }).lines(), []);
});

test('the copy of an older version is reported, with a command that deletes only lbd’s tables', (t) => {
  const own = 'table inet lbd {\n\tchain input {\n\t}\n}\n';
  const text = `${OLDER}${FIREWALL}${OLDER.replace('ip lbd', 'ip6 lbd-egress')}${own}`;
  const { paths, lines, fix } = etc(t, { "it's saved.conf": text });
  assert.match(
    lines().join('\n'),
    /^warning: \/it's saved.conf has nftables rules that an older version .* boots without its firewall\..* Delete "table ip lbd", "table ip6 lbd-egress" from/,
  );
  fix();
  assert.equal(readFileSync(paths[0] ?? '', 'utf8'), `${FIREWALL}${own}`);
});

test('a copy without "flags owner" would stay in the kernel', (t) => {
  const { lines } = etc(t, { 'nftables.conf': OLDER.replace('\tflags owner\n', '') });
  assert.match(lines().join(), /loads outdated rules/);
});

test('a copy that needs an interface at boot is reported', (t) => {
  const { paths, lines, fix } = etc(t, { 'nftables.conf': `${PRESENT}${SPREAD}${FIREWALL}` });
  assert.match(lines().join(), /^warning: .* rules for bond0\. .* Delete "table netdev lbd" from/);
  fix();
  assert.equal(readFileSync(paths[0] ?? '', 'utf8'), `${PRESENT}${FIREWALL}`);
});

test('an indented copy gets no command, which would not find it', (t) => {
  const { lines } = etc(t, { 'nftables.conf': OLDER.replaceAll(/^/gm, '  ') });
  assert.match(lines().join(), /Delete "table ip lbd" from the file\.$/);
});

test('includes are followed: absolute, relative, with wildcards and in a cycle, but not in a comment', (t) => {
  const { lines } = etc(t, {
    'sysconfig/nftables.conf':
      'flush ruleset; include "$/d/*.nft"\ninclude "near.nft"\n# include "$/off.nft"\ninclude "$/none.nft"\ninclude "$/d"\n',
    'sysconfig/near.nft': OLDER,
    'd/a.nft': `include "far.nft"\ninclude "$/sysconfig/nftables.conf"\n${OLDER}`,
    'd/b.txt': OLDER,
    'far.nft': OLDER,
    'off.nft': OLDER,
  });
  const files = lines().map((line) => line.split(' ')[1]);
  assert.deepEqual(files, ['/d/a.nft', '/sysconfig/near.nft', '/far.nft']);
});

test('what is beyond the limits is reported as not seen', (t) => {
  const many = Array.from({ length: FILES_MAX }, (_, index) => [`d/${index}`, '']);
  const { paths, lines } = etc(t, { 'nftables.conf': 'include "$/d/*"\n', ...Object.fromEntries(many) });
  truncateSync(paths[1] ?? '', FILE_BYTES_MAX + 1);
  assert.match(
    lines().join('\n'),
    /^unseen: whether \/d\/0 .* more than 64 MiB\nunseen: .* at most 256 files$/,
  );
});
