/** One host of the lab: its pods, lbd, and stand-ins for systemd, the network manager, flannel and kube-proxy. */

import { randomUUID } from 'node:crypto';
import type { ReloadDocument, StatusDocument } from '../../../src/daemon/types.ts';
import type { Lab } from '../../support/lab/lab.ts';
import type { ServiceObject } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LogLine } from '../../support/lab/lab-lbd.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { nicCommands, routeCommands } from '../../support/lab/lab-topology.ts';
import { releasedBinary } from '../../support/released.ts';
import { BINARY } from '../../support/scenario.ts';
import { startFlannel } from '../../support/stand-ins/flannel.ts';
import { reportSync, startProxyProcess } from '../../support/stand-ins/kube-proxy-process.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { unixRequest } from '../../support/unix-http.ts';
import {
  dnsIp,
  FAMILIES,
  familyOf,
  inPodSubnet,
  nodeIp,
  podCidr,
  podIp,
  STATIC_ROUTE,
} from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';
import { SERVICE_NAMES } from '../plan/steps.ts';
import { type Agent, startAgent } from './agent.ts';
import { hostToml } from './configuration.ts';
import { proxyRules } from './proxy-rules.ts';

/** How long a boot takes until lbd starts. */
const BOOT_S = 10;

export class Machine {
  readonly name: string;
  readonly host: LabHost;
  bootId = '';
  /** All pods of the host share one namespace. Undefined while the host is off. */
  pods: Agent | undefined;
  daemon: ServiceManager | undefined;
  readonly #lab: Lab;
  readonly #model: Model;
  readonly #allDaemons: ServiceManager[] = [];
  #rebootedAtMs: number | undefined;
  #proxy: LabProcess | undefined;
  #proxyRules = '';

  constructor(lab: Lab, model: Model, name: string) {
    this.name = name;
    this.host = lab.host(name);
    this.#lab = lab;
    this.#model = model;
  }

  get log(): string {
    return this.#allDaemons.map(({ output }) => output).join('');
  }

  get logLines(): readonly LogLine[] {
    return this.#allDaemons.flatMap(({ logs }) => logs);
  }

  /** Enters the network namespace of the pods. */
  get inPods(): readonly string[] {
    return ['ip', 'netns', 'exec', `pods-${this.bootId}`];
  }

  /** A request to lbd's control socket. */
  async ask<Answer>(method: string, path: string): Promise<Answer> {
    const { code, text } = await unixRequest(this.host.outside('/run/lbd/lbd.sock'), method, `/v1/${path}`);
    if (code >= 400) throw new Error(`lbd on ${this.name} answered ${method} ${path} with ${code}: ${text}`);
    return JSON.parse(text);
  }

  status(): Promise<StatusDocument> {
    return this.ask('GET', 'status');
  }

