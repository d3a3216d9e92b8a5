/** How to compile the addon. scripts/build-native.mjs and the npm package both use these flags. */

export const ADDON_FLAGS = ['-std=gnu11', '-O2', '-fPIC', '-shared', '-fvisibility=hidden'] as const;

/** `architecture` is as in `process.arch`. */
export function hardeningFlags(architecture: string): readonly string[] {
  return [
    '-D_FORTIFY_SOURCE=2',
    '-fstack-protector-strong',
    '-fstack-clash-protection',
    ...(architecture === 'x64' ? ['-fcf-protection=full'] : []),
    '-Wl,-z,relro,-z,now,-z,noexecstack',
    '-Wl,--build-id=none',
  ];
}
