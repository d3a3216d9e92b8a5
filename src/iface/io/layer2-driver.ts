import type { VipStateOnHost } from '../../election/types.ts';
import { errorText } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { netlinkProcess } from '../../sys/sockets/netlink-process.ts';
import { ChosenNics } from '../host/chosen-nics.ts';
import type { Nic } from '../host/nic.ts';
import { NicNames } from '../host/nic-names.ts';
import type { NicRules } from '../host/nic-rules.ts';
import { buildHostView, type HostView, interfacesInUse } from '../host/nic-selection.ts';
import { type AddressKey, addressKey, type KernelChanges } from '../host/observed.ts';
import { sourceAddressFor } from '../host/own-address.ts';
import { isAnsweredByLbd, requestSourceFor } from '../host/request-source.ts';
import { FrameBatches } from '../layer2/frame-batches.ts';
import { addressStatuses, availabilityOf, heldCount, interfaceName } from '../layer2/layer2-status.ts';
import type {
  AddressAvailability,
  AddressReport,
  DriverEvent,
  Frame,
  Layer2Settings,
  PlacedAddress,
  VipOutcome,
  VipRequest,
} from '../layer2/layer2-types.ts';
import type { Layer2Vips } from '../layer2/layer2-vips.ts';
import { MAC_BROADCAST } from '../mac.ts';
import { kernelKey, toAddressRequest } from '../programming/address-request.ts';
import {
  anchorsFor,
  hasExpectedPeer,
  isAnchor,
  loneAnchors,
  toRemoval,
  unusedAnchorRemovals,
} from '../programming/anchor.ts';
import { isRoutedLink } from '../routed/routed-link.ts';
import type { AddressRequest, AddressStatus, IfIndex, KernelAddress, KernelRoute } from '../types.ts';
import { encodeArpProbeReply } from '../wire/arp-codec.ts';
import type { ArpNdpSender } from '../wire/arp-ndp-sender.ts';
import { probeFrame, requestFrame, routineProbeFrame, unicastProbeFrame } from '../wire/frames.ts';
import { MachineNames } from '../wire/machine-names.ts';
import { AddressWriter } from './address-writer.ts';
import { DampedLinks } from './damped-links.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import type { Rtnetlink } from './netlink/rtnetlink.ts';
import { failedOutcome, findBrokenAddresses, pairOutcomes } from './program-outcomes.ts';
import { allowPromotions } from './promotion.ts';
import type { VipWriter } from './vip-writer.ts';
import type { Wire } from './wire.ts';

/** An event for the log about a VIP, with the names of the NIC, machine and program involved. */
export type NamedReport = AddressReport & {
  readonly interface: string | undefined;
  /** The conflicting machine: its MAC, and its IP if known. */
  readonly other?: string;
  /** The program that removed or changed the VIP, if the kernel reports it. */
  readonly by?: string;
};

export type Layer2DriverOptions = {
  readonly rtnetlink: Rtnetlink;
  readonly wire: Wire;
  readonly managedAddresses: ManagedAddresses;
  /** Adds VIPs to the kernel, some with a route that sets the source IP of this host's connections to them. The daemon always sets this. */
  readonly writer?: VipWriter;
  readonly rules: NicRules;
  readonly logger: Logger;
  /** The layer 2 VIP state machine. The driver only reads it, and changes it through `dispatch`. */
  readonly machine: Layer2Vips;
  /** Sends an event to the layer 2 VIP state machine. If that is still handling another event, this one is queued. */
  readonly dispatch: (event: DriverEvent) => void;
  /** Called when the host's network has changed, which may affect allocation. */
  readonly onVipsChanged: () => void;
  /** Called when `host()` has caught up with kernel changes that were held back while a link flapped. */
  readonly onDampedUpdate?: () => void;
  /** Called just before released VIPs are removed from the kernel. */
  readonly onRemoving?: (ips: readonly Ip[]) => void;
};

