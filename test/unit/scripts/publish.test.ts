/** scripts/publish.sh with stand-ins for its programs. test/slow/daemon/package-image.test.ts has it push to a real registry. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

const ROOT = join(import.meta.dirname, '../../..');
const PASSWORD = 'a $password';
const LOGIN = 'login --username robot --password-stdin registry.example';

const SETTINGS = {
  GITHUB_REF_NAME: 'v0.10.0',
  GITHUB_REPOSITORY: 'Some-Org/LBD',
  GITHUB_SERVER_URL: 'https://forge.example',
  HAS_SIGNING_KEY: 'true',
  REGISTRY: 'registry.example',
  REGISTRY_USER: 'robot',
  REGISTRY_PASSWORD: PASSWORD,
  RELEASES: 'https://pages.example/LBD',
};

/** Shell commands that stand for the two requests of gh. */
const ANSWERS = { LIST_RELEASES: 'echo v0.9.0; echo nightly', GET_PAGES: 'echo https://pages.example/LBD/' };

const REGISTRY_CLIENT = `echo "$(basename "$0") $*" >>calls
  case "$*" in *login*) echo Login Succeeded; [ "$(cat)" = '${PASSWORD}' ] ;; esac`;

const FILES = {
  'bin/skopeo': REGISTRY_CLIENT,
  'bin/helm': REGISTRY_CLIENT,
  'bin/gh': `case "$*" in
    'api --paginate repos/Some-Org/LBD/releases '*) eval "$LIST_RELEASES" ;;
    'api repos/Some-Org/LBD/pages '*) eval "$GET_PAGES" ;;
    *) echo "gh $*" >>calls; cat ;;
  esac`,
  'CHANGELOG.md': '# Changelog\n\n## 0.10.0, 2027-03-01\n\n## 0.9.0, 2027-01-01\n',
  'out/FINGERPRINT': 'ABCD\n',
  'out/0.10.0/lbd.deb': '',
  'out/0.10.0/SHA256SUMS': '',
};

const chartWith = (image: string) => ({ 'lbd/values.yaml': `image:\n  repository: ${image}\n` });

type Changes = Partial<typeof SETTINGS & typeof ANSWERS>;

function publish(context: TestContext, command: string, changes: Changes = {}, files: object = {}) {
  const cwd = temporaryDirectory(context);
  for (const [path, text] of Object.entries({ ...FILES, ...files })) {
    mkdirSync(dirname(join(cwd, path)), { recursive: true });
    writeFileSync(join(cwd, path), text, { mode: 0o755 });
  }
  if ('lbd/values.yaml' in files) execFileSync('tar', ['-czf', 'out/0.10.0/lbd-0.10.0.tgz', 'lbd'], { cwd });
  const { status, stdout, stderr } = spawnSync(join(ROOT, 'scripts/publish.sh'), command.split(' '), {
    cwd,
    encoding: 'utf8',
    env: { PATH: `${cwd}/bin:${process.env['PATH']}`, ...SETTINGS, ...ANSWERS, ...changes },
  });
  const log = join(cwd, 'calls');
  const calls = existsSync(log) ? readFileSync(log, 'utf8').trimEnd().split('\n') : [];
  return { status, stdout, stderr, calls };
}

test('check prints only the URL of the Pages site and the registry prefix, for the first release and for a later one', (context) => {
  for (const changes of [{ LIST_RELEASES: 'true' }, {}]) {
    const { status, stdout, stderr } = publish(context, 'check', changes);
    assert.deepEqual(
      [status, stdout],
      [0, 'releases=https://pages.example/LBD\nprefix=registry.example/some-org/lbd\n'],
      stderr,
    );
  }
});

