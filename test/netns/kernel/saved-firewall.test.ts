import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { getCallSites } from 'node:util';
import { checkSavedFirewall } from '../../../src/cli/check/check-saved-firewall.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { NFT_MSG_NEWRULE } from '../../../src/nft/constants.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { rulesetObjects } from '../../support/host-changes/kernel-state.ts';
import { describes, LISTED } from '../../support/host-changes/page.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { containerTables, type Nic, sampleTables } from '../../support/nft-samples.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, ip, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const ROOT = join(import.meta.dirname, '../../..');
const FIREWALL =
  'table inet filter { chain input { type filter hook input priority 0; tcp dport 10250 drop; }; }';
/** To nft, the second name begins with a number, and the third is a keyword. */
const NICS: readonly [Nic, ...Nic[]] = [
  { name: 'bond0.10', ifIndex: 200 as IfIndex },
  { name: '10g0', ifIndex: 201 as IfIndex },
  { name: 'bridge', ifIndex: 202 as IfIndex },
];
const ADD_NICS = NICS.map(({ name, ifIndex }) => `link add name ${name} index ${ifIndex} type bridge`);

const PROGRAMS = [
  { title: 'the nft of this machine', nft: 'nft', skip: SKIP },
  ...(IS_TEST_ALL ? ['bookworm', 'trixie'] : []).map((suite) => {
    const nft = join(ROOT, '.cache/nft', suite, 'nft');
    const skip = SKIP || (!existsSync(nft) && `needs scripts/unpack-nft.sh ${suite}`);
    return { title: `the nft of Debian ${suite}`, nft, skip };
  }),
  // Debian has no package of the oldest supported version, 1.0.2.
  ...(process.env['NFT'] ? [{ title: process.env['NFT'], nft: process.env['NFT'], skip: SKIP }] : []),
];

/** The fields that have a type in nft 1.0.2. Others, such as `ip ttl`, `numgen` and `@th,0,8`, are plain integers. */
const TYPED =
  '(?:(?:ct original )?ip6? [sd]addr|(?:tcp|udp|th) [sd]port|ct original proto-dst|ip protocol|meta (?:l4proto|mark)|[io]if)';
/** A dot without such a field on both sides. An operation has the type of its left operand. */
const UNTYPED_CONCATENATION = new RegExp(`(?<!\\b${TYPED}(?: [&^|] \\w+)?) \\. | \\. (?!${TYPED}\\b)`);

/** The samples, and the rules that the table `lbd` has only in an unprivileged container. */
function* allRules() {
  yield* sampleTables(NICS);
  yield* containerTables().filter(({ type }) => type === NFT_MSG_NEWRULE);
}