  /** Boots the host and starts lbd, as far as they are not running. */
  async start(): Promise<void> {
    if (this.pods === undefined) await this.#boot();
    if (this.daemon !== undefined) return;
    const binary = this.#model.host(this.name).isReleased ? releasedBinary() : BINARY;
    const uptimeS =
      this.#rebootedAtMs && BOOT_S + Math.ceil((performance.now() - this.#rebootedAtMs) / 1_000);
    this.daemon = await ServiceManager.start(
      this.#lab,
      this.host,
      hostToml(this.#model, this.name),
      binary,
      uptimeS,
    );
    this.#allDaemons.push(this.daemon);
  }

  async stop(): Promise<void> {
    await this.daemon?.stop();
    await this.daemon?.cleanUp();
    this.daemon = undefined;
  }

  async powerOff(): Promise<void> {
    // Otherwise the kernel would close the connections of the killed processes.
    for (const { segment } of this.host.plan.nics) await this.#lab.segment(segment).carrierDown(this.host);
    await this.host.powerOff();
    this.daemon = this.pods = this.#proxy = undefined;
  }

  /** Reloads lbd if its file has changed, and restarts it if it asks for that. */
  async reconfigure(): Promise<void> {
    const toml = hostToml(this.#model, this.name);
    if (this.daemon === undefined || toml === (await this.host.readFile('/etc/lbd.toml'))) return;
    await this.host.writeFile('/etc/lbd.toml', toml);
    const reload = await this.ask<ReloadDocument>('POST', 'reload');
    if (reload.outcome === 'refused')
      throw new Error(`lbd on ${this.name} refused a reload: ${reload.problems}`);
    if (reload.restartNeededFor.length > 0) await this.daemon.restart();
  }

  async syncProxy(services: readonly ServiceObject[]): Promise<void> {
    if (this.pods === undefined) return;
    await this.#syncProxyProcess();
    const isStale = ['kube-proxy', 'not-ready'].some((fault) => this.#model.hasFault(fault, this.name));
    const rules = proxyRules(this.#model, this.name, services);
    if (isStale || rules === this.#proxyRules) return;
    await this.host.run(['nft', '-f', '-'], { stdin: rules });
    await reportSync(this.host, Date.now(), Date.now());
    this.#proxyRules = rules;
  }

  /** Adds or removes the routes to the pods of other nodes and the static route, as the model says. */
  async syncRoutes(): Promise<void> {
    const isLost = this.#model.hasFault('routes', this.name);
    const commands = this.#model.hosts
      .filter(({ name }) => name !== this.name)
      .flatMap(({ name }) =>
        FAMILIES.map(
          (family) =>
            `route ${isLost ? 'del' : 'replace'} ${podCidr(name, family)} via ${nodeIp(name, family)}\n`,
        ),
      );
    const verb = this.#model.staticRouteHost === this.name ? 'replace' : 'del';
    commands.push(`route ${verb} ${STATIC_ROUTE.destination} via ${STATIC_ROUTE.gateway}\n`);
    // It fails while eth0 is down. `configureNic()` then repeats it.
    await this.host.run(['ip', '-force', '-batch', '-'], { stdin: commands.join(''), mayFail: true });
  }

  async syncIpForwarding(): Promise<void> {
    const value = this.#model.hasFault('sysctl', this.name) ? 0 : 1;
    await this.host.run([
      'sysctl',
      '-q',
      ...FAMILIES.map((family) => `net.ip${family}.conf.all.forwarding=${value}`),
    ]);
  }

  /** Sets the NIC up with its addresses and routes, whatever the state of the other NIC is. */
  async configureNic(nic: string): Promise<void> {
    await this.host.ipBatch(
      nicCommands(this.host.nic(nic)).filter((command) => !command.includes('addrgenmode')),
    );
    if (nic !== 'eth0') return;
    await this.host.ipBatch(routeCommands(this.host.plan));
    await this.syncRoutes();
  }

  /** Another program removes lbd's objects with its own, and restores only its own. */
  async flush(target: string): Promise<void> {
    if (target === 'firewall') {
      await this.host.run(['nft', 'flush', 'ruleset']);
      await this.#startFirewall();
    } else if (target === 'rules') {
      for (const family of ['-4', '-6'])
        await this.host.run(['ip', family, 'rule', 'flush', 'protocol', '108'], { mayFail: true });
    } else {
      // kube-lb0 may not exist, and lbd may add VIPs faster than `ip` removes them.
      await this.host.run(['ip', 'addr', 'flush', 'dev', target], { mayFail: true });
      if (target !== 'kube-lb0') await this.configureNic(target);
    }
  }

  async #syncProxyProcess(): Promise<void> {
    if (['proxy', 'kube-proxy'].some((fault) => this.#model.hasFault(fault, this.name))) {
      await this.#proxy?.stop('SIGKILL');
      this.#proxy = undefined;
    } else if (this.#proxy === undefined) {
      this.#proxy = await startProxyProcess(this.host);
      this.#proxyRules = '';
    }
  }

  async #boot(): Promise<void> {
    if (this.bootId !== '') {
      await this.host.powerOn();
      this.#rebootedAtMs = performance.now();
    }
    this.bootId = randomUUID();
    await this.host.writeFile('/etc/boot-id', `${this.bootId}\n`);
    await this.host.run(['mount', '--bind', '/etc/boot-id', '/proc/sys/kernel/random/boot_id']);
    await this.#startPods();
    await this.syncRoutes();
    await this.#startFirewall();
    await this.#syncProxyProcess();
  }

  async #startPods(): Promise<void> {
    const enter = this.inPods;
    const namespace = enter.at(-1);
    const gateways = FAMILIES.map((family) => inPodSubnet(this.name, family, '1'));
    const pods = FAMILIES.flatMap((family) => [
      ...SERVICE_NAMES.map((service) => podIp(this.name, service, family)),
      dnsIp(this.name, family),
    ]);
    const setUp = (nic: string, ips: readonly string[]) => [
      `link set ${nic} up`,
      ...ips.map((ip) => `addr add dev ${nic} ${ip}/${familyOf(ip) === 'v4' ? '24' : '64 nodad'}`),
    ];
    await this.host.ipBatch([
      `netns add ${namespace}`,
      `link add pod0 type veth peer name eth0 netns ${namespace}`,
      ...setUp('pod0', gateways),
    ]);
    const inside = [...setUp('eth0', pods), ...gateways.map((ip) => `route add default via ${ip}`)];
    await this.host.run([...enter, 'ip', '-batch', '-'], { stdin: `${inside.join('\n')}\n` });
    this.pods = await startAgent(this.host, pods, enter);
  }

  async #startFirewall(): Promise<void> {
    await startFlannel(this.host, 'nftables', {
      v4: { cluster: '10.244.0.0/16', node: podCidr(this.name, 'v4') },
      v6: { cluster: 'fd24::/16', node: podCidr(this.name, 'v6') },
    });
    this.#proxyRules = '';
  }
}
