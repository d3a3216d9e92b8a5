/** The file that lists lbd's VIPs, for kernels that cannot tag addresses with `IFA_PROTO`. */
export function addressFilePath(stateDirectory: string): string {
  return `${stateDirectory}/addresses.json`;
}
