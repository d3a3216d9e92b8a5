import type { AgentSettings } from '../../features/ebpf/agent-settings.ts';
import { AGENT_SOCKET, getFromAgent, queryAgent } from '../../features/ebpf/io/cilium-agent.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { fullListOf, recordOf } from '../../kube/raw.ts';
import { FAMILY_BITS, familyOf, type Prefix, parseIp, prefixOf } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';

const NODE_PORT_ENTRY = 'nodeport-addresses:';

export type CiliumSettings = AgentSettings & {
  /** Cilium's Helm value `nodePort.addresses`: the CIDRs on which it serves NodePorts. If empty, it uses one address of each device. */
  readonly nodePortAddresses: Result<readonly Prefix[], string>;
};

/** Queries this node's cilium-agent, which unlike the ConfigMap knows the node's overrides. Undefined on a host without Cilium. */
export async function readCiliumSettings(
  observed: { readonly host: Pick<HostView, 'isCiliumNode'> } | string,
  socketPath = AGENT_SOCKET,
): Promise<Result<CiliumSettings, string> | undefined> {
  if (typeof observed === 'string' || observed.host.isCiliumNode !== true) return undefined;
  const agent = await queryAgent(socketPath);
  if (!agent.ok) return agent;
  const nodePortAddresses = agent.value.replacesKubeProxy ? await readNodePortAddresses(socketPath) : ok([]);
  return ok({ ...agent.value, nodePortAddresses });
}

/**
 * Only `/v1/debuginfo` has this setting. That response lists all endpoints and Services, so it is too large for `queryAgent()`. The
 * agent prints a list from its ConfigMap, but leaves one from its command line empty (`daemonSettings()` in pkg/debug/api/cell.go).
 */
async function readNodePortAddresses(socketPath: string): Promise<CiliumSettings['nodePortAddresses']> {
  const info = await getFromAgent('/v1/debuginfo', socketPath);
  if (!info.ok) return info;
  const entry = fullListOf(recordOf(info.value)['environment-variables'])
    .filter((each) => typeof each === 'string')
    .find((each) => each.startsWith(NODE_PORT_ENTRY));
  if (entry === undefined) return fail('cilium-agent does not report it');
  return ok(
    entry
      .slice(NODE_PORT_ENTRY.length)
      .split(/[\s,]+/)
      .flatMap(cidrOf),
  );
}

/** Parses a CIDR and ignores its host bits, as Cilium does. */
function cidrOf(text: string): readonly Prefix[] {
  const [, address = '', length = ''] = /^(.+)\/(\d+)$/.exec(text) ?? [];
  const ip = parseIp(address);
  return ip === undefined || Number(length) > FAMILY_BITS[familyOf(ip)] ? [] : [prefixOf(ip, Number(length))];
}