test('check names the setting or the tag that prevents a release', (context) => {
  const cases: readonly (readonly [Changes, RegExp])[] = [
    [
      { REGISTRY: '' },
      /the variable REGISTRY is not set: see "Set up GitHub" in docs\/design\/releasing\.md/,
    ],
    [{ REGISTRY: 'https://registry.example' }, /HOST or HOST\/PATH, without a scheme/],
    [{ REGISTRY: 'some-org' }, /"some-org\/some-org\/lbd\/lbd" is not a valid image name/],
    [{ GITHUB_REPOSITORY: 'org/lbd-' }, /not a valid image name/],
    [{ REGISTRY_USER: '' }, /the variable REGISTRY_USER is not set/],
    [{ REGISTRY_PASSWORD: '' }, /the secret REGISTRY_PASSWORD is not set/],
    [{ REGISTRY_PASSWORD: 'wrong' }, /cannot log in to registry\.example /],
    [{ HAS_SIGNING_KEY: 'false' }, /the secret SIGNING_KEY is not set/],
    [{ GET_PAGES: 'echo {}; exit 1' }, /the source "GitHub Actions" of GitHub Pages is not set/],
    [{ GITHUB_REF_NAME: 'v0.10.0-$(id)' }, /expected a tag such as v1\.2\.3, got "v0\.10\.0-\$\(id\)"/],
    [{ GITHUB_REF_NAME: 'v0.9.0' }, /the tag is v0\.9\.0, but CHANGELOG\.md begins with "## 0\.10\.0, /],
    [{ LIST_RELEASES: 'echo v0.10.0; echo v0.9.0' }, /v0\.10\.0 is released already/],
    [{ LIST_RELEASES: 'echo v0.9.0; echo v1.0.0' }, /v1\.0\.0 is released already/],
    [{ LIST_RELEASES: 'echo HTTP 502 >&2; exit 1' }, /HTTP 502/],
  ];
  for (const [changes, reason] of cases) {
    const { status, stdout, stderr } = publish(context, 'check', changes);
    assert.match(stderr, reason);
    assert.deepEqual([status, stdout], [1, ''], stderr);
  }
  const undated = publish(context, 'check', {}, { 'CHANGELOG.md': '## 0.10.0, unreleased\n' });
  assert.match(undated.stderr, /expected that version and its date/);
  assert.match(readFileSync(join(ROOT, 'docs/design/releasing.md'), 'utf8'), /^#+ Set up GitHub$/m);
});

test("push uses the repository's name in lower case, unless the registry has a path", (context) => {
  for (const [registry, prefix] of [
    ['registry.example', 'registry.example/some-org/lbd'],
    [' Registry.example/ \r\n', 'registry.example/some-org/lbd'],
    ['registry.example/Team/', 'registry.example/team'],
  ] as const)
    assert.deepEqual(publish(context, 'push out', { REGISTRY: registry }, chartWith(`${prefix}/lbd`)).calls, [
      `skopeo ${LOGIN}`,
      `helm registry ${LOGIN}`,
      `skopeo copy --all --preserve-digests oci-archive:out/0.10.0/lbd-0.10.0-image.tar docker://${prefix}/lbd:0.10.0`,
      `helm push out/0.10.0/lbd-0.10.0.tgz oci://${prefix}/charts`,
    ]);
});

test('push sends nothing if the chart names another image', (context) => {
  for (const image of ['localhost/lbd', 'registry.example/other/lbd', 'registry.example/some-org/lbd/lbd2']) {
    const { status, stderr, calls } = publish(context, 'push out', {}, chartWith(image));
    assert.ok(
      stderr.includes(`names the image "${image}", expected "registry.example/some-org/lbd/lbd"`),
      stderr,
    );
    assert.deepEqual([status, calls], [1, []]);
  }
});

test("announce attaches the version's files and the key, and gives the fingerprint and the manual's placeholders", (context) => {
  const { stdout: notes, calls } = publish(context, 'announce out');
  assert.match(calls.join(), /^gh release create v0\.10\.0 .* \S+\/SHA256SUMS \S+\/lbd\.deb out\/lbd\.gpg$/);
  assert.match(notes, /fingerprint is `ABCD`/);
  const rows = [...notes.matchAll(/\/Some-Org\/LBD\/blob\/v0\.10\.0\/(\S+\.md)\S* \| `(.+)` \| `(.+)`/g)];
  assert.deepEqual(
    rows.map(({ 3: value }) => value),
    [SETTINGS.RELEASES, 'registry.example/some-org/lbd'],
  );
  for (const [, page = '', placeholder = ''] of rows)
    assert.ok(readFileSync(join(ROOT, page), 'utf8').includes(placeholder), `${page} has ${placeholder}`);
});
