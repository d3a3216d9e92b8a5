/** The contents of the Debian package. test/artifacts/package-checks.test.ts has the tests that need further builds or Debian's tools. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, globSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { programs } from '../../scripts/debian/commands.ts';
import { bundledPackages } from '../../scripts/debian/copyright.ts';
import { treeVersion } from '../../scripts/version.ts';
import { configJsonSchema } from '../../src/config/schema/json-schema.ts';
import { IS_TEST_ALL } from '../support/level.ts';
import { buildPackage, EPOCH, ranAlone, scratchDirectory, skipWithout } from './support/built.ts';
import { completed, type Shell } from './support/shells.ts';

const ROOT = join(import.meta.dirname, '../..');
const SHELLS: readonly Shell[] = IS_TEST_ALL ? ['bash', 'zsh', 'fish'] : ['bash'];
const ARCHITECTURE = process.arch === 'arm64' ? 'arm64' : 'amd64';

describe('the Debian package', { skip: skipWithout('dpkg-deb') }, () => {
  const scratch = scratchDirectory();
  let deb: string;
  let tree: string;

  before(() => {
    deb = buildPackage(scratch.path, { compression: 'none' });
    tree = join(scratch.path, 'tree');
    execFileSync('dpkg-deb', ['-x', deb, tree]);
  });
  after(scratch.remove);

  const inTree = (path: string): string => readFileSync(join(tree, path), 'utf8');
  const unpacked = (path: string): string => gunzipSync(readFileSync(join(tree, path))).toString();

  test('has the version and the architecture in its file name and its control file', () => {
    const version = treeVersion({ ...process.env, SOURCE_DATE_EPOCH: String(EPOCH) });
    assert.equal(basename(deb), `lbd_${version}_${ARCHITECTURE}.deb`);
    const fields = execFileSync('dpkg-deb', ['-f', deb, 'Package', 'Version', 'Architecture'], {
      encoding: 'utf8',
    });
    assert.equal(fields, `Package: lbd\nVersion: ${version}\nArchitecture: ${ARCHITECTURE}\n`);
  });

  test("has only files of root, none writable for others, newer than the package's date or set-uid", () => {
    const listing = execFileSync('dpkg-deb', ['-c', deb], {
      encoding: 'utf8',
      env: { ...process.env, TZ: 'UTC' },
    });
    const date = new Date(EPOCH * 1000).toISOString().slice(0, 16).replace('T', ' ');
    for (const line of listing.trimEnd().split('\n')) {
      assert.match(line, /^([d-]rw[x-]r-[x-]r-[x-]|lrwxrwxrwx) root\/root /);
      assert.ok(line.includes(date), `${line} is of ${date}`);
    }
  });

  test('contains the executable under all its names', () => {
    for (const name of ['lbd', 'lbctl', 'kubectl-lbd']) {
      assert.equal(ranAlone(join(tree, 'usr/bin', name), ['--version']), `${treeVersion()}\n`);
    }
  });

  test('contains the units with their slice, and stops them all at a removal', () => {
    const units = ['lbd.service', 'lbd-cleanup.service', 'lbd-ebpf.socket', 'lbd.slice'];
    // The helpers stop with their socket.
    for (const unit of [...units, 'lbd-ebpf@.service'])
      assert.equal(
        inTree(`usr/lib/systemd/system/${unit}`),
        readFileSync(join(ROOT, 'packaging/systemd', unit), 'utf8'),
      );
    const prerm = execFileSync('dpkg-deb', ['--info', deb, 'prerm'], { encoding: 'utf8' });
    assert.ok(prerm.includes(` stop ${units.join(' ')} `), prerm);
  });

  test('deletes the workarounds at a removal, after the VIPs', () => {
    const prerm = execFileSync('dpkg-deb', ['--info', deb, 'prerm'], { encoding: 'utf8' });
    for (const script of [prerm, readFileSync(join(ROOT, 'packaging/rpm/preun'), 'utf8')])
      assert.match(script, /lbd cleanup .*sh \/usr\/share\/lbd\/remove-workarounds\.sh /s);
    assert.match(inTree('usr/share/lbd/remove-workarounds.sh'), /^#!\/bin\/sh\n/);
  });

  test('contains a valid configuration, and the schema that it names', () => {
    const config = join(tree, 'usr/share/lbd/lbd.toml');
    ranAlone(join(tree, 'usr/bin/lbctl'), ['config', 'check', config]);
    const text = readFileSync(config, 'utf8');
    assert.equal(text, readFileSync(join(ROOT, 'etc/lbd.toml.example'), 'utf8'));
    assert.match(text, /^#:schema file:\/\/\/usr\/share\/lbd\/lbd\.schema\.json\n/);
    assert.deepEqual(JSON.parse(inTree('usr/share/lbd/lbd.schema.json')), configJsonSchema());
  });

  test('has no conffiles, for which an upgrade could prompt, and no other files in /etc', () => {
    assert.doesNotMatch(execFileSync('dpkg-deb', ['--info', deb], { encoding: 'utf8' }), / conffiles\b/);
    const entries = globSync('etc/**', { cwd: tree }).sort();
    assert.deepEqual(entries, ['etc', 'etc/lbd', 'etc/ufw', 'etc/ufw/applications.d']);
  });

  test('contains the changelog of this version, with every item of CHANGELOG.md', () => {
    const changelog = unpacked('usr/share/doc/lbd/changelog.gz');
    const version = treeVersion({ ...process.env, SOURCE_DATE_EPOCH: String(EPOCH) });
    assert.ok(changelog.startsWith(`lbd (${version}) unstable; urgency=medium\n`), changelog.slice(0, 80));
    assert.match(changelog, /^ -- .+ <.+@.+> {2}\w{3}, \d\d \w{3} \d{4} [\d:]{8} \+0000$/m);
    const markdown = readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8');
    const words = (text: string): string => text.replaceAll('`', '').replaceAll(/\s+/g, ' ');
    const items = markdown
      .split(/^- /m)
      .slice(1)
      .flatMap((item) => item.split(/\n\n/)[0] ?? []);
    assert.ok(items.length > 10);
    const packaged = words(changelog.replaceAll(/\n {4}(?=\S)/g, ' '));
    for (const item of items) assert.ok(packaged.includes(` * ${words(item).trim()} `), item);
  });

  test('contains the alerts, the dashboard, and the page of the manual that alerts name', () => {
    for (const file of ['prometheus/lbd.rules.yml', 'grafana/lbd.json'])
      assert.equal(inTree(`usr/share/lbd/${file}`), readFileSync(join(ROOT, 'packaging', file), 'utf8'));
    const [, page = ''] = /help: \/(.*)#/.exec(inTree('usr/share/lbd/prometheus/lbd.rules.yml')) ?? [];
    assert.match(inTree(page), /^# Problem codes$/m);
  });

  test('contains the tested example configurations for routing daemons', () => {
    const files = globSync('**/*.{md,conf}', { cwd: join(ROOT, 'packaging/examples') });
    assert.ok(files.includes('bird/bgp.conf') && files.includes('frr/bgp.conf'));
    for (const file of files) {
      const source = readFileSync(join(ROOT, 'packaging/examples', file), 'utf8');
      assert.equal(inTree(`usr/share/doc/lbd/examples/${file}`), source);
    }
  });

  test('contains the documentation, with links that lead to files of the package', () => {
    const doc = join(tree, 'usr/share/doc/lbd');
    const pages = globSync('**/*.md', { cwd: doc });
    assert.ok(pages.includes('README.md') && pages.includes('design/ownership.md'));
    assert.match(inTree('usr/share/doc/lbd/README.md'), /^!\[.+\]\(images\/overview\.svg\)$/m);
    const broken = pages.flatMap((page) =>
      [...readFileSync(join(doc, page), 'utf8').matchAll(/\]\((?!\w+:|#)([^)\s#]+)/g)]
        .map(([, target = '']) => target)
        .filter((target) => {
          const file = target.startsWith('/') ? join(tree, target) : join(doc, dirname(page), target);
          return !existsSync(file);
        })
        .map((target) => `${page}: ${target}`),
    );
    assert.deepEqual(broken, []);
  });

  test('contains manuals that describe every command, every option and every key', () => {
    const { lbd, lbctl } = programs();
    for (const [file, { pages }] of [
      ['man8/lbd.8.gz', lbd],
      ['man1/lbctl.1.gz', lbctl],
    ] as const) {
      const sections = commandSections(unpacked(`usr/share/man/${file}`));
      const commands = pages.filter(({ path, children }) => children.length === 0 || path.join() === 'bgp');
      const names = commands.map(({ path }) => path.join(' '));
      assert.ok(names.length > 5);
      assert.deepEqual([...sections.keys()], names, file);
      for (const [index, { options }] of commands.entries()) {
        const section = sections.get(names[index] ?? '') ?? '';
        const flags = options.flatMap(({ long }) => (long === '--help' ? [] : (long ?? [])));
        const missing = flags.filter((flag) => !section.includes(flag));
        assert.deepEqual(missing, [], `${file}: ${names[index]}`);
      }
    }
    const config = unpacked('usr/share/man/man5/lbd.toml.5.gz');
    const tables = Object.values((configJsonSchema() as Schema).properties ?? {});
    const keys = tables.flatMap((table) =>
      Object.entries((table.items ?? table).properties ?? {}).flatMap(([key, { properties }]) =>
        properties === undefined ? [key] : Object.keys(properties),
      ),
    );
    assert.ok(keys.length > 10);
    for (const key of keys) assert.ok(config.includes(`\\fB${key.replaceAll('-', '\\-')}\\fR`), key);
  });

  const completions: readonly (readonly [typed: string, expected: readonly string[]])[] = [
    ['lbctl st', ['status']],
    ['lbctl config ', ['check', 'show', '-h', '--help']],
    ['lbctl status --j', ['--json']],
    ['lbctl --socket ', ['file.toml']],
    ['lbctl import metallb fi', ['file.toml']],
    ['lbd cle', ['cleanup']],
    ['lbd check fi', ['file.toml']],
    ['lbd run --config ', ['file.toml']],
    ['lbd cleanup --unless', ['--unless-restarting']],
    ['lbd cleanup --unit ', []],
  ];
  for (const [typed, expected] of completions) {
    test(`bash completes "${typed}"`, () => {
      const work = mkdtempSync(join(scratch.path, 'bash-'));
      writeFileSync(join(work, 'file.toml'), '');
      const [offered = []] = completed('bash', tree, work, [typed]);
      assert.deepEqual([...offered].sort(), [...expected].sort());
    });
  }

  for (const shell of SHELLS) {
    test(`${shell} completes every command, option and fixed word of lbd and lbctl`, {
      skip: skipWithout(shell),
    }, () => {
      const lines = Object.values(programs()).flatMap(({ name, pages }) =>
        pages.flatMap(({ path, children, options, arguments: values }) => {
          const typed = [name, ...path].join(' ');
          const flags = options.flatMap(({ long }) => long ?? []);
          const words = [...children, ...values.flatMap(({ argChoices }) => argChoices ?? [])];
          const next = words.length > 0 ? [{ typed: `${typed} `, expected: words }] : [];
          return [...next, { typed: `${typed} --`, expected: flags }];
        }),
      );
      for (const [typed, word] of Object.entries({ 'lbctl keys ': 'add', 'lbctl import ': 'metallb' })) {
        assert.ok(lines.some((line) => line.typed === typed && line.expected.includes(word)));
      }
      const typed = lines.map((line) => line.typed);
      const offered = completed(shell, tree, mkdtempSync(join(scratch.path, `${shell}-`)), typed);
      for (const [index, { typed, expected }] of lines.entries()) {
        const missing = expected.filter((word) => offered[index]?.includes(word) !== true);
        assert.deepEqual(missing, [], `"${typed}" offers ${offered[index]?.join(' ')}`);
      }
    });
  }

  for (const shell of SHELLS) {
    test(`${shell} completes the names that lbctl lists`, { skip: skipWithout(shell) }, () => {
      const work = mkdtempSync(join(scratch.path, `names-${shell}-`));
      const offered = completed(shell, tree, work, [
        'lbctl explain ',
        'lbctl events ',
        'lbctl pools ',
        'lbctl reassign --pool ',
      ]).map((words) => words.filter((word) => !word.startsWith('-')).sort());
      const subjects = ['addresses/x', 'names-services'];
      const withHosts = ['addresses/x', 'hosts/x', 'names-services'];
      assert.deepEqual(offered, [subjects, withHosts, ['names-pools'], ['names-pools']]);
    });
  }

  test('lists every package in the executable, and Node.js with its libraries, in the format of CycloneDX', () => {
    const list = JSON.parse(inTree('usr/share/doc/lbd/lbd.cdx.json')) as SoftwareList;
    assert.deepEqual([list.bomFormat, list.metadata.component.name], ['CycloneDX', 'lbd']);
    const { dependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as PackageJson;
    const purls = list.components.map(({ purl }) => purl);
    assert.ok(purls.includes(`pkg:npm/%40kubernetes/client-node@${dependencies['@kubernetes/client-node']}`));
    assert.ok(purls.includes(`pkg:npm/commander@${dependencies['commander']}`));
    const packages = bundledPackages(ROOT, readFileSync(join(ROOT, 'build/lbd.cjs.map'), 'utf8'));
    assert.equal(purls.length, packages.length + 1);
    const libraries = list.components.at(-1)?.components ?? [];
    const openssl = libraries.find(({ name }) => name === 'openssl');
    assert.equal(openssl?.version, process.versions.openssl);
  });

  test('names the copyright and the license of each package in the executable', () => {
    const text = inTree('usr/share/doc/lbd/copyright');
    const packages = bundledPackages(ROOT, readFileSync(join(ROOT, 'build/lbd.cjs.map'), 'utf8'));
    assert.ok(packages.includes('node_modules/commander') && packages.length > 10);
    const stanzas = new Map(
      text.split('\n\n').map((stanza) => [/^Files: (.*)\/\*$/m.exec(stanza)?.[1] ?? '', stanza]),
    );
    for (const directory of packages) {
      const stanza = stanzas.get(directory);
      assert.match(stanza ?? '', /^Copyright: \S.*\n(?: .*\n)*License: \S/m, directory);
    }
    assert.match(text, /^Files: node_modules\/node\/node_modules\/node-linux-\w+\/\*$/m);
    assert.match(text, /OpenSSL/);
  });
});

type SoftwareList = {
  readonly bomFormat: string;
  readonly metadata: { readonly component: { readonly name: string } };
  readonly components: readonly {
    readonly purl: string;
    readonly components?: readonly { readonly name: string; readonly version: string }[];
  }[];
};

type PackageJson = { readonly dependencies: Readonly<Record<string, string>> };

type Schema = {
  readonly items?: Schema;
  readonly properties?: Readonly<Record<string, Schema>>;
};

/** The sections of a manual's COMMANDS by the words of the command, each without the escapes of roff. */
function commandSections(page: string): ReadonlyMap<string, string> {
  const chapter = page.split(/^\.SH /m).find((text) => text.startsWith('"COMMANDS"')) ?? '';
  const [, ...sections] = chapter.replaceAll('\\-', '-').split(/^\.SS /m);
  return new Map(sections.map((section) => [/^[a-z -]*[a-z]/.exec(section)?.[0] ?? '', section]));
}
