import type { Config } from '../../config/types.ts';
import type { Wanted } from '../../election/types.ts';
import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import { type CheckedService, HealthChecks } from '../../kube/health-checks.ts';
import { probeHealthPort } from '../../kube/io/health-prober.ts';
import type { Node, NodeName, Service, ServiceKey } from '../../kube/types.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { problem, problemList } from '../messages/problems/problem.ts';
import type { ServiceEligibility } from '../plan/eligible-nodes.ts';
import { limitUnready } from '../plan/unready-limit.ts';
import { SavedUnreadyVips } from '../state/saved-unready-vips.ts';
import type { Problem } from '../types.ts';

const LOOPBACK = '127.0.0.1' as Ip;
const MAX_TIMER_MS = 60_000;
/** Report readiness changes at most this often, so that 1,000 Services at startup do not cause 1,000 reconciliations. */
const MIN_CHANGE_INTERVAL_MS = 100;
const UNREADY_BEFORE_RESTART = 'kube-proxy on this host was not ready before lbd restarted';

export type KubeProxyHealthOptions = {
  readonly node: string;
  /** The VIPs on this host, with their states. */
  readonly addresses: () => readonly AddressStatus[];
  /** An IP that this host's Node had before the restart. kube-proxy may not listen on the loopback. */
  readonly savedNodeIp?: () => Ip | undefined;
  /** The runtime file in which the next lbd process finds the VIPs for which kube-proxy is not ready. */
  readonly unreadyFile?: string | undefined;
  readonly logger: Logger;
  /** Called when kube-proxy's readiness for a Service has changed, to trigger a reconciliation. */
  readonly onChange: () => void;
};

