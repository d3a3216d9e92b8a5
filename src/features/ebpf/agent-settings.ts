/** Parses the responses of cilium-agent's API (api/v1/openapi.yaml in Cilium's source). */

import { fullListOf, type RawRecord, recordOf, shortTextOf } from '../../kube/raw.ts';
import { fail, ok, type Result } from '../../lib/result.ts';

/** What cilium-agent says about its datapath on this node. Plain JSON, because the helper sends it to the daemon. */
export type AgentSettings = {
  readonly replacesKubeProxy: boolean;
  /** The names of the NICs on which Cilium serves Services. */
  readonly devices: readonly string[];
  /** `loadBalancer.acceleration`: Cilium translates packets in XDP, before any tc program sees them. */
  readonly usesXdp: boolean;
  /** TCP Services use DSR by default, as in the modes `dsr` and `hybrid`. */
  readonly usesDsr: boolean;
  readonly usesMaglev: boolean;
  /** A Service can choose its mode with `service.cilium.io/forwarding-mode`. */
  readonly allowsModeAnnotation: boolean;
  /** A Service can choose its algorithm with `service.cilium.io/lb-algorithm`. */
  readonly allowsAlgorithmAnnotation: boolean;
  /** Packets from local pods leave the node without passing netfilter. */
  readonly usesBpfHostRouting: boolean;
  readonly hasBpfMasquerading: boolean;
  readonly hasHostFirewall: boolean | 'unknown';
  /** `installNoConntrackIptablesRules`: netfilter's conntrack ignores the packets of pods. */
  readonly skipsConntrack: boolean;
  /** The Services that Cilium hands to Envoy, as `namespace/name`. `unknown` if it may do so, but did not list them. */
  readonly envoyServices: readonly string[] | 'unknown';
};

/** The agent's table of CiliumEnvoyConfigs and CiliumClusterwideEnvoyConfigs. */
export const ENVOY_TABLE = 'ciliumenvoyconfigs';
/** Older agents may have the table, but leave it empty. */
const FIRST_MINOR_WITH_ENVOY_TABLE = 18;
const MAX_NAME_LENGTH = 253;

/**
 * Parses the bodies of `GET /v1/healthz` and `GET /v1/config`. A missing or unknown value counts as the one with which lbd leaves more
 * to Cilium. `envoyServices` is `unknown` unless the agent ignores Envoy configurations.
 */
export function parseAgentSettings(healthz: unknown, config: unknown): Result<AgentSettings, string> {
  const status = recordOf(healthz);
  // A starting agent answers with 200, and adds each part when its probe has run. Cilium 1.15 has `host-routing` instead of `routing`.
  const replacement = recordOf(status['kube-proxy-replacement']);
  const hostRouting =
    recordOf(status['routing'])['intra-host-routing-mode'] ?? recordOf(status['host-routing'])['mode'];
  const hostFirewall = recordOf(status['host-firewall'])['mode'];
  const isStarting =
    versionOf(healthz) === undefined && (hostRouting === undefined || hostFirewall === undefined);
  if (isStarting || replacement['mode'] === undefined) return fail('cilium-agent is still starting');

  const features = recordOf(replacement['features']);
  const nodePort = recordOf(features['nodePort']);
  // Older agents also serve Services in the mode `False`, with `enable-node-port`.
  const replacesKubeProxy = nodePort['enabled'] === true || isOneOf(replacement['mode'], 'true', 'strict');
  const devices = fullListOf(replacement['deviceList']).flatMap(
    (device) => nameOf(recordOf(device)['name']) ?? [],
  );
  if (replacesKubeProxy && devices.length === 0) return fail('cilium-agent lists no network devices');

  const annotations = fullListOf(features['annotations']);
  const options = recordOf(recordOf(recordOf(config)['status'])['daemonConfigurationMap']);
  const mayBeOn = (option: string) => options[option] !== false;
  return ok({
    replacesKubeProxy,
    devices,
    // The API's schema says `None`, but the agent sends `Disabled`.
    usesXdp: replacesKubeProxy && !isOneOf(nodePort['acceleration'], 'disabled', 'none'),
    usesDsr: replacesKubeProxy && !isOneOf(nodePort['mode'], 'snat'),
    usesMaglev: isOneOf(nodePort['algorithm'], 'maglev'),
    allowsModeAnnotation: annotations.includes('service.cilium.io/forwarding-mode'),
    allowsAlgorithmAnnotation: annotations.includes('service.cilium.io/lb-algorithm'),
    usesBpfHostRouting: !isOneOf(hostRouting, 'legacy'),
    hasBpfMasquerading: mayBeOn('EnableBPFMasquerade'),
    hasHostFirewall: isOneOf(hostFirewall, 'disabled', 'enabled')
      ? isOneOf(hostFirewall, 'enabled')
      : 'unknown',
    skipsConntrack: mayBeOn('InstallNoConntrackIptRules'),
    envoyServices: mayBeOn('EnableL7Proxy') && mayBeOn('EnableEnvoyConfig') ? 'unknown' : [],
  });
}

/** Whether the agent that sent `healthz` lists all of its Envoy configurations in `ENVOY_TABLE`. */
export function hasEnvoyTable(healthz: unknown): boolean {
  const version = versionOf(healthz);
  return version !== undefined && (version.major > 1 || version.minor >= FIRST_MINOR_WITH_ENVOY_TABLE);
}

/** Parses a dump of `ENVOY_TABLE`. The agent omits a table that it lacks, and replaces a row that it cannot encode with a string. */
export function parseEnvoyServices(dump: unknown): AgentSettings['envoyServices'] {
  const table = recordOf(dump)[ENVOY_TABLE];
  if (!Array.isArray(table)) return 'unknown';
  const rows = table.map(recordOf);
  if (rows.some((row) => row['Spec'] === undefined)) return 'unknown';
  return [...new Set(rows.flatMap(redirectedServices))].sort();
}

/** Ignores the configuration's `nodeSelector`, so that all hosts treat a Service alike. */
function redirectedServices(row: RawRecord): readonly string[] {
  const defaultNamespace = nameOf(recordOf(row['Name'])['Namespace']) ?? 'default';
  return fullListOf(recordOf(row['Spec'])['services'])
    .map(recordOf)
    .flatMap((service) => {
      const name = nameOf(service['name']);
      return name === undefined ? [] : `${nameOf(service['namespace']) ?? defaultNamespace}/${name}`;
    });
}

/** The agent's overall status begins with its version, once all of its probes have run. */
function versionOf(healthz: unknown): { readonly major: number; readonly minor: number } | undefined {
  const message = recordOf(recordOf(healthz)['cilium'])['msg'];
  const match = typeof message === 'string' ? /^v?(\d+)\.(\d+)\./.exec(message) : null;
  return match === null ? undefined : { major: Number(match[1]), minor: Number(match[2]) };
}

function nameOf(value: unknown): string | undefined {
  return shortTextOf(value, MAX_NAME_LENGTH);
}

function isOneOf(value: unknown, ...lowerCaseWords: readonly string[]): boolean {
  return typeof value === 'string' && lowerCaseWords.includes(value.toLowerCase());
}
