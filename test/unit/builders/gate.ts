import type { Gate } from '../../../src/features/common/gate.ts';

/** The gate of a host without `[ebpf]`, with `changes`. A test may change it later, too. */
export function buildGate(changes: Partial<Gate> = {}): { -readonly [Key in keyof Gate]: Gate[Key] } {
  return {
    isInUse: false,
    isActive: false,
    isProxyReplaced: undefined,
    isForwarding: false,
    isPending: false,
    whyUnavailable: undefined,
    mayRedirectToLocalPods: true,
    omittedServices: new Set(),
    onChange: () => {},
    setMovedVips: () => {},
    exemptionOf: () => undefined,
    countConnections: async () => undefined,
    carriesRing: false,
    setRing: async () => {},
    ringCounts: () => undefined,
    sightings: async () => [],
    usesDsr: () => false,
    setRedirects: async () => {},
    whyNotRedirected: () => undefined,
    isUnanswered: () => false,
    ...changes,
  };
}