test('test/support/nft-samples.ts reaches each line of lbd that makes a rule', (t) => {
  const reached = new Set<string>();
  // A module's function cannot be mocked, but `rule()` calls this method.
  const { flat } = Array.prototype;
  t.after(() => Object.assign(Array.prototype, { flat }));
  Array.prototype.flat = function (this: unknown[], depth?: number) {
    const [, inner, caller] = getCallSites(3);
    if (inner?.functionName === 'rule')
      reached.add(`${caller?.scriptName.replace(/.*\/(?=src\/)/, '')}:${caller?.lineNumber}`);
    return flat.call(this, depth);
  } as typeof flat;
  Array.from(allRules());
  const lines = globSync('src/**/*.ts', { cwd: ROOT }).flatMap((file) => {
    const text = readFileSync(join(ROOT, file), 'utf8');
    if (!text.includes('nft/table.ts')) return [];
    return text.split('\n').flatMap((line, index) => (/\brule\(/.test(line) ? [`${file}:${index + 1}`] : []));
  });
  assert.deepEqual([...reached].sort(), lines.sort());
});

describe('a firewall that was saved with all of lbd’s tables', { skip: SKIP }, () => {
  let lbd: NetfilterSocket;
  let directory: string;

  before(async () => {
    directory = mkdtempSync(join(tmpdir(), 'lbd-saved-'));
    for (const line of ADD_NICS) ip(line);
    lbd = NetfilterSocket.open();
    assert.equal(await lbd.change(allRules()), undefined);
    run('nft', FIREWALL);
  });
  after(async () => {
    await lbd.close();
    rmSync(directory, { recursive: true });
  });

  function save(text: string): string {
    const file = join(directory, 'nftables.conf');
    writeFileSync(file, text);
    return file;
  }

  /** Runs a script on a host that has just booted, and returns what it prints. */
  function atBoot(script: string): string {
    const { status, stdout, stderr } = spawnSync('unshare', ['--net', 'sh', '-ec', script], {
      encoding: 'utf8',
    });
    assert.deepEqual({ status, stderr }, { status: 0, stderr: '' });
    return stdout;
  }

  /** With handles, which change when something is replaced. */
  function liveTables(): string {
    const listing = run('nft', '--handle', '--stateless', 'list', 'ruleset');
    return listing.replace(/^table inet filter .*?^\}\n/ms, '').replaceAll(/ expires \w+/g, '');
  }

  test('has only tables and marks that the reference of host changes lists', () => {
    const objects = [...rulesetObjects(liveTables())];
    const unlisted = objects.filter((object) => !LISTED.some((entry) => describes(entry, object)));
    // The samples have their own reply_mark_mask.
    assert.deepEqual(new Set(unlisted.map(({ text }) => text)), new Set(['0x8000007c']));
  });

  test('has the rules of the listings that src keeps for readers', () => {
    // The versions of nft print expressions differently, so the rules are compared by their comments.
    const chainsOf = (text: string) =>
      [...text.matchAll(/chain (\S+) \{.*\n([\s\S]*?)^\t?\}/gm)].map(([, name, rules = '']) =>
        [name, ...(rules.match(/comment "[^"]*"/g) ?? [])].join('\n'),
      );
    const live = chainsOf(liveTables());
    const listed = globSync('src/**/*.nft', { cwd: ROOT }).flatMap((file) =>
      chainsOf(readFileSync(join(ROOT, file), 'utf8')),
    );
    assert.notEqual(listed.length, 0);
    // The rules for containers follow in the same chains.
    assert.deepEqual(
      listed.filter((chain) => !live.some((other) => other.startsWith(chain))),
      [],
    );
  });

  test('has an element in each set, so that no kind of element escapes these tests', () => {
    const sets = run('nft', 'list', 'ruleset').match(/^\t(?:set|map) .*?^\t\}/gms) ?? assert.fail();
    assert.deepEqual(
      sets.filter((set) => !set.includes('elements = ')),
      [],
    );
  });

  test('declares no set with a plain integer, on which nft 1.0.2 aborts or which it misprints', () => {
    const types = run('nft', '--terse', 'list', 'ruleset').match(/^\t(?:set|map) .*\n.*/gm) ?? assert.fail();
    assert.deepEqual(
      types.filter((set) => !/\ttype [a-z]/.test(set) || /\b(?:integer|0)\b/.test(set.split('\n')[1] ?? '')),
      [],
    );
  });

  test('has no plain integer in a concatenation of a rule, which nft 1.0.2 cannot load', () => {
    const chains = run('nft', '--terse', 'list', 'ruleset').match(/^\tchain .*?^\t\}/gms) ?? assert.fail();
    const rules = chains.flatMap((chain) => chain.split('\n'));
    assert.deepEqual(
      // The flags of `fib` only look like a concatenation.
      rules.filter((rule) => UNTYPED_CONCATENATION.test(rule.replace('fib daddr . iif', 'fib'))),
      [],
    );
  });

  for (const { title, nft, skip } of PROGRAMS)
    describe(`by ${title}`, { skip }, () => {
      const list = (...options: readonly string[]) => run(nft, ...options, 'list', 'ruleset');

      test('reloads while lbd runs, and leaves lbd’s tables alone', () => {
        const live = liveTables();
        for (const text of [list(), `flush ruleset\n${list()}`]) {
          run('nft', 'delete table inet filter');
          run(nft, '-f', save(text));
          assert.match(run('nft', 'list table inet filter'), /10250 drop/);
          assert.equal(liveTables(), live);
        }
      });

      test('loads at boot, and leaves nothing of lbd', () => {
        const addNics = ADD_NICS.map((line) => `ip ${line};`).join(' ');
        for (const options of [[], ['--stateless'], ['--handle', '--numeric']]) {
          const file = save(list(...options));
          assert.equal(atBoot(`${addNics} ${nft} -f ${file}; nft list tables`), 'table inet filter\n');
        }
      });

      test('names no NIC but in the hooks of spread, which lbd check reports', () => {
        const file = save(list().replaceAll(/hook ingress device \S+/g, 'hook ingress device "lo"'));
        assert.equal(atBoot(`${nft} -f ${file}; nft list tables`), 'table inet filter\n');

        const [remark, ...others] = checkSavedFirewall([save(list())]).remarks;
        assert.deepEqual(others, []);
        assert.match(remark?.text ?? '', / bond0\.10, 10g0, bridge\. .*"table netdev lbd"/);
        run('sh', '-c', /sed -i .*/.exec(remark?.text ?? '')?.[0] ?? 'false');
        assert.deepEqual(checkSavedFirewall([file]).remarks, []);
        assert.equal(atBoot(`${nft} -f ${file}; nft list tables`), 'table inet filter\n');
      });

      test('has copies that are dormant for as long as nft runs', async (t) => {
        const live = run('nft', 'list', 'tables').match(/ lbd\S* $/gm) ?? assert.fail();
        const loader = spawn(nft, ['--interactive'], { stdio: ['pipe', 'ignore', 'inherit'] });
        const exit = once(loader, 'exit');
        t.after(async () => {
          loader.stdin.end();
          await exit;
        });
        loader.stdin.write(`include "${save(list().replace(/^table inet filter .*?^\}\n/ms, ''))}"\n`);
        const copies = await waitFor(
          () => list('--terse').match(/^table \w+ lbd\S* \{.*\n.*/gm) ?? undefined,
          {
            describe: 'the copies',
          },
        );
        assert.equal(copies.length, live.length);
        for (const copy of copies) assert.match(copy, /flags dormant, ?owner/);
      });
    });
});
