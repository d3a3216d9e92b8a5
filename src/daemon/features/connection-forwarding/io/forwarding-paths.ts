import { segmentsOf } from '../../../../election/member-segments.ts';
import { segmentKey } from '../../../../election/segment-key.ts';
import type { Member } from '../../../../election/types.ts';
import { type HostView, type Nic, selectNic } from '../../../../iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../iface/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { Instant } from '../../../../lib/time.ts';
import type { TrialOwner } from '../../common/connectivity-test-owners.ts';
import type { Trial } from '../../common/connectivity-test-table.ts';
import { Trials } from '../../common/io/connectivity-tests.ts';
import type { tryForwarding } from './try-forwarding.ts';

/**
 * Discard (RFC 863). The result applies to all Services, so the test needs a port that no firewall opens on purpose, unlike those of
 * Services, gossip and other tests. Nothing binds to it.
 */
const TRIAL_PORT = 9;

export type ForwardingPathsOptions = {
  readonly tryForwarding: typeof tryForwarding;
  readonly host: () => HostView;
  /** Called when a path becomes blocked or unblocked. */
  readonly onChange: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** A subnet on a NIC, with one of its VIPs to use in tests. */
type Place = { readonly key: string; readonly nic: Nic; readonly subnet: Prefix; readonly vip: Ip };

/** Verifies, for each subnet with layer 2 VIPs, that this host's firewall lets forwarded packets out to other hosts. */
export class ForwardingPaths {
  readonly #options: ForwardingPathsOptions;
  readonly #trials: Trials;
  /** Cached by VIP until the host's NICs change. */
  readonly #places = new Map<Ip, Place | undefined>();
  /** The distinct subnets, by `key`. */
  readonly #samples = new Map<string, Place>();
  /** The subnets that have another host, and so can be tested. */
  #tried: readonly Place[] = [];

  constructor(options: ForwardingPathsOptions) {
    this.#options = options;
    this.#trials = new Trials({
      run: (trial) => this.#run(trial),
      onChange: options.onChange,
      onFailure: () => options.logger.warn({ nics: this.#blockedNics() }, 'connections.blocked'),
      now: options.now,
    });
  }

  /**
   * The NIC on which the VIP's packets are forwarded, or undefined if there is none or it is blocked. Also registers the VIP's subnet
   * for testing.
   */
  nicOf(vip: Ip): IfIndex | undefined {
    if (!this.#places.has(vip)) this.#place(vip);
    const place = this.#places.get(vip);
    return place === undefined || this.#isBlocked(place) ? undefined : place.nic.ifIndex;
  }

  /** Call it when the NICs may have changed. */
  hostChanged(): void {
    const samples = [...this.#samples.values()];
    this.#places.clear();
    this.#samples.clear();
    for (const { vip } of samples) this.#place(vip);
  }

  /** Sets the other members. An empty list stops the tests. */
  update(others: readonly Member[]): void {
    const paths = new Map<string, TrialOwner>();
    for (const [key, { vip, subnet }] of this.#samples) {
      const host = others
        .values()
        .flatMap((member) => segmentsOf(member).map(({ ip }) => ({ name: member.name, ip })))
        .find(({ ip }) => prefixContains(subnet, ip));
      if (host === undefined) continue;
      const thirds = [{ ip: host.ip, port: TRIAL_PORT, isHost: true }];
      paths.set(key, { name: host.name, as: vip, from: host.ip, ports: [TRIAL_PORT], thirds });
    }
    this.#tried = [...this.#samples].flatMap(([key, sample]) => (paths.has(key) ? [sample] : []));
    this.#trials.update(paths);
  }

  /** Retests soon. Call it when a VIP moves to or from this host. */
  retry(): void {
    this.#trials.retry();
  }

  /** The status message about blocked NICs, or undefined if none is blocked. */
  get blockage(): string | undefined {
    const nics = this.#blockedNics();
    if (nics === '') return undefined;
    return (
      'connections are reset when a VIP moves to this host: its firewall drops the packets that lbd forwards to other hosts ' +
      `on ${nics}; accept "ct state untracked" in the output chain`
    );
  }

  close(): void {
    this.#trials.close();
  }

  #place(vip: Ip): void {
    const selection = selectNic(vip, this.#options.host());
    const place =
      selection.kind === 'nic'
        ? { ...selection, vip, key: `${segmentKey(selection.subnet)} ${selection.nic.name}` }
        : undefined;
    if (place !== undefined && !this.#samples.has(place.key)) this.#samples.set(place.key, place);
    this.#places.set(vip, place && this.#samples.get(place.key));
  }

  /** An untested path counts as open, because the rules of the previous lbd process may be in use. */
  #isBlocked({ key }: Place): boolean {
    return this.#trials.stateOf(key) === 'blocked';
  }

  #blockedNics(): string {
    const blocked = this.#tried.filter((place) => this.#isBlocked(place));
    return [...new Set(blocked.map(({ nic }) => nic.name))].sort().join(', ');
  }

  /** A test that could not run keeps the previous result. */
  async #run({ as: vip, to: host, port }: Trial): Promise<string | undefined> {
    const sample = this.#tried.find((each) => each.vip === vip);
    if (sample === undefined) return undefined;
    const trial = { vip, host, port, nic: sample.nic.name };
    const outcome = await this.#options.tryForwarding(trial).catch(() => 'unknown');
    const isBlocked = outcome === 'unknown' ? this.#isBlocked(sample) : outcome === 'dropped';
    return isBlocked ? 'dropped' : undefined;
  }
}
