// Replacements for modules that lbd reaches only through imports at the top of client-node's config.js. lbd uses KubeConfig
// for kubeconfig files, credentials and TLS. The generated API (six hundred modules) and undici are needed only by methods
// that lbd never calls. Rare kinds of credentials and proxies are loaded when a kubeconfig needs them.

import { dirname } from 'node:path';

const KUBE_CONFIG = '@kubernetes/client-node/dist/config.js';

const unavailable = (name, method) =>
  `export class ${name} { constructor() { throw new Error('${name} is left out of this executable: KubeConfig.${method}() does not work in it'); } }`;

/** An authenticator that knows only its provider's name. It loads its code for the first user entry with that provider. */
const lazyAuthenticator = (name, provider, module) => `
  export class ${name} {
    isAuthProvider(user) { return user?.authProvider?.name === '${provider}'; }
    async applyAuthentication(user, options) {
      this.loaded ??= new (await import('${module}')).${name}();
      return this.loaded.applyAuthentication(user, options);
    }
  }`;

/** A class whose code is run at the first \`new\`. */
const lazyClass = (name, module) => `
  export const ${name} = function (...args) { return Reflect.construct(require('${module}').${name}, args); };`;

const REPLACEMENTS = {
  './gen/index.js': `
    ${unavailable('ServerConfiguration', 'makeApiClient')}
    export function createConfiguration() { return new ServerConfiguration(); }`,
  undici: `${unavailable('Agent', 'createDispatcher')}\n${unavailable('ProxyAgent', 'createDispatcher')}`,
  './azure_auth.js': lazyAuthenticator('AzureAuth', 'azure', './azure_auth.js'),
  './gcp_auth.js': lazyAuthenticator('GoogleCloudPlatformAuth', 'gcp', './gcp_auth.js'),
  './oidc_auth.js': lazyAuthenticator('OpenIDConnectAuth', 'oidc', './oidc_auth.js'),
  'socks-proxy-agent': lazyClass('SocksProxyAgent', 'socks-proxy-agent'),
  socks: `export const SocksClient = { createConnection(...args) { return require('socks').SocksClient.createConnection(...args); } };`,
};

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
        `bundle: ${KUBE_CONFIG} does not import ${missing.join(', ')}, which scripts/bundle-replacements.mjs replaces: look at what this version of client-node imports instead`,
      );
    },
  };
}
