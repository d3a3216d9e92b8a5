/** Strips the kind prefix that kubectl prints: `service/web` becomes `web`. */
export function withoutKind(name: string): string {
  return name.replace(/^(?:svc|services?)\//i, '');
}
