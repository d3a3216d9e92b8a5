import type { RunOptions } from './lab/lab-process.ts';

/** Faults of a node that stays alive, and whose pods stay ready. Each resolves with its repair. */

/** A host of a lab, or a node of the real cluster. */
type Shell = { run(argv: readonly string[], options?: RunOptions): Promise<unknown> };

export type Repair = () => Promise<unknown>;

/** Adds a chain with this rule to the network namespace that `prefix` enters. */
export async function addFaultRule(
  node: Shell,
  hook: 'prerouting' | 'input' | 'forward',
  rule: string,
  prefix: readonly string[] = [],
): Promise<Repair> {
  const table = `table inet fault-${hook}`;
  const priority = hook === 'prerouting' ? 'raw' : 'filter';
  const nft = (stdin: string) => node.run([...prefix, 'nft', '-f', '-'], { stdin });
  await nft(`${table} { chain fault { type filter hook ${hook} priority ${priority}; ${rule}; }; }`);
  // A flush of the firewall may have removed the table.
  return () => nft(`${table}\ndelete ${table}`);
}

/** The node's own connections still reach all pods. */
export function blockForwardChain(node: Shell): Promise<Repair> {
  return addFaultRule(node, 'forward', 'drop');
}

export function dropVxlan(node: Shell): Promise<Repair> {
  return addFaultRule(node, 'input', 'udp dport 8472 drop');
}

/** As when their processes have exited. `inPod` enters the pods' network namespace. */
export function refuseInPods(node: Shell, inPod: readonly string[]): Promise<Repair> {
  const rules = 'meta l4proto tcp reject with tcp reset; meta l4proto udp reject';
  return addFaultRule(node, 'input', rules, inPod);
}

export async function setPodBridgeDown(node: Shell, bridge = 'pod0'): Promise<Repair> {
  await node.run(['sysctl', '-q', `net.ipv6.conf.${bridge}.keep_addr_on_down=1`]);
  await node.run(['ip', 'link', 'set', bridge, 'down']);
  return () => node.run(['ip', 'link', 'set', bridge, 'up']);
}
