import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { bundledPackages, type PackageFile } from '../debian/copyright.ts';
import { libraryComponents } from './debian-library.ts';
import type { Product } from './product.ts';

/** Entries of `process.versions` that are no software: numbers of interfaces, and data. Libraries that are left out have no version. */
const NO_SOFTWARE = new Set(['cldr', 'modules', 'napi', 'node', 'tz', 'unicode']);

/** A CycloneDX list of what a package consists of: lbd, the npm packages in the bundle, Node.js with its libraries, and others. */
export function softwareList(
  root: string,
  { sourceMap, version, epoch, libraries: brought = [] }: Product,
): string {
  const packages = bundledPackages(root, sourceMap).map((directory) => {
    const file = JSON.parse(readFileSync(join(root, directory, 'package.json'), 'utf8')) as PackageFile;
    const name = directory.replace(/^.*node_modules\//, '');
    const purl = `pkg:npm/${name.replace('@', '%40')}@${file.version}`;
    return {
      type: 'library',
      // Two versions of a package can be in the bundle, and the same one twice.
      'bom-ref': directory,
      name,
      version: file.version,
      licenses: [{ expression: file.license }],
      purl,
    };
  });
  const libraries = Object.entries(process.versions)
    .filter(([name, of]) => !NO_SOFTWARE.has(name) && of)
    .map(([name, of]) => ({ type: 'library', 'bom-ref': `node/${name}`, name, version: of }));
  const node = process.version.slice(1);
  const list = {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: {
      timestamp: new Date(epoch * 1_000).toISOString(),
      component: {
        type: 'application',
        'bom-ref': 'lbd',
        name: 'lbd',
        version,
        licenses: [{ expression: 'Apache-2.0' }],
      },
    },
    components: [
      ...packages,
      ...libraryComponents(brought),
      {
        type: 'platform',
        'bom-ref': 'node',
        name: 'node',
        version: node,
        licenses: [{ expression: 'MIT' }],
        purl: `pkg:generic/node@${node}`,
        cpe: `cpe:2.3:a:nodejs:node.js:${node}:*:*:*:*:*:*:*`,
        components: libraries,
      },
    ],
  };
  return `${JSON.stringify(list, undefined, 2)}\n`;
}
