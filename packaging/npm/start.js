// @ts-check
// Runs lbd or lbctl from the sources in the npm package, on the package's runtime (ADR 28). The first argument is the program's name.

import { readFileSync } from 'node:fs';
import { registerHooks, stripTypeScriptTypes } from 'node:module';
import manifest from '../../package.json' with { type: 'json' };
import { KUBE_CONFIG, REPLACEMENTS } from './replacements.js';

// stripTypeScriptTypes() warns that it is experimental, which would end up in each command's output and in the log.
process.removeAllListeners('warning');
process.title = process.argv[2] ?? 'lbd';

// launch.js forwards signals, but cannot forward SIGKILL.
if (process.argv[2] !== 'lbd') {
  const launcher = process.ppid;
  setInterval(() => process.ppid === launcher || process.kill(process.pid, 'SIGKILL'), 1_000).unref();
}

// Node.js itself refuses to strip types below node_modules.
registerHooks({
  load(url, context, nextLoad) {
    if (!url.endsWith('.ts')) return nextLoad(url, context);
    const source = stripTypeScriptTypes(readFileSync(new URL(url), 'utf8'));
    return { format: 'module', source, shortCircuit: true };
  },
});

// Loading all that client-node imports would take most of the time of `kubectl lbd status`.
const REPLACES = `${KUBE_CONFIG}?replaces=`;
const REQUIRE = "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);";
registerHooks({
  resolve(specifier, context, nextResolve) {
    const { parentURL = '' } = context;
    if (!parentURL.endsWith(KUBE_CONFIG) || !(specifier in REPLACEMENTS))
      return nextResolve(specifier, context);
    return { url: `${parentURL}?replaces=${specifier}`, shortCircuit: true };
  },
  load(url, context, nextLoad) {
    const [, specifier] = url.split(REPLACES);
    if (specifier === undefined) return nextLoad(url, context);
    return { format: 'module', source: `${REQUIRE}\n${REPLACEMENTS[specifier]}`, shortCircuit: true };
  },
});

// The build of the executable defines the same names (src/lib/version.ts).
Object.assign(globalThis, { __LBD_VERSION__: manifest.version, __LBD_COMMIT__: 'npm' });

// A static import would be loaded before the hook is registered.
const { setAddonSource } = await import('../../src/sys/native.ts');
const { compiledAddon } = await import('./compiled-addon.ts');
setAddonSource(compiledAddon);
await import('../../src/main.ts');
