// @ts-check
// Replacements for modules that lbd reaches only through imports at the top of client-node's config.js. lbd uses KubeConfig
// for kubeconfig files, credentials and TLS. The generated API (six hundred modules) and undici are needed only by methods
// that lbd never calls. Rare kinds of credentials and proxies are loaded when a kubeconfig needs them.

export const KUBE_CONFIG = '@kubernetes/client-node/dist/config.js';

/** @type {(...names: string[]) => string} */
const unavailable = (name, method) =>
  `export class ${name} { constructor() { throw new Error('${name} is left out of this executable: KubeConfig.${method}() does not work in it'); } }`;

/**
 * An authenticator that knows only its provider's name. It loads its code for the first user entry with that provider.
 * @type {(...names: string[]) => string}
 */
const lazyAuthenticator = (name, provider, module) => `
  export class ${name} {
    isAuthProvider(user) { return user?.authProvider?.name === '${provider}'; }
    async applyAuthentication(user, options) {
      this.loaded ??= new (await import('${module}')).${name}();
      return this.loaded.applyAuthentication(user, options);
    }
  }`;

/**
 * A class whose code is run at the first \`new\`.
 * @type {(...names: string[]) => string}
 */
const lazyClass = (name, module) => `
  export const ${name} = function (...args) { return Reflect.construct(require('${module}').${name}, args); };`;

/** @type {Readonly<Record<string, string>>} */
export const REPLACEMENTS = {
  './gen/index.js': `
    ${unavailable('ServerConfiguration', 'makeApiClient')}
    export function createConfiguration() { return new ServerConfiguration(); }`,
  undici: `${unavailable('Agent', 'createDispatcher')}\n${unavailable('ProxyAgent', 'createDispatcher')}`,
  './oidc_auth.js': lazyAuthenticator('OpenIDConnectAuth', 'oidc', './oidc_auth.js'),
  'socks-proxy-agent': lazyClass('SocksProxyAgent', 'socks-proxy-agent'),
  socks: `export const SocksClient = { createConnection(...args) { return require('socks').SocksClient.createConnection(...args); } };`,
};
