import { ARP_KEYS, type SysctlPlace, type SysctlReading, type SysctlWrite, WANTED } from './sysctl-plan.ts';

/**
 * Returns the writes that restore the sysctl values from before lbd, which `originals` has by `sysctlName()`. A value that has
 * changed since lbd set it is left alone. `originals` is untrusted, because the restoring user may be more privileged than its
 * author.
 */
export function planRestore(
  before: ReadonlyMap<string, string>,
  read: (place: SysctlPlace) => SysctlReading,
): readonly SysctlWrite[] {
  return [...before].flatMap(([name, text]): SysctlWrite[] => {
    const place = parseSysctlName(name);
    if (place === undefined || !/^\d$/.test(text)) return [];
    const reading = read(place);
    const isAsLbdLeftIt = reading.kind === 'value' && reading.value === WANTED[place.key];
    return isAsLbdLeftIt && reading.value !== Number(text) ? [{ ...place, value: Number(text) }] : [];
  });
}

/** The inverse of `sysctlName()`; undefined for text that `sysctlName()` cannot return. */
function parseSysctlName(name: string): SysctlPlace | undefined {
  const [, nic, key] = /^net\.ipv4\.conf\.([^.\0]{1,15})\.(\w+)$/.exec(name) ?? [];
  const known = ARP_KEYS.find((each) => each === key);
  return nic === undefined || known === undefined
    ? undefined
    : { interface: nic.replaceAll('/', '.'), key: known };
}
