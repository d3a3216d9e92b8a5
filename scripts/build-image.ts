/**
 * Builds the image of the Helm chart as an OCI archive, without Docker: `node scripts/build-image.ts [--architecture x64|arm64]...
 * [--version V] [--output DIRECTORY] [--quick]`. Prints its path. The default is this machine's architecture; another one needs
 * `build-sea.mjs --architecture` before. --quick compresses little. The same tree gives the same bytes.
 *
 * The image contains the tarball and the sysext image of the output directory. They are built first, unless they are up to date.
 */

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { makeDirectories } from './packages/file-tree.ts';
import { IMAGE_REPOSITORY } from './packages/image-name.ts';
import { putImageFiles } from './packages/image-tree.ts';
import { writeOciArchive } from './packages/oci-archive.ts';
import { makePackage, QUICK_ARGUMENTS } from './packages/pack.ts';
import { ARCHITECTURE_NAMES, builtProduct, PRODUCT_OPTIONS, type Product } from './packages/product.ts';
import { semanticVersion } from './version.ts';

process.chdir(join(import.meta.dirname, '..'));
main();

function main(): void {
  const { values: options } = parseArgs({
    options: {
      ...PRODUCT_OPTIONS,
      architecture: { type: 'string', multiple: true, default: [process.arch] },
      quick: { type: 'boolean', default: false },
    },
  });
  const products = options.architecture.map((architecture) => builtProduct({ ...options, architecture }));
  const [first] = products;
  if (first === undefined) throw new Error('expected at least one --architecture');
  const { version, epoch } = first;
  const tag = semanticVersion(version);
  const suffix = products.length === 1 ? `-${platformOf(first)}` : '';
  const output = join(options.output, `lbd-${version}-image${suffix}.tar`);
  const gzipLevel = options.quick ? 1 : 9;
  const config = {
    Env: ['PATH=/usr/bin'],
    Entrypoint: ['lbd'],
    Cmd: ['version'],
    Labels: {
      'org.opencontainers.image.title': 'lbd',
      'org.opencontainers.image.description': 'Installs lbd as a systemd service on Kubernetes nodes',
      'org.opencontainers.image.version': tag,
    },
  };
  const build = (script: keyof typeof QUICK_ARGUMENTS, { architecture }: Product): string => {
    const args = ['--architecture', architecture, '--version', version, '--output', options.output];
    const effort = options.quick ? QUICK_ARGUMENTS[script] : [];
    return execFileSync(process.execPath, [join('scripts', script), ...args, ...effort], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    }).trim();
  };
  makePackage({
    output,
    epoch,
    parameters: [JSON.stringify({ IMAGE_REPOSITORY, config, gzipLevel })],
    fill: (stage) => {
      for (const product of products) {
        makeDirectories(stage, platformOf(product));
        putImageFiles(join(stage, platformOf(product)), product, {
          tarball: build('build-tarball.ts', product),
          sysext: build('build-sysext.ts', product),
        });
      }
    },
    pack: (stage, file) => {
      const roots = new Map(products.map(platformOf).map((platform) => [platform, join(stage, platform)]));
      writeOciArchive(file, { repository: IMAGE_REPOSITORY, tag, epoch, roots, config, gzipLevel });
    },
  });
  console.log(output);
}

/** OCI names both architectures as Debian does. */
function platformOf({ architecture }: Product): string {
  return ARCHITECTURE_NAMES[architecture].debian;
}
