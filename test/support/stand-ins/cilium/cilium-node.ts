import { fileURLToPath } from 'node:url';
import { addCiliumLink } from '../../cilium-lab.ts';
import type { LabHost } from '../../lab/lab-host.ts';
import type { LabProcess } from '../../lab/lab-process.ts';
import { type AgentOptions, CiliumAgent } from '../cilium-agent.ts';
import type { Backend, Command, Frontend } from './datapath-program.ts';
import { HelperSocket } from './helper-socket.ts';

const PROGRAM = fileURLToPath(new URL('datapath-program.ts', import.meta.url));

/** The hosts of a lab share /run, but each needs its own sockets there. */
const OWN_RUN = `own=$(mktemp -d /etc/run.XXXXXX)
  mount -t tmpfs -o mode=755 run $own
  for folder in lab lbd; do mkdir $own/$folder; mount --rbind /run/$folder $own/$folder; done
  mount --no-mtab --move $own /run`;

/** The mark is `REJECT_MARK` of datapath.bpf.c. */
const REJECT = `table inet no-backend {
  chain prerouting { type filter hook prerouting priority -500; meta mark 0x7e7ec700 reject with icmpx port-unreachable; }
}`;
const POD_LINK = 'pod0';

export type CiliumService = Omit<Frontend, 'backends'> & {
  readonly pods: readonly string[];
  /** This node's pod, in the family of the VIP. */
  readonly localPod: string;
};

/** A host on which Cilium replaces kube-proxy: the datapath on all NICs, the agent's API, and lbd-ebpf.socket. */
export class CiliumNode {
  readonly host: LabHost;
  readonly agent: CiliumAgent;
  readonly helperSocket: HelperSocket;
  readonly #datapath: LabProcess;
  #podLink: string | undefined;
  #usesBpfHostRouting = false;
  #commands = 0;

  private constructor(host: LabHost, agent: CiliumAgent, datapath: LabProcess) {
    this.host = host;
    this.agent = agent;
    this.helperSocket = new HelperSocket(host);
    this.#datapath = datapath;
  }

  /** Call it after each boot, before the host gets its pods. */
  static async start(host: LabHost): Promise<CiliumNode> {
    await host.run(['sh', '-ec', OWN_RUN]);
    const devices = nicsOf(host);
    const datapath = await host.spawn([process.execPath, PROGRAM]);
    const node = new CiliumNode(host, await CiliumAgent.start(host, { devices }), datapath);
    await Promise.all([node.#send({ devices }), node.helperSocket.start()]);
    await Promise.all([addCiliumLink(host), host.run(['nft', '-f', '-'], { stdin: REJECT })]);
    return node;
  }

  /** Replaces all Services. Connections keep their pods. */
  async serve(services: readonly CiliumService[]): Promise<void> {
    const nic = this.host.plan.nics.find(({ segment }) => segment === 'lan')?.name ?? 'eth0';
    const podNic = this.#usesBpfHostRouting ? POD_LINK : undefined;
    const frontends = services.map(({ pods, localPod, ...frontend }) => {
      // As with a tunnel, SNAT uses the pods' gateway address. So its ports never collide with those that netfilter chooses.
      const snat = { snatSource: localPod.replace(/\d+$/, '1'), nic };
      return {
        ...frontend,
        backends: pods.map((pod): Backend => (pod === localPod ? { pod, nic: podNic } : { pod, ...snat })),
      };
    });
    const isFirst = this.#podLink === undefined;
    this.#podLink = POD_LINK;
    await this.#send({ frontends, ...(isFirst && { devices: nicsOf(this.host), podLink: POD_LINK }) });
  }

  /** Attaches new programs at the tail, and keeps the connections. The options change only what the API says. */
  async restartAgent(options: AgentOptions = {}): Promise<void> {
    await this.agent.stop('SIGTERM');
    await this.#send({ devices: nicsOf(this.host), podLink: this.#podLink });
    await this.agent.restart(options);
  }

  /** Makes the Services of the next `serve()` bypass netfilter for the local pod too. */
  useBpfHostRouting(): Promise<void> {
    this.#usesBpfHostRouting = true;
    return this.restartAgent({ usesBpfHostRouting: true });
  }

  /** How many programs besides the stand-in's the kernel has on the ingress of the NICs. */
  otherPrograms(): Promise<number> {
    return this.#send({});
  }

  async #send(command: Omit<Command, 'id'>): Promise<number> {
    const id = ++this.#commands;
    this.#datapath.write(`${JSON.stringify({ id, ...command })}\n`);
    const answer = await this.#datapath.waitForLine((line) => line.startsWith(`${id} `));
    return Number(answer.split(' ')[1]);
  }
}

function nicsOf(host: LabHost): readonly string[] {
  return host.plan.nics.map(({ name }) => name);
}