/** Polls each Service's `healthCheckNodePort` to learn whether this host's kube-proxy is ready for its VIPs. */
export class KubeProxyHealthController {
  readonly saved: SavedUnreadyVips;
  readonly #options: KubeProxyHealthOptions;
  readonly #checks = new HealthChecks(bootTimeMs());
  #polledServices: ReadonlySet<ServiceKey> = new Set();
  #unreadyVips: readonly { readonly ip: Ip; readonly service: ServiceKey }[] = [];
  #kubeProxyIp: Ip | undefined;
  #pollTimer: NodeJS.Timeout | undefined;
  #lastOnChangeAt = bootTimeMs();
  #onChangeTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(options: KubeProxyHealthOptions) {
    this.#options = options;
    this.saved = new SavedUnreadyVips(options.unreadyFile);
  }

  /** Adds `unready` to the result: the VIPs for which this host's kube-proxy is not ready. Also updates which Services are polled. */
  withReadiness(
    wanted: ServiceEligibility,
    desired: readonly DesiredAddress[],
    services: ReadonlyMap<ServiceKey, Service>,
    nodes: ReadonlyMap<NodeName, Node>,
  ): Wanted {
    const { node } = this.#options;
    const vipsByService = servicesToPoll(wanted, desired, services, node);
    const ownNode = nodes.get(node as NodeName);
    // If this host's Node was deleted, keep polling the Node's last IP. kube-proxy may listen only on that IP.
    if (ownNode !== undefined) this.#kubeProxyIp = ownNode.internalIps[0] ?? LOOPBACK;
    this.#kubeProxyIp ??= this.#options.savedNodeIp?.();
    const isNew = [...vipsByService.keys()].some((service) => !this.#polledServices.has(service));
    const held = isNew ? heldIpsOf(this.#options.addresses()) : [];
    const assumedReady = new Set(held.filter((ip) => !this.saved.wasUnready(ip)));
    this.#checks.setTargets(targetsOf(vipsByService, services, assumedReady), bootTimeMs());
    this.#polledServices = new Set(vipsByService.keys());
    const vips = [...this.#checks.unready()].flatMap(([service, reason]) =>
      (vipsByService.get(service) ?? []).map((ip) => ({ ip, service, reason })),
    );
    const declined = limitUnready(vips, this.#checks.ready());
    const unready = new Map(
      declined.map(({ ip, service, reason }) => [ip, problem('kube-proxy', { service, reason }).text]),
    );
    if (wanted.isFresh) this.saved.dropInherited();
    // The first plans after a restart may lack Services.
    for (const ip of this.saved.inherited)
      if (!wanted.addresses.has(ip)) unready.set(ip, UNREADY_BEFORE_RESTART);
    this.#unreadyVips = declined;
    this.saved.save([...unready.keys()]);
    return { ...wanted, unready };
  }

  /** Polls kube-proxy for the Services that `withReadiness()` selected. */
  apply(): void {
    this.#pollDueServices();
  }

  /** A problem for each Service for which this host's kube-proxy is not ready, quoting kube-proxy's response. */
  problems(): readonly Problem[] {
    return problemList([...this.#checks.failing()], ([service, reason]) =>
      problem('kube-proxy', { service, reason }),
    );
  }

  /** The number of polled Services, grouped by their last result. */
  counts(): ReturnType<HealthChecks['counts']> {
    return this.#checks.counts();
  }

  /** How long flap damping still keeps the VIP off this host. For a shared VIP, the longest delay among its Services. */
  damperStatus(ip: Ip): DamperStatus | undefined {
    return this.#unreadyVips
      .flatMap((vip) => (vip.ip === ip ? (this.#checks.damperStatus(vip.service) ?? []) : []))
      .sort((left, right) => right.remainingMs - left.remainingMs)[0];
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#pollTimer);
    clearTimeout(this.#onChangeTimer);
  }

  #pollDueServices(): void {
    if (this.#isClosed) return;
    for (const { service, port } of this.#checks.takeDue(bootTimeMs())) void this.#pollService(service, port);
    clearTimeout(this.#pollTimer);
    const deadline = this.#checks.deadline();
    if (deadline === NEVER) return;
    const delayMs = Math.min(MAX_TIMER_MS, Math.max(1, Math.ceil(deadline - bootTimeMs())));
    this.#pollTimer = setTimeout(() => this.#pollDueServices(), delayMs);
  }

  async #pollService(service: ServiceKey, port: number): Promise<void> {
    const response = await probeHealthPort(this.#kubeProxyIp ?? LOOPBACK, port);
    if (this.#checks.recordResult(service, port, response, bootTimeMs())) {
      this.#options.logger.problemsChanged();
      this.#scheduleOnChange();
    }
    this.#pollDueServices();
  }

  /** Triggers a reconciliation after a readiness change: at once for the first, and batched for those that follow. */
  #scheduleOnChange(): void {
    if (this.#isClosed || this.#onChangeTimer !== undefined) return;
    const delayMs = Math.max(0, this.#lastOnChangeAt + MIN_CHANGE_INTERVAL_MS - bootTimeMs());
    this.#onChangeTimer = setTimeout(() => {
      this.#onChangeTimer = undefined;
      this.#lastOnChangeAt = bootTimeMs();
      this.#options.onChange();
    }, delayMs);
  }
}

export function kubeProxyHealthOf(
  { kubernetes, host }: Config,
  options: Omit<KubeProxyHealthOptions, 'node'>,
): KubeProxyHealthController | undefined {
  return kubernetes.healthCheckNodePorts
    ? new KubeProxyHealthController({ ...options, node: host.node })
    : undefined;
}

function heldIpsOf(addresses: readonly AddressStatus[]): readonly Ip[] {
  return addresses.filter(({ state }) => state === 'held').map(({ ip }) => ip);
}

/** The Services to poll, each with its VIPs that need an endpoint on this host. */
function servicesToPoll(
  wanted: ServiceEligibility,
  desired: readonly DesiredAddress[],
  services: ReadonlyMap<ServiceKey, Service>,
  node: string,
): ReadonlyMap<ServiceKey, readonly Ip[]> {
  const vipsByService = new Map<ServiceKey, Ip[]>();
  const isUnserved = (key: ServiceKey, ip: Ip) =>
    wanted.unserved.some((one) => one.key === key && one.ip === ip);
  for (const { ip, services: keys } of desired) {
    const { nodes, isLastResort } = wanted.addresses.get(ip) ?? {};
    // Skip a VIP with only terminating endpoints. Its health check port reports failure, but no other host could serve it better.
    if (nodes?.has(node) !== true || isLastResort) continue;
    for (const key of keys as readonly ServiceKey[]) {
      // Skip a Service without an endpoint on this host: its health check port would always report failure.
      if (services.get(key)?.healthCheckNodePort === undefined || isUnserved(key, ip)) continue;
      const known = vipsByService.get(key);
      if (known === undefined) vipsByService.set(key, [ip]);
      else known.push(ip);
    }
  }
  return vipsByService;
}

function* targetsOf(
  vipsByService: ReadonlyMap<ServiceKey, readonly Ip[]>,
  services: ReadonlyMap<ServiceKey, Service>,
  assumedReady: ReadonlySet<Ip>,
): Iterable<CheckedService> {
  for (const [service, ips] of vipsByService) {
    const port = services.get(service)?.healthCheckNodePort;
    if (port !== undefined) yield { service, port, isServed: ips.some((ip) => assumedReady.has(ip)) };
  }
}
