/** Stage 3: the allocator writes new and released VIPs to `status.loadBalancer.ingress` of the Services. */

import type { Layer2Driver } from '../../../iface/io/layer2-driver.ts';
import type { StatusChange } from '../../../kube/status-patch.ts';
import { HOST_ADDRESS, HOST_PART, type Service } from '../../../kube/types.ts';
import { errorText } from '../../../lib/errors.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import type { StatusWrite } from '../../plan/allocation-plan.ts';
import type { FormerAddressFile } from '../../state/hosts/former-address-file.ts';
import type { VipModes } from '../../state/vip-modes.ts';
import { conditionsOfWrite, type OriginOf } from '../../status/conditions.ts';
import type { ExternalIpamController } from '../allocation/external-ipam-controller.ts';
import type { HostPool } from '../allocation/host-pool.ts';
import type { PrefixPool } from '../allocation/prefix-pool.ts';
import type { SourceRecords } from '../allocation/source-records.ts';
import { StatusWrites, type WriteOutcome } from '../allocation/status-writes.ts';
import type { EventReporter } from '../event-reporter.ts';
import type { Reconciliation } from './allocate.ts';
import type { CommonDeps } from './types.ts';

export type StatusDeps = CommonDeps & {
  readonly sourceRecords: Pick<SourceRecords, 'add'>;
  readonly formerAddresses: Pick<FormerAddressFile, 'markComplete'>;
  readonly externalIpam: Pick<ExternalIpamController, 'waitingEvents'>;
  readonly hostPool: Pick<HostPool, 'areHostVips'>;
  readonly prefixPool: Pick<PrefixPool, 'areFromHostParts'>;
  readonly vipModes: Pick<VipModes, 'isRouted'>;
  readonly layer2Driver: Pick<Layer2Driver, 'confirmAllocated' | 'isConfirming'>;
};

export class StatusStage {
  /** Tracks the pending status writes, and retries the failed ones. */
  readonly writes: StatusWrites;
  readonly #deps: StatusDeps;
  readonly #events: EventReporter;

  /** `onChange` is called when a status write has failed or can be retried. */
  constructor(deps: StatusDeps, events: EventReporter, onChange: () => void) {
    this.#deps = deps;
    this.#events = events;
    this.writes = new StatusWrites({
      writeStatus: (write) => {
        const { service, addresses } = write;
        const conditions = deps.sourceRecords.add(
          conditionsOfWrite(write, this.originOf),
          service,
          addresses,
        );
        return this.patchStatus(service, { ips: addresses, conditions });
      },
      event: (note) => deps.cluster.event(note),
      logger: deps.logger,
      now: deps.now,
      onAllocated: (ips) => {
        const layer2Ips = ips.filter((ip) => !deps.vipModes.isRouted(ip));
        // Send one more ARP or NDP probe for the new VIPs. Defer it, so that it does not delay the status write's HTTP request.
        if (layer2Ips.length > 0) setImmediate(() => deps.layer2Driver.confirmAllocated(layer2Ips));
      },
      isConfirming: (ip) => deps.layer2Driver.isConfirming(ip),
      onChange,
    });
  }

  /** Starts the status writes, and emits the Events about the allocation. Returns whether a request was sent. */
  writeStatuses({ plan, allocations, mayAllocate, hasChanged }: Reconciliation): boolean {
    const { cluster, formerAddresses, externalIpam } = this.#deps;
    const services = cluster.services();
    const isCurrent = ({ service: { key } }: StatusWrite): boolean => {
      const service = services.get(key);
      return service !== undefined && !hasChanged(service);
    };
    const writes = mayAllocate ? plan.writes.filter(isCurrent) : [];
    if (mayAllocate) formerAddresses.markComplete();
    const hasSent = this.writes.startWrites(writes, services, mayAllocate);
    // Emit allocation warnings now. A write's response can cancel the report stage, and a warning's cause may be gone by the next
    // one. There may be thousands of warnings, so they run in time slices of their own.
    const refusals = [...(mayAllocate ? plan.refusals : []), ...externalIpam.waitingEvents()];
    void runInSlices(this.#events.emitRefusals(refusals));
    // Record the allocations before any VIP is added. A Service that is deleted right afterwards then still gets its `Released` Event.
    if (mayAllocate) this.#events.emitReleases(allocations, services);
    return hasSent;
  }

  /** The reason of the `Allocated` condition for VIPs that are a host's own IP or follow an IPv6 prefix. */
  readonly originOf: OriginOf = (service, ips) => {
    if (this.#deps.hostPool.areHostVips(service, ips)) return HOST_ADDRESS;
    return this.#deps.prefixPool.areFromHostParts(service, ips) ? HOST_PART : undefined;
  };

  async patchStatus(service: Service, change: StatusChange): Promise<WriteOutcome> {
    const outcome = await this.#deps.cluster.writeStatus(service, change);
    if (typeof outcome === 'string') return { kind: outcome };
    const { error } = outcome;
    return { kind: 'failed', message: errorText(error), retryAfterMs: error.failure.retryAfterMs };
  }
}
