import { globSync, readFileSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { MANAGED_BY_LBD } from '../../iface/netfilter/nft-table.ts';
import { errorText } from '../../lib/errors.ts';
import { type Remark, type Section, unseen, warning } from './check-report.ts';
import { runSystemProgram } from './system-program.ts';

/**
 * Finds copies of lbd's nftables tables in the files that nftables.service loads. If one line fails, nft rejects the whole ruleset
 * and the host boots without a firewall. Most copies are harmless (ADR 21); this reports the rest, and an nft too old to load any.
 */

/** The main nftables file on Debian, Ubuntu and Arch; on Fedora and RHEL; and on openSUSE. */
const FIRST_FILES = ['/etc/nftables.conf', '/etc/sysconfig/nftables.conf', '/etc/nftables/rules/main.nft'];
/** nft's search path for relative includes. Since 1.1.0, it first searches the directory of the main file. */
const INCLUDE_DIRECTORY = '/etc';

/** Older nft versions may not support `flags owner`. 0.9.8 prints it as `flags ,`. */
const NFT_VERSION_MIN = '1.0.2';

/** Beyond these limits, the report names the file that was not read. */
export const FILES_MAX = 256;
export const FILE_BYTES_MAX = 64 * 1024 * 1024;

/** Matches one of lbd's tables in nft's output format, possibly indented. */
const TABLE =
  /^(?<indent>[ \t]*)table (?<name>(?:ip6?|netdev|inet(?= lbd-api )) lbd[\w-]*) +\{ *(?:#.*)?\r?\n[\s\S]*?^\k<indent>\}/gm;
const INCLUDE = /^[^#"\n]*\binclude[ \t]+"(?<pattern>[^"\n]+)"/gm;
/** Distinguishes an older lbd's table from an administrator's table of the same name, even if `flags owner` was deleted. */
const OF_OLDER_VERSION =
  /^\s*flags owner\b|^\s*(?:set|map|chain) (?:last-host|lone-hosts|addresses-v4|left-out|own-address|to-aggregate|choose-1) \{/m;
/** Matches the untyped integer keys of lbd 0.2.0 and earlier, which nft 1.0.2 prints but cannot load. */
const UNTYPED_KEY = /\bjhash @th,\d+,\d+ \. |\[invalid type\]|^\s*type 0\b/m;
const DEVICE = /\bhook ingress devices? (?:= \{ )?"?(?<name>[^"\s]+)/g;

type Copy = { readonly name: string; readonly text: string; readonly isIndented: boolean };

export function checkSavedFirewall(
  firstFiles: readonly string[] = FIRST_FILES,
  includeDirectory = INCLUDE_DIRECTORY,
  run = runSystemProgram,
): Section {
  const printed = run('nft', ['--version']);
  const nft = printed?.ok ? /^nftables v(\d+(?:\.\d+)+)/.exec(printed.value)?.[1] : undefined;
  const remarks: Remark[] = [];
  if (againstMinimum(nft) < 0)
    remarks.push(
      warning(
        `nft ${nft} is too old for lbd's tables: a firewall that is saved with "nft list ruleset" while lbd runs may not load, and the host ` +
          `then boots without it. Upgrade nftables to ${NFT_VERSION_MIN} or later, or leave lbd's tables out when you save: ` +
          `nft list ruleset | sed '/^table .* lbd.*  {/,/^}/d'`,
      ),
    );
  // Iterating a Map also visits the includes that the loop adds, each once.
  const files = new Map(firstFiles.map((file) => [file, [dirname(file), includeDirectory]]));
  let count = 0;
  for (const [file, directories] of files) {
    if (++count > FILES_MAX) {
      remarks.push(notRead(file, `lbd reads at most ${FILES_MAX} files`));
      break;
    }
    const text = read(file);
    if (typeof text !== 'string') remarks.push(text);
    else {
      remarks.push(...remarksOn(file, copiesIn(text), nft));
      for (const included of includesOf(text, directories)) files.set(included, directories);
    }
  }
  return { title: 'Saved firewall', remarks };
}

/** Compares an nft version with `MIN_NFT_VERSION`: negative if older, 0 if equal. An unknown version counts as newer. */
function againstMinimum(nft: string | undefined): number {
  if (nft === undefined) return 1;
  const parts = nft.split('.').map(Number);
  const differences = NFT_VERSION_MIN.split('.').map((part, at) => (parts[at] ?? 0) - Number(part));
  return differences.find((difference) => difference !== 0) ?? 0;
}

/** Returns a file's text, or a remark if it is unreadable. A missing or special file counts as empty. */
function read(file: string): string | Remark {
  try {
    const stats = statSync(file, { throwIfNoEntry: false });
    if (stats?.isFile() !== true) return '';
    if (stats.size > FILE_BYTES_MAX) return notRead(file, `it has more than ${FILE_BYTES_MAX >> 20} MiB`);
    return readFileSync(file, 'utf8');
  } catch (error) {
    return notRead(file, errorText(error));
  }
}

function notRead(file: string, reason: string): Remark {
  return unseen(`whether ${file} has a copy of lbd's nftables rules: ${reason}`);
}

function includesOf(text: string, directories: readonly string[]): readonly string[] {
  return [...text.matchAll(INCLUDE)].flatMap(({ groups: { pattern = '' } = {} }) =>
    // nft resolves "./" in its working directory, which is / for a service.
    (pattern.startsWith('./') ? ['/'] : directories).flatMap((directory) => {
      const path = resolve(directory, pattern);
      // Glob only real patterns, because `globSync` silently skips files in unreadable directories.
      return /[*?[]/.test(pattern) ? globSync(path).sort() : [path];
    }),
  );
}

function copiesIn(text: string): readonly Copy[] {
  return [...text.matchAll(TABLE)]
    .map(({ 0: text, groups: { name = '', indent = '' } = {} }) => ({
      name,
      text,
      isIndented: indent !== '',
    }))
    .filter(({ text }) => text.includes(MANAGED_BY_LBD) || OF_OLDER_VERSION.test(text));
}

function remarksOn(file: string, copies: readonly Copy[], nft: string | undefined): readonly Remark[] {
  const older = copies.filter(({ text }) => !text.includes(MANAGED_BY_LBD));
  if (older.length > 0) {
    const effect = older.every(({ text }) => /^\s*flags owner\b/m.test(text))
      ? 'nft may refuse the whole file, and the host then boots without its firewall.'
      : 'nft either refuses the whole file, or loads outdated rules that misdirect traffic to VIPs.';
    return [
      warning(
        `${file} has nftables rules that an older version of lbd wrote. ${effect} ${remedy(file, copies)}`,
      ),
    ];
  }
  const age = againstMinimum(nft);
  if (copies.some(({ text }) => age < 0 || (age === 0 && UNTYPED_KEY.test(text))))
    return [
      warning(
        `${file} has a copy of lbd's nftables rules that nft ${nft} cannot load. The host then boots without its firewall. ${remedy(file, copies)}`,
      ),
    ];
  const hooked = copies.filter(({ name }) => name.startsWith('netdev '));
  const nics = new Set(
    hooked.flatMap(({ text }) => [...text.matchAll(DEVICE)].map(({ groups }) => groups?.['name'])),
  );
  if (nics.size === 0) return [];
  return [
    warning(
      `${file} has lbd's nftables rules for ${[...nics].join(', ')}. If such an interface is missing, as a bond or a VLAN at boot ` +
        `or the bridge port of a stopped VM, nft may refuse the whole file, and the host then boots without its firewall. ${remedy(file, hooked)}`,
    ),
  ];
}

function remedy(file: string, copies: readonly Copy[]): string {
  const names = [...new Set(copies.map(({ name }) => name))];
  const what = `lbd does not need the copy. Delete ${names.map((name) => `"table ${name}"`).join(', ')} from the file`;
  // The sed command below works only on unindented tables, as nft prints them.
  if (copies.some(({ isIndented }) => isIndented)) return `${what}.`;
  const path = `'${file.replaceAll("'", `'\\''`)}'`;
  return `${what}: sed -i --follow-symlinks -E '/^table (${names.join('|')}) +\\{/,/^\\}/d' ${path}`;
}
