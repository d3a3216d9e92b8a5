/** Compares a release as `uname -r` prints it, such as `6.12.9+deb13-amd64`, with a version of Linux. */
export function isKernelAtLeast(
  release: string,
  minimum: { readonly major: number; readonly minor: number },
): boolean {
  const [major = 0, minor = 0] = release.split('.').map((part) => Number.parseInt(part, 10));
  return major > minimum.major || (major === minimum.major && minor >= minimum.minor);
}
