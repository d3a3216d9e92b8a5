/** lbd's version, set by the build (esbuild `define`); undefined when lbd runs from the sources. */
declare const __LBD_VERSION__: string | undefined;
declare const __LBD_COMMIT__: string | undefined;
declare const __LBD_ADDON__: string | undefined;

export const VERSION = typeof __LBD_VERSION__ === 'string' ? __LBD_VERSION__ : '0.9.0-dev';

/** The short hash of the commit that was built; `source` when lbd runs from the sources. */
export const COMMIT = typeof __LBD_COMMIT__ === 'string' ? __LBD_COMMIT__ : 'source';

/** A prefix of the embedded native addon's SHA-256; `source` when lbd runs from the sources. */
export const ADDON_HASH = typeof __LBD_ADDON__ === 'string' ? __LBD_ADDON__ : 'source';

/** Whether npm installed this program, which then has no systemd unit (packaging/npm/start.js). */
export const IS_FROM_NPM = COMMIT === 'npm';
