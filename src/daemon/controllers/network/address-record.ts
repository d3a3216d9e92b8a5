/** Where lbd remembers its addresses on kernels without the tag. */
export function addressRecord(stateDirectory: string): string {
  return `${stateDirectory}/addresses.json`;
}
