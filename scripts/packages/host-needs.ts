import { MIN_GLIBC } from '../../src/sys/native-image.ts';
import { ARCHITECTURE_NAMES, type Architecture } from './product.ts';

/** The oldest systemd that has all that the units need: `OnSuccess=` is of this version. */
export const OLDEST_SYSTEMD = 249;

/** The dynamic loader of glibc, which other C libraries do not have. */
export const LOADERS: Readonly<Record<Architecture, string>> = {
  x64: '/lib64/ld-linux-x86-64.so.2',
  arm64: '/lib/ld-linux-aarch64.so.1',
};

/** Fills in what a host needs, in a control file, a spec or a script. */
export function withHostNeeds(template: string, architecture: Architecture): string {
  const values = {
    GLIBC: MIN_GLIBC,
    SYSTEMD: String(OLDEST_SYSTEMD),
    LOADER: LOADERS[architecture],
    MACHINE: ARCHITECTURE_NAMES[architecture].rpm,
  };
  return template.replaceAll(
    /@([A-Z]+)@/g,
    (field, name: string) => values[name as keyof typeof values] ?? field,
  );
}
