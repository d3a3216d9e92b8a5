import type { FeatureHost } from '../../daemon/controllers/feature.ts';
import type { MemberName } from '../../election/types.ts';
import type { NodeName } from '../../kube/types.ts';

export type OwnCordonOptions = Pick<
  FeatureHost,
  'currentConfig' | 'nodes' | 'peers' | 'election' | 'gossipMeta'
> & {
  /** Whether connections survive when a VIP leaves this host, as far as lbd knows. */
  readonly keepsConnections: () => boolean;
  /** Tests whether the packets that other hosts would forward to this one arrive. */
  readonly testPaths: () => Promise<boolean>;
};

/** `exempt`: a cordon moves no VIP from or to this host. */
type CordonState = 'cordoned' | 'uncordoned' | 'exempt';

/** What this host gossips about its Node's cordon. A cordon that would move VIPs counts only after a test of the paths for their connections. */
export class OwnCordon {
  readonly #options: OwnCordonOptions;
  #state: CordonState = 'exempt';
  /** The test for the present cordon. `hasPassed` is undefined while it runs. */
  #test: { hasPassed?: boolean } | undefined;

  constructor(options: OwnCordonOptions) {
    this.#options = options;
  }

  get state(): CordonState {
    return this.#state;
  }

  update(): void {
    const previous = this.#state;
    this.#state = this.#currentState();
    if (this.#state !== previous) this.#options.gossipMeta();
  }

  #currentState(): CordonState {
    const { currentConfig, nodes, keepsConnections } = this.#options;
    const { host, local } = currentConfig();
    const known = nodes();
    if (!local.handOverOnCordon || !local.keepConnections || known === undefined) return 'exempt';
    if (!known.get(host.node as NodeName)?.isCordoned) {
      this.#test = undefined;
      return keepsConnections() ? 'uncordoned' : 'exempt';
    }
    // The test comes first, because it may also clear an earlier failure.
    return this.#passesTest() && keepsConnections() ? 'cordoned' : 'exempt';
  }

  #passesTest(): boolean {
    const { currentConfig, election, peers, testPaths } = this.#options;
    if (this.#test !== undefined) return this.#test.hasPassed === true;
    const ownVips = election()
      ?.ownership.claims()
      .ownedBy(currentConfig().host.name as MemberName);
    if (!ownVips?.size) return true;
    if (!peers().areKnown) return false;
    const test: { hasPassed?: boolean } = {};
    this.#test = test;
    void testPaths().then((hasPassed) => {
      test.hasPassed = hasPassed;
      this.update();
    });
    return false;
  }
}
