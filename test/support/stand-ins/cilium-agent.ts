import type { AgentSettings } from '../../../src/features/ebpf/agent-settings.ts';
import type { LabHost } from '../lab/lab-host.ts';
import type { LabProcess } from '../lab/lab-process.ts';

/** Cilium with `kubeProxyReplacement=true`, and otherwise its chart's defaults. */
export const DEFAULT_AGENT_SETTINGS: AgentSettings = {
  replacesKubeProxy: true,
  devices: ['eth0'],
  usesXdp: false,
  usesDsr: false,
  usesMaglev: false,
  allowsModeAnnotation: false,
  allowsAlgorithmAnnotation: false,
  usesBpfHostRouting: false,
  hasBpfMasquerading: false,
  hasHostFirewall: false,
  skipsConntrack: false,
  envoyServices: [],
};

export type AgentOptions = Partial<AgentSettings> & {
  /** The agent answers, but none of its status probes has run. */
  readonly isStarting?: boolean;
  /** The value of `nodeport-addresses`, as the agent prints it. */
  readonly nodePortAddresses?: string;
};

/** The response bodies by path, in the shape of Cilium 1.20. */
export function agentResponses(options: AgentOptions = {}) {
  const settings = { ...DEFAULT_AGENT_SETTINGS, ...options };
  const { envoyServices } = settings;
  const starting = {
    cilium: { state: 'Warning', msg: 'Not all probes executed at least once' },
    controllers: null,
  };
  return {
    '/v1/healthz': options.isStarting === true ? starting : agentStatus(settings),
    '/v1/config': {
      status: {
        daemonConfigurationMap: {
          EnableBPFMasquerade: settings.hasBpfMasquerading,
          EnableEnvoyConfig: envoyServices === 'unknown' || envoyServices.length > 0,
          EnableL7Proxy: true,
          InstallNoConntrackIptRules: settings.skipsConntrack,
        },
      },
    },
    '/v1/debuginfo': {
      'environment-variables': ['debug:false', `nodeport-addresses:${options.nodePortAddresses ?? ''}`],
    },
    '/statedb/dump/ciliumenvoyconfigs':
      envoyServices === 'unknown' ? {} : { ciliumenvoyconfigs: envoyServices.map(envoyConfig) },
  };
}

/** The body of `GET /v1/healthz`. */
export function agentStatus(settings: AgentSettings) {
  const { devices, replacesKubeProxy } = settings;
  const nodePort = {
    enabled: true,
    acceleration: settings.usesXdp ? 'Native' : 'Disabled',
    algorithm: settings.usesMaglev ? 'Maglev' : 'Random',
    mode: settings.usesDsr ? 'DSR' : 'SNAT',
  };
  const annotations = [
    ...(settings.allowsModeAnnotation ? ['service.cilium.io/forwarding-mode'] : []),
    ...(settings.allowsAlgorithmAnnotation ? ['service.cilium.io/lb-algorithm'] : []),
    'service.cilium.io/node',
  ];
  return {
    cilium: { state: 'Ok', msg: '1.20.0 (v1.20.0-0a1b2c3d)' },
    ...(settings.hasHostFirewall !== 'unknown' && {
      'host-firewall': { devices, mode: settings.hasHostFirewall ? 'Enabled' : 'Disabled' },
    }),
    'kube-proxy-replacement': {
      mode: replacesKubeProxy ? 'True' : 'False',
      devices,
      deviceList: devices.map((name) => ({ name, ip: [] })),
      features: replacesKubeProxy ? { annotations, nodePort } : { annotations: null, nodePort: {} },
    },
    routing: { 'intra-host-routing-mode': settings.usesBpfHostRouting ? 'BPF' : 'Legacy' },
  };
}

function envoyConfig(service: string) {
  const [namespace, name] = service.split('/');
  return { Name: { Namespace: namespace, Name: name }, Spec: { services: [{ name, namespace }] } };
}

/** The hosts of a lab share /run, so each needs its own mount. */
const MOUNT =
  'mkdir -p /run/cilium && (mountpoint -q /run/cilium || mount -t tmpfs -o mode=755 cilium /run/cilium)';

/** Serves the responses in the last line of its stdin. */
const SERVER = `const path = '/run/cilium/cilium.sock';
  let responses;
  const server = require('node:http').createServer(({ url }, response) => {
    response.statusCode = url in responses ? 200 : 404;
    response.end(JSON.stringify(responses[url]));
  });
  process.umask(0o117);
  process.on('SIGTERM', () => {
    require('node:fs').rmSync(path, { force: true });
    process.exit();
  });
  require('node:fs').rmSync(path, { force: true });
  require('node:readline').createInterface({ input: process.stdin }).on('line', (line) => {
    const update = JSON.parse(line);
    const confirm = () => console.log('serves ' + update.revision);
    responses = update.responses;
    if (server.listening) confirm();
    else server.listen(path, confirm);
  })`;

/** Stands in for cilium-agent's API socket on a lab host. It has no datapath. */
export class CiliumAgent {
  readonly #host: LabHost;
  #options: AgentOptions;
  #process: LabProcess | undefined;
  #revision = 0;

  private constructor(host: LabHost, options: AgentOptions) {
    this.#host = host;
    this.#options = options;
  }

  static async start(host: LabHost, options: AgentOptions = {}): Promise<CiliumAgent> {
    const agent = new CiliumAgent(host, options);
    await agent.restart();
    return agent;
  }

  /** Changes the given options and keeps the others. A stopped agent stays stopped. */
  async change(options: AgentOptions): Promise<void> {
    this.#options = { ...this.#options, ...options };
    const revision = ++this.#revision;
    this.#process?.write(`${JSON.stringify({ revision, responses: agentResponses(this.#options) })}\n`);
    await this.#process?.waitForLine((line) => line === `serves ${revision}`);
  }

  /** Also starts an agent that was stopped, or whose host was powered off and on. */
  async restart(options: AgentOptions = {}): Promise<void> {
    await this.stop();
    await this.#host.run(['sh', '-c', MOUNT]);
    this.#process = await this.#host.spawn([process.execPath, '-e', SERVER]);
    await this.change(options);
  }

  /** A crash leaves the socket file behind. An agent that is terminated removes it. */
  async stop(signal: 'SIGKILL' | 'SIGTERM' = 'SIGKILL'): Promise<void> {
    await this.#process?.stop(signal);
    this.#process = undefined;
  }
}
