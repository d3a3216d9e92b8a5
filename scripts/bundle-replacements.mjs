// Applies the replacements for client-node's imports to the bundle.

import { dirname } from 'node:path';
import { KUBE_CONFIG, REPLACEMENTS } from '../packaging/npm/replacements.js';

/**
 * Returns the esbuild plugin and a check to run after the build. The check throws when the bundle has client-node but not
 * one of the imports replaced here: an upgrade has then probably moved a file. If a replacement lacks an export, esbuild
 * warns, and a warning fails the build.
 */
export function replaceModules() {
  const replaced = new Set();
  const plugin = {
    name: 'replace-modules',
    setup(build) {
      build.onResolve({ filter: /^(\.\/|undici$|socks)/ }, ({ path, importer, namespace }) => {
        if (namespace !== 'file' || !importer.endsWith(KUBE_CONFIG) || REPLACEMENTS[path] === undefined)
          return undefined;
        replaced.add(path);
        return { path, namespace: 'replacement', sideEffects: false, pluginData: dirname(importer) };
      });
      build.onLoad({ filter: /.*/, namespace: 'replacement' }, ({ path, pluginData }) => ({
        contents: REPLACEMENTS[path],
        loader: 'js',
        resolveDir: pluginData,
      }));
    },
  };
  return {
    plugin,
    check(inputs) {
      if (!inputs.some((path) => path.endsWith(KUBE_CONFIG))) return;
      const missing = Object.keys(REPLACEMENTS).filter((path) => !replaced.has(path));
      if (missing.length === 0) return;
      throw new Error(
        `bundle: ${KUBE_CONFIG} does not import ${missing.join(', ')}, which packaging/npm/replacements.js replaces: look at what this version of client-node imports instead`,
      );
    },
  };
}
