/**
 * What src/cli may import from src/daemon. A final `/` means a folder. Prefer a field in the status document to a new entry: the daemon
 * that lbctl asks may be another version, with other rules.
 */
export const DAEMON_FOR_CLI: readonly string[] = [
  // The daemon's documents, and texts that both print.
  'types.ts',
  'messages/',
  'status/blocked-count.ts',
  'status/check-status.ts',
  'status/cluster/public-text.ts',
  'status/cluster/types.ts',
  'status/selector-problems.ts',
  'status/unadvertised.ts',
  // The commands of `lbd`, and what they read before the daemon runs.
  'run/config-map/config-source.ts',
  'run/config-map/entries.ts',
  'run/lifecycle/cleanup.ts',
  'run/lifecycle/restart-follows.ts',
  'run/lifecycle/run.ts',
  // Rules and state files, for commands that work without a daemon, such as `check`, `setup` and `import`.
  'controllers/allocation/host-ports.ts',
  'controllers/allocation/provenance.ts',
  'controllers/network/address-record.ts',
  'controllers/network/cilium-record.ts',
  'controllers/network/nic-rules.ts',
  'controllers/network/source-routing-settings.ts',
  'plan/current-prefix.ts',
  'plan/host-pool.ts',
  'state/address-classifier.ts',
  'state/bgp-host-view.ts',
  'state/hosts/former-address-file.ts',
  'state/hosts/own-node.ts',
  'state/protected-addresses/cluster-addresses.ts',
  'state/protected-addresses/find-protected-addresses.ts',
  'state/protected-addresses/pod-networks.ts',
  'state/protected-addresses/pool-overlaps.ts',
  'state/protected-addresses/protected-addresses.ts',
  'state/subnet-conflicts.ts',
  'state/subnet-record.ts',
  // The checks of the features' settings.
  'features/common/ebpf-proxies.ts',
  'features/dhcp/io/dhcp-client.ts',
  'features/dhcp/io/lease-identity.ts',
  'features/ebpf/agent-settings.ts',
  'features/ebpf/io/cilium-agent.ts',
  'features/ebpf/io/run-helper.ts',
  'features/ebpf/messages.ts',
  'features/service-ports-only/local-backends.ts',
  'features/service-ports-only/network-filters.ts',
  'features/spread/messages.ts',
  'features/spread/spread-ports.ts',
  'features/spread/status.ts',
];