/** The I/O side of the layer 2 VIP state machine. It reports kernel changes, and sends netlink requests and ARP or NDP frames. */
export class Layer2Driver {
  readonly #options: Layer2DriverOptions;
  readonly #vips: Layer2Vips;
  readonly #writer: Pick<VipWriter, 'write'>;
  #nicRules: NicRules;
  readonly #nicNames = new NicNames();
  /** The NICs that carry VIPs if the configuration names none. */
  readonly chosenNics = new ChosenNics();
  readonly #dampedLinks = new DampedLinks((bounced) => {
    this.#updateHostView();
    this.#reportBounces(bounced);
    this.#options.onDampedUpdate?.();
  });
  #nicsInUse: readonly Nic[] = [];
  /** The NICs on which lbd has recently probed other hosts. lbd listens for replies on them, whether or not they carry VIPs. */
  readonly #probedNics = new Set<IfIndex>();
  readonly #machineNames = new MachineNames();
  #reportedV6Count = 0;
  /** Identifies the program that removed or changed each held VIP, by its netlink port ID. Kept until the repair is logged. */
  readonly #changerPortIds = new Map<Ip, number>();
  #isWriting = false;
  #idleWaiters: (() => void)[] = [];
  /** Each NIC's gateways, cached until the routes change, because they are looked up for every frame. */
  #gatewayCache:
    | { readonly routes: readonly KernelRoute[]; readonly byNic: ReadonlyMap<IfIndex, readonly Ip[]> }
    | undefined;
  /** Whether Cilium was ever seen here. It stays true, so that VIPs do not change their prefix length while Cilium is reinstalled. */
  #hadCilium = false;
  /** True until gossip has read its saved members, so that a restart does not remove the VIPs of a single host without a carrier. */
  #isAlone = true;
  #isClosed = false;

  constructor(options: Layer2DriverOptions) {
    this.#options = options;
    this.#vips = options.machine;
    this.#writer = options.writer ?? new AddressWriter(options.rtnetlink, options.managedAddresses);
    this.#nicRules = options.rules;
  }

  /** Adopts the VIPs that are already in the kernel. Call once, after `Rtnetlink.start()`. Set `hadCilium` if an earlier run saw Cilium. */
  start(hadCilium = false): void {
    this.#hadCilium = hadCilium;
    const addresses = [...this.#options.rtnetlink.observed().addresses.values()];
    this.#options.managedAddresses.forgetAllBut(addresses);
    this.#updateHostView();
    const ours = addresses.filter((address) => this.#isOurs(address) && this.#isLayer2Vip(address));
    this.#addressesChanged(ours, []);
    this.#options.writer?.start();
  }

  kernelChanged(changes: KernelChanges): void {
    this.#options.writer?.kernelChanged(changes);
    const present = changes.addresses.present.filter((address) => this.#isOurs(address));
    const foreign = changes.addresses.present.filter((address) => !this.#isOurs(address));
    const gone = changes.addresses.gone;
    const linksChanged = changes.links.present.length > 0 || changes.links.gone.length > 0;
    const hostChanged = foreign.length > 0 || gone.some((address) => !this.#isOurs(address));
    this.#options.managedAddresses.onPresent(present);
    this.#options.managedAddresses.onAbsent(
      gone.filter((address) => this.#isOnRoutedLink(address) || this.#isLayer2Vip(address)),
    );
    // Before any event, so that the removal precedes the repair of the VIPs.
    if (!this.#isWriting) this.#removeLoneAnchors(gone);
    const bounced = this.#dampedLinks.recordTransitions(
      changes.linkTransitions,
      this.#options.rtnetlink.observed().links,
    );
    const mayHostDiffer = linksChanged || changes.routesChanged || hostChanged;
    if (mayHostDiffer && this.#dampedLinks.mayUpdate()) this.#updateHostView();
    this.#reportBounces(bounced);
    this.#recordChangers([...present, ...gone], changes.changedBy);
    // For the state machine, an address that now belongs to another program counts as removed.
    const layer2Addresses = present.filter((address) => this.#isLayer2Vip(address));
    const lost = [...gone, ...foreign].filter((address) => this.#isLayer2Vip(address));
    this.#addressesChanged(layer2Addresses, lost);
  }

  #removeLoneAnchors(gone: readonly KernelAddress[]): void {
    const { addresses } = this.#options.rtnetlink.observed();
    const anchors = this.#nicsInUse
      .filter(({ ifIndex }) => gone.some((each) => each.ifIndex === ifIndex && !isAnchor(each)))
      .flatMap(({ ifIndex }) => loneAnchors(ifIndex, addresses.values()))
      .filter((anchor) => this.#isOurs(anchor));
    if (anchors.length === 0 || this.#isClosed) return;
    this.#writer
      .write(anchors.map(toRemoval), {})
      .catch((error: unknown) =>
        this.#options.logger.error({ error: errorText(error) }, 'address.program-failed'),
      );
  }

  #reportBounces(links: readonly IfIndex[]): void {
    for (const ifIndex of links) this.#dispatch({ kind: 'link-bounced', ifIndex });
  }

  #addressesChanged(present: readonly KernelAddress[], gone: readonly PlacedAddress[]): void {
    const { v6Count: hostV6Count } = this.#options.rtnetlink.observed();
    if (present.length + gone.length === 0 && hostV6Count === this.#reportedV6Count) return;
    this.#reportedV6Count = hostV6Count;
    this.#dispatch({ kind: 'addresses-changed', present, gone, hostV6Count });
  }

  #recordChangers(addresses: readonly KernelAddress[], portBySubject: KernelChanges['changedBy']): void {
    for (const address of addresses) {
      const port = portBySubject?.get(addressKey(address));
      if (port === undefined || this.#vips.state(address.ip) !== 'held')
        this.#changerPortIds.delete(address.ip);
      else this.#changerPortIds.set(address.ip, port);
    }
  }

  /** The current kernel lifetime of each VIP; 0 is permanent. It grows with the number of VIPs. */
  lifetimeMs(): number {
    return this.#vips.lifetimes.lifetimeMs;
  }

  /** When lbd last sent a request to add or renew a VIP that the kernel then accepted. */
  lastRenewedAt(): Instant | undefined {
    return this.#vips.lifetimes.lastRenewedAt;
  }

  state(ip: Ip): VipStateOnHost {
    return this.#vips.state(ip);
  }

  host(): HostView {
    return this.#vips.host();
  }

  /** The gateways of the default routes through a NIC. */
  gateways(ifIndex: IfIndex): readonly Ip[] {
    const { routes } = this.#options.rtnetlink.observed();
    if (this.#gatewayCache?.routes !== routes) this.#gatewayCache = { routes, byNic: gatewaysByNic(routes) };
    return this.#gatewayCache.byNic.get(ifIndex) ?? [];
  }

  /** Sends an ordinary ARP request or neighbour solicitation for each address, without waiting for replies. Returns the number sent. */
  sendRequests(ifIndex: IfIndex, ips: readonly Ip[]): number {
    const nic = this.#nicsInUse.find((candidate) => candidate.ifIndex === ifIndex);
    if (nic === undefined || this.#isClosed) return 0;
    const frames = ips.flatMap((ip) => {
      const source = sourceAddressFor(this.#vips.host(), nic, ip);
      return source === undefined ? [] : [requestFrame(nic.mac, source, ip)];
    });
    return frames.length === 0 ? 0 : this.#options.wire.send(ifIndex, frames).sent;
  }

  reconfigure(settings: Layer2Settings, rules: NicRules): void {
    this.#nicRules = rules;
    this.#nicNames.forget();
    this.#options.rtnetlink.recheckPodLinks();
    this.#updateHostView();
    this.#dispatch({ kind: 'settings-changed', settings });
  }

  /** Sets the InternalIPs of this host's Node, and returns whether they have changed. */
  setNodeIps(nodeIps: readonly Ip[]): boolean {
    if (nodeIps.join() === this.chosenNics.nodeIps.join()) return false;
    this.chosenNics.nodeIps = nodeIps;
    this.#updateHostView();
    return true;
  }

  /** Sets whether this host knows no other member. Only then do its NICs keep their VIPs without a carrier (safety rule 10). */
  setAlone(isAlone: boolean): void {
    if (isAlone === this.#isAlone) return;
    this.#isAlone = isAlone;
    this.#updateHostView();
  }

  /** Probes newly allocated IPs once more while their Service status is written, in case a machine has started to use one. */
  confirmAllocated(ips: readonly Ip[]): void {
    this.#dispatch({ kind: 'allocated', ips });
  }

  /** Whether the probe of `confirmAllocated()` waits for the rate limit, or for a reply. */
  isConfirming(ip: Ip): boolean {
    return this.#vips.isConfirming(ip);
  }

  /** Whether another machine uses an address that this host is acquiring or has just allocated. */
  isTakenByOther(ip: Ip, options?: { readonly ignoreMembers: boolean }): boolean {
    return this.#vips.isTakenByOther(ip, options);
  }

  /** Whether the failover of `ip` to this host is waiting because the previous owner still answers. */
  isStillServed(ip: Ip): boolean {
    const { servedSince, proxyDeadline } = this.#vips.failoverState(ip) ?? {};
    return servedSince !== undefined && proxyDeadline === undefined;
  }

  /** How long one round of the periodic ARP and NDP probes takes, which check each held VIP for a duplicate address. */
  scanPeriodMs(): number {
    return this.#vips.lifetimes.scanPeriodMs;
  }

  availabilityOf(ip: Ip): AddressAvailability {
    return availabilityOf(this.#vips, ip, bootTimeMs());
  }

  statuses(): readonly AddressStatus[] {
    return addressStatuses(this.#vips, bootTimeMs(), (mac, vip) => this.#machineNames.nameOf(mac, vip));
  }

  /** The number of layer 2 VIPs that this host should hold, and how many of them it holds without a conflict. */
  counts(): { readonly all: number; readonly held: number } {
    return { all: this.#vips.entries().size, held: heldCount(this.#vips) };
  }

  /** The NICs that are selected for layer 2 VIPs, whether or not they have any yet. */
  nics(): readonly Nic[] {
    return this.#nicsInUse;
  }

  /** Removes all layer 2 VIPs from the kernel. Resolves when the kernel has responded. */
  async removeAll(): Promise<void> {
    this.#dispatch({ kind: 'stopped' });
    while (this.#isWriting) await new Promise<void>((resolve) => this.#idleWaiters.push(resolve));
    await this.#options.writer?.removeAll();
  }

  /** Stops renewing VIPs. They stay in the kernel until their lifetime expires. */
  close(): void {
    this.#isClosed = true;
    this.#dampedLinks.close();
    this.#options.writer?.close();
  }

  /** Learns the sender's IP from an ARP or NDP frame, to identify that machine in messages. */
  recordSender(sender: ArpNdpSender): void {
    this.#machineNames.record(sender, bootTimeMs());
  }

  #isOurs(address: KernelAddress): boolean {
    return this.#options.managedAddresses.isOurs(address);
  }

  #isOnRoutedLink(address: KernelAddress): boolean {
    const link = this.#options.rtnetlink.observed().links.get(address.ifIndex);
    return link !== undefined && isRoutedLink(link);
  }

  /** Whether the address has the form of a layer 2 VIP. An IPv4 /32 must have lbd's peer address, and routed VIPs are excluded. */
  #isLayer2Vip(address: KernelAddress): boolean {
    return hasExpectedPeer(address) && !this.#isOnRoutedLink(address);
  }

  #updateHostView(): void {
    const { links, addresses, routes, podLinks } = this.#options.rtnetlink.observed();
    const kernel = {
      links: this.#dampedLinks.dampedLinks(links),
      addresses: addresses.values(),
      routes,
      podLinks,
    };
    const now = bootTimeMs();
    const rules = {
      ...this.#nicRules,
      chosen: this.chosenNics.choiceAt(now),
      hadCilium: this.#hadCilium,
      isAlone: this.#isAlone,
    };
    const host = buildHostView(kernel, rules, (address) => this.#isOurs(address), this.#nicNames.all);
    this.#nicNames.update(host);
    this.#hadCilium = host.isCiliumNode === true;
    if (rules.interfaces.length === 0 && this.chosenNics.update(host, routes, now))
      return this.#updateHostView();
    if (host.signature === this.#vips.host().signature) return;
    this.#listenOnNics(interfacesInUse(host));
    this.#dispatch({ kind: 'host-changed', host });
    this.#options.onVipsChanged();
  }

  #listenOnNics(nics: readonly Nic[]): void {
    const { wire } = this.#options;
    for (const ifIndex of [...this.#nicsInUse.map((nic) => nic.ifIndex), ...this.#probedNics])
      if (!nics.some((other) => other.ifIndex === ifIndex)) wire.unwatch(ifIndex);
    this.#probedNics.clear();
    for (const nic of nics) wire.watch(nic.ifIndex, nic.mac);
    this.#nicsInUse = nics;
    // lbd needs the ports of a NIC that is a bridge.
    this.#options.rtnetlink.recheckPodLinks();
  }

  #dispatch(event: DriverEvent): void {
    if (!this.#isClosed) this.#options.dispatch(event);
  }

  /** Sends ARP and NDP frames, and reports those that could not be sent to the state machine. */
  send(frames: readonly Frame[]): void {
    const batches = new FrameBatches();
    const isRequestOrReply = ({ frame }: Frame): boolean => frame === 'request' || frame === 'reply';
    for (const frame of frames) if (!isRequestOrReply(frame)) this.#collectFrame(batches, frame);
    const unsent = batches.send((ifIndex, each) => this.#options.wire.send(ifIndex, each).unsent);
    for (const frame of frames) if (isRequestOrReply(frame)) this.#sendRequestOrReply(frame);
    if (unsent.probes.length > 0) this.#dispatch({ kind: 'probes-unsent', ips: unsent.probes });
    if (unsent.announcements.length > 0)
      this.#dispatch({ kind: 'announcements-unsent', frames: unsent.announcements });
  }

  /** Sends an ARP or NDP request, or a reply to a member's. Errors are harmless: a host is unreachable only while others do reply. */
  #sendRequestOrReply({ frame, ifIndex, ip, to }: Frame): void {
    const { wire } = this.#options;
    const host = this.#vips.host();
    const nic = host.nics.find((candidate) => candidate.ifIndex === ifIndex);
    if (nic === undefined) return;
    if (frame === 'reply' && to !== undefined)
      return void wire.send(ifIndex, [encodeArpProbeReply(nic.mac, ip, to)]);
    const source = requestSourceFor(host, nic, ip);
    if (source === undefined) return;
    if (!this.#probedNics.has(ifIndex)) wire.watch(ifIndex, nic.mac);
    this.#probedNics.add(ifIndex);
    // Other hosts' socket filters drop a routine probe, so it must not be marked as one if their lbd has to answer it.
    const request = isAnsweredByLbd(host, nic, ip)
      ? unicastProbeFrame(nic.mac, ip, to ?? MAC_BROADCAST, undefined)
      : routineProbeFrame(nic.mac, ip, requestFrame(nic.mac, source, ip, to));
    wire.send(ifIndex, [request]);
  }

  #collectFrame(batches: FrameBatches, { frame: kind, ifIndex, ip, to, form, isRoutine }: Frame): void {
    const nic = this.#nicsInUse.find((candidate) => candidate.ifIndex === ifIndex);
    if (kind === 'announce') return batches.announce(nic, ip, form);
    if (nic === undefined) return;
    const frame =
      to === undefined
        ? probeFrame(nic.mac, ip)
        : unicastProbeFrame(nic.mac, ip, to, requestSourceFor(this.#vips.host(), nic, ip));
    batches.probe(nic, ip, isRoutine ? routineProbeFrame(nic.mac, ip, frame) : frame);
  }

  /** Adds readable names to a VIP's log event: the NIC, a conflicting machine, an interfering program. `names` caches program names. */
  withNames({ report, services, entry }: AddressReport, names: Map<number, string | undefined>): NamedReport {
    const name = 'ifIndex' in report ? interfaceName(this.#vips, report.ifIndex) : undefined;
    const port = report.kind === 'repaired' ? this.#changerPortIds.get(report.ip) : undefined;
    this.#changerPortIds.delete(report.ip);
    if (port !== undefined && !names.has(port)) names.set(port, netlinkProcess(port));
    const by = port === undefined ? undefined : names.get(port);
    const hasOtherMachine = report.kind === 'rival-heard' || report.kind === 'conflict';
    return {
      report,
      interface: name,
      services,
      entry,
      ...(by === undefined ? {} : { by }),
      ...(hasOtherMachine ? { other: this.#machineNames.nameOf(report.mac, report.ip) } : {}),
    };
  }

  /** Writes one batch of VIP changes to the kernel by netlink. The responses are dispatched as a `programmed` event. */
  writeToKernel(operations: readonly VipRequest[], deadline: Instant | undefined): void {
    this.#isWriting = true;
    const sentAt = bootTimeMs();
    const failures: VipOutcome[] = [];
    let requests: readonly VipRequest[] = operations.filter((request) => {
      if (request.op === 'add' || !this.#isForeign(kernelKey(request))) return true;
      failures.push(failedOutcome(request, 'EADDRNOTAVAIL', `${request.ip} was not added by lbd`));
      return false;
    });
    const promotion = allowPromotions(requests, this.#vips.host().nics);
    if (!promotion.ok) {
      for (const request of requests) failures.push(failedOutcome(request, 'EPERM', promotion.error));
      requests = [];
    }
    const releasedIps = requests.flatMap(({ op, ip }) =>
      op === 'remove' && this.#vips.desired(ip) === undefined ? [ip] : [],
    );
    if (releasedIps.length > 0) this.#options.onRemoving?.(releasedIps);
    const writeOptions = {
      mayCatchUp: true,
      ...(deadline !== undefined && deadline !== NEVER && { deadline }),
    };
    const anchors = this.#anchorsFor(requests);
    const anchorRemovals = this.#unusedAnchorRemovals(requests);
    this.#writer
      .write([...anchors, ...requests.map(toAddressRequest), ...anchorRemovals], writeOptions)
      .finally(() => promotion.ok && promotion.restore())
      .then((outcomes) =>
        this.#finishWrite([...pairOutcomes(requests, outcomes.slice(anchors.length)), ...failures], sentAt),
      )
      .catch((error: unknown) => {
        // Kernel errors arrive as outcomes, so a rejected promise is a bug. Log it and fail the batch, but keep renewing VIPs.
        this.#options.logger.error({ error: errorText(error) }, 'address.program-failed');
        this.#finishWrite(
          operations.map((request) => failedOutcome(request, 'EIO', errorText(error))),
          sentAt,
        );
      });
  }

  /** The requests for the link-local helper addresses that keep /32 VIPs from becoming a NIC's primary address (`programming/anchor.ts`). */
  #anchorsFor(requests: readonly VipRequest[]): readonly AddressRequest[] {
    return anchorsFor(requests, this.#vips.host()).filter((anchor) => !this.#isForeign(addressKey(anchor)));
  }

  #unusedAnchorRemovals(requests: readonly VipRequest[]): readonly AddressRequest[] {
    const { addresses } = this.#options.rtnetlink.observed();
    return unusedAnchorRemovals(requests, addresses.values()).filter(
      (anchor) => !this.#isForeign(addressKey(anchor)),
    );
  }

  /** Whether another program has added its own address with this key. The state machine may not know that yet. */
  #isForeign(key: AddressKey): boolean {
    const address = this.#options.rtnetlink.observed().addresses.get(key);
    return address !== undefined && !this.#isOurs(address);
  }

  #finishWrite(outcomes: readonly VipOutcome[], sentAt: Instant): void {
    this.#isWriting = false;
    // This event may call `writeToKernel()` again synchronously, for the next batch.
    this.#dispatch({ kind: 'programmed', outcomes, sentAt });
    const { broken, gone } = findBrokenAddresses(outcomes, this.#options.rtnetlink.observed().addresses);
    this.#addressesChanged(
      broken.filter((address) => this.#isOurs(address)),
      gone,
    );
    if (this.#isWriting) return;
    const waiters = this.#idleWaiters;
    this.#idleWaiters = [];
    for (const resolve of waiters) resolve();
  }
}

function gatewaysByNic(routes: readonly KernelRoute[]): ReadonlyMap<IfIndex, readonly Ip[]> {
  const byNic = new Map<IfIndex, readonly Ip[]>();
  for (const { ifIndex, destination, gateway } of routes) {
    if (ifIndex === undefined || gateway === undefined || destination.length > 0) continue;
    byNic.set(ifIndex, [...new Set([...(byNic.get(ifIndex) ?? []), gateway])]);
  }
  return byNic;
}
