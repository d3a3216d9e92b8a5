import { BOTH_FAMILIES, type Prefix } from '../../../../lib/ip.ts';
import { type SocketStore, TableSocket } from '../../../../nft/io/table-socket.ts';
import { concatRequests, type NetfilterRequest } from '../../../../nft/message.ts';
import {
  changeEgressRules,
  decodeBounds,
  decodeHosts,
  decodePods,
  dumpHosts,
  dumpInside,
  dumpPods,
  type EgressRules,
  type IntervalBound,
  networksBetween,
  removeEgressTables,
  renewPods,
  replaceEgressTable,
  type SnatPod,
} from '../egress-table.ts';

export type InheritedEgress = Pick<EgressRules, 'inside' | 'replyHops'> & {
  readonly pods: readonly SnatPod[];
};

/** Programs the egress nftables tables. Pod entries time out in case lbd hangs, so that no new pod inherits an old pod's egress IP. */
export class EgressDriver {
  readonly #socket: TableSocket;
  /** A fingerprint of the rules that this process programmed. Undefined if there are none or their state is unknown. */
  #rulesFingerprint: { readonly own: string; readonly rules: string } | undefined;

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
  }

  get hasEarlierRules(): boolean {
    return this.#socket.hasEarlierTables;
  }

  /** Reads the pods, cluster networks and next hops from the egress tables that an earlier lbd process left in the kernel. */
  async readInherited(): Promise<InheritedEgress> {
    const [pods, inside, replyHops]: [SnatPod[], Prefix[], EgressRules['replyHops'][number][]] = [[], [], []];
    for (const family of BOTH_FAMILIES) {
      const bounds: IntervalBound[] = [];
      await this.#socket.query(dumpPods(family), (part) => pods.push(...decodePods(part)));
      await this.#socket.query(dumpHosts(family), (part) => replyHops.push(...decodeHosts(part)));
      await this.#socket.query(dumpInside(family), (part) => bounds.push(...decodeBounds(part)));
      inside.push(...networksBetween(family, bounds));
    }
    return { pods, inside, replyHops };
  }

  /** Programs `rules` and renews the entries of `pods`. Resolves with the reason if the kernel rejects that. Calls must not overlap. */
  async update(rules: EgressRules, pods: readonly SnatPod[], timeoutMs: number): Promise<string | undefined> {
    const wanted = { own: rules.ownBlocks.join(), rules: JSON.stringify(rules) };
    const programmed = this.#rulesFingerprint;
    this.#rulesFingerprint = undefined;
    const changes = BOTH_FAMILIES.flatMap((family): readonly Iterable<NetfilterRequest>[] => {
      if (programmed?.own !== wanted.own) return [replaceEgressTable(family, rules, pods, timeoutMs)];
      const renewal = renewPods(family, pods, timeoutMs);
      return programmed.rules === wanted.rules ? [renewal] : [changeEgressRules(family, rules), renewal];
    });
    const failure = await this.#socket.change(concatRequests(...changes));
    if (failure === undefined) this.#rulesFingerprint = wanted;
    return failure;
  }

  async remove(): Promise<undefined> {
    this.#rulesFingerprint = undefined;
    await this.#socket.remove(removeEgressTables());
  }

  /** Closes the netlink socket. The nftables tables that it owns stay in the kernel as long as systemd keeps a copy of it. */
  async close(): Promise<void> {
    this.#rulesFingerprint = undefined;
    await this.#socket.close();
  }
}
