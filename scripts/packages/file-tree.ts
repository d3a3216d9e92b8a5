import {
  chmodSync,
  copyFileSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { configJsonSchema } from '../../src/config/schema/json-schema.ts';
import { debianChangelog } from '../debian/changelog.ts';
import { programs } from '../debian/commands.ts';
import { bashCompletion, fishCompletion, zshCompletion } from '../debian/completions.ts';
import { copyrightFile } from '../debian/copyright.ts';
import { packagedPages } from '../debian/documentation.ts';
import { commandManual, configManual } from '../debian/manual.ts';
import { libraryLicenses } from './debian-library.ts';
import type { Product } from './product.ts';
import { softwareList } from './sbom.ts';

const ROOT = join(import.meta.dirname, '../..');

/**
 * `debian`: users and directories are made by the package's scripts, as Debian's policy asks. `other`: systemd makes them from
 * sysusers.d and tmpfiles.d.
 */
export type Distribution = 'debian' | 'other';

/** Puts every file that a host gets below `stage`, the same for all kinds of packages but for the differences between distributions. */
export function putFiles(stage: string, product: Product, distribution: Distribution): void {
  const put = (path: string, content: string | Uint8Array): void => {
    makeDirectories(stage, dirname(path));
    writeFileSync(join(stage, path), content);
    chmodSync(join(stage, path), 0o644);
  };
  const copy = (from: string, path: string, mode = 0o644): void => {
    makeDirectories(stage, dirname(path));
    copyFileSync(from, join(stage, path));
    chmodSync(join(stage, path), mode);
  };
  copy(product.executable, 'usr/bin/lbd', 0o755);
  for (const name of ['lbctl', 'kubectl-lbd']) symlinkSync('lbd', join(stage, 'usr/bin', name));
  for (const unit of globSync('packaging/systemd/*.{service,slice,socket}').sort())
    copy(unit, unit.replace('packaging/systemd', 'usr/lib/systemd/system'));
  copy('packaging/systemd/modules-load.conf', 'usr/lib/modules-load.d/lbd.conf');
  copy('packaging/firewall/firewalld.xml', 'usr/lib/firewalld/services/lbd.xml');
  copy('packaging/firewall/keep-firewalld-service.sh', 'usr/share/lbd/keep-firewalld-service.sh', 0o755);
  copy('packaging/workarounds/remove-workarounds.sh', 'usr/share/lbd/remove-workarounds.sh', 0o755);
  copy('etc/lbd.toml.example', 'usr/share/lbd/lbd.toml');
  put('usr/share/lbd/lbd.schema.json', `${JSON.stringify(configJsonSchema(), undefined, 2)}\n`);
  for (const file of globSync('packaging/{grafana,kubernetes,prometheus}/*').sort())
    copy(file, file.replace('packaging/', 'usr/share/lbd/'));
  for (const file of globSync('packaging/examples/**/*.*').sort())
    put(
      file.replace('packaging/examples', 'usr/share/doc/lbd/examples'),
      withPlace(readFileSync(file, 'utf8')),
    );
  // Alerts name headings of these pages.
  for (const { path, content } of packagedPages(ROOT))
    put(`usr/share/doc/lbd/${path}`, typeof content === 'string' ? withPlace(content) : content);

  const { lbd, lbctl } = programs();
  const when = { date: new Date(product.epoch * 1000).toISOString().slice(0, 10), version: product.version };
  put('usr/share/man/man8/lbd.8.gz', gzip(commandManual(lbd, 8, when)));
  put('usr/share/man/man1/lbctl.1.gz', gzip(commandManual(lbctl, 1, when)));
  put('usr/share/man/man1/kubectl-lbd.1.gz', gzip('.so man1/lbctl.1\n'));
  put('usr/share/man/man5/lbd.toml.5.gz', gzip(configManual(when)));
  const zsh = distribution === 'debian' ? 'vendor-completions' : 'site-functions';
  for (const program of [lbd, lbctl]) {
    put(`usr/share/bash-completion/completions/${program.name}`, bashCompletion(program));
    put(`usr/share/zsh/${zsh}/_${program.name}`, zshCompletion(program));
    put(`usr/share/fish/vendor_completions.d/${program.name}.fish`, fishCompletion(program));
  }

  const { sourceMap, architecture, libraries } = product;
  const apacheText =
    distribution === 'debian' ? '/usr/share/common-licenses/Apache-2.0' : '/usr/share/licenses/lbd/LICENSE';
  const inputs = { root: ROOT, sourceMap, architecture, apacheText, libraries };
  put('usr/share/doc/lbd/copyright', copyrightFile(inputs));
  put('usr/share/doc/lbd/lbd.cdx.json', softwareList(ROOT, product));
  for (const library of libraries ?? [])
    for (const [from, path] of [[library.file, library.path] as const, ...libraryLicenses(library)])
      copy(from, path);
  if (distribution === 'debian') {
    makeDirectories(stage, 'etc/lbd');
    // postinst copies the profile and lbd.toml to /etc. As conffiles, they would make upgrades prompt.
    makeDirectories(stage, 'etc/ufw/applications.d');
    copy('packaging/firewall/ufw.profile', 'usr/share/lbd/ufw.profile');
    put('usr/share/doc/lbd/changelog.gz', gzip(changelogOf(product)));
    copy('packaging/deb/lintian-overrides', 'usr/share/lintian/overrides/lbd');
  } else {
    copy('etc/lbd.toml.example', 'etc/lbd.toml');
    copy('packaging/systemd/sysusers.conf', 'usr/lib/sysusers.d/lbd.conf');
    copy('packaging/systemd/tmpfiles.conf', 'usr/lib/tmpfiles.d/lbd.conf');
    copy('CHANGELOG.md', 'usr/share/doc/lbd/CHANGELOG.md');
    copy('LICENSE', 'usr/share/licenses/lbd/LICENSE');
  }
}

/** The documentation and the examples say `http://repository.example` for the place of the releases. $LBD_RELEASES is the real one. */
function withPlace(text: string): string {
  return text.replaceAll(
    'http://repository.example',
    process.env['LBD_RELEASES'] ?? 'http://repository.example',
  );
}

function changelogOf({ version, epoch }: Product): string {
  const maintainer = /^Maintainer: (.*)$/m.exec(readFileSync('packaging/deb/control', 'utf8'))?.[1] ?? '';
  return debianChangelog({ markdown: readFileSync('CHANGELOG.md', 'utf8'), version, maintainer, epoch });
}

/** Sets the mode that distributions expect, independent of the umask. */
export function makeDirectories(stage: string, path: string): void {
  if (path === '.' || existsSync(join(stage, path))) return;
  makeDirectories(stage, dirname(path));
  mkdirSync(join(stage, path));
  chmodSync(join(stage, path), 0o755);
}

function gzip(text: string): Uint8Array {
  return gzipSync(text, { level: 9 });
}
