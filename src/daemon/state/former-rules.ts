import * as z from 'zod/mini';
import type { BgpPeerConfig, BgpRuleConfig, Config } from '../../config/types.ts';
import { rangesOverlap } from '../../lib/ip.ts';
import { parseLabelSelector } from '../../lib/label-selector.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { ipSchema, orUndefined } from '../../lib/state-schemas.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { recordText, StateRecord } from '../../sys/files/state-record.ts';

const MAX_FILE_BYTES = 16 * 1_024 * 1_024;
const FORMER_RULE_TEXT = 'a rule of the last configuration without errors';

const names = z.array(z.string());
const selectors = z.exactOptional(z.array(z.string().check(z.refine((text) => parseLabelSelector(text).ok))));
const savedSchema = z.object({
  rules: z.array(
    z.object({
      pools: names,
      peers: names,
      hosts: names,
      family: z.exactOptional(z.enum(['v4', 'v6'])),
      nodeSelector: selectors,
      serviceSelector: selectors,
      communities: z.array(z.union([z.uint32(), z.tuple([z.uint32(), z.uint32(), z.uint32()])])),
      med: orUndefined(z.uint32()),
      localPref: orUndefined(z.uint32()),
      prepend: z.uint32(),
      weight: orUndefined(z.literal('endpoints')),
      local: z.boolean(),
      withhold: z.boolean(),
    }),
  ),
  pools: z.array(
    z.object({ name: z.string(), ranges: z.array(z.object({ first: ipSchema, last: ipSchema })) }),
  ),
  peers: z.array(z.object({ name: z.string(), target: z.string() })),
});

/** The rules, and what their names stood for, so that they still match a pool or peer that was renamed. */
type Saved = {
  readonly rules: readonly BgpRuleConfig[];
  readonly pools: readonly Pick<Config['pools'][number], 'name' | 'ranges'>[];
  readonly peers: readonly { readonly name: string; readonly target: string }[];
};

/**
 * Saves the `[[bgp.advertise]]` rules if any of them restricts routes. After a start with a misreading (`config/misreadings.ts`), they
 * come first for the suspended pools. Otherwise an edit that a reload has refused would leak routes at the next reboot.
 */
export class FormerRules {
  readonly #stateFile: StateRecord<Saved | undefined>;
  #saved: Saved | undefined;
  #isSaveDue = false;
  #formerCount = 0;

  constructor(directory: string, logger: Logger) {
    this.#stateFile = new StateRecord<Saved | undefined>({
      directory,
      name: 'bgp-rules',
      maxBytes: MAX_FILE_BYTES,
      read: (document) => (document['rules'] === undefined ? undefined : savedSchema.parse(document)),
      text: () => recordText({ ...this.#saved }),
      isWrittenAtOnce: true,
      logger,
    });
    this.#saved = this.#stateFile.load();
  }

  /** Returns the configuration with the rules that apply. Call `save()` afterwards. */
  apply(config: Config): Config {
    const { bgp, suspendedPools } = config;
    if (suspendedPools === undefined) {
      const next = toSaved(config);
      this.#isSaveDue ||= next !== undefined || this.#saved !== undefined;
      this.#saved = next;
    }
    const former = this.#saved === undefined ? [] : rulesOfSuspendedPools(this.#saved, config);
    this.#formerCount = former.length;
    if (bgp === undefined || former.length === 0) return config;
    return { ...config, bgp: { ...bgp, rules: [...former, ...bgp.rules] } };
  }

  /** Call this only once the state directory exists and is locked. */
  save(): void {
    if (this.#isSaveDue) this.#stateFile.changed();
    this.#isSaveDue = false;
  }

  /** Extends `locationOf`, which knows the configured rules, to the rules that apply. */
  locator(locationOf: (rule: number) => string): (rule: number) => string {
    const count = this.#formerCount;
    return (rule) => (rule < count ? FORMER_RULE_TEXT : locationOf(rule - count));
  }

  close(): Promise<void> {
    return this.#stateFile.close();
  }
}

function toSaved({ bgp, pools }: Config): Saved | undefined {
  if (!bgp?.rules.some(({ withhold, communities }) => withhold || communities.length > 0)) return undefined;
  return {
    rules: bgp.rules,
    pools: pools.map(({ name, ranges }) => ({ name, ranges })),
    peers: bgp.peers.map(identityOf),
  };
}

function identityOf({ name, address, interface: nic, gateway }: BgpPeerConfig): Saved['peers'][number] {
  const target = address ?? nic ?? `gateway ${gateway}`;
  return { name: name ?? target, target };
}

function rulesOfSuspendedPools(
  saved: Saved,
  { bgp, pools, suspendedPools = [] }: Config,
): readonly BgpRuleConfig[] {
  const suspended = pools
    .filter(({ name }) => suspendedPools.includes(name))
    .map(({ name, ranges }) => {
      const former =
        saved.pools.find((pool) => pool.name === name) ??
        saved.pools.find((pool) =>
          pool.ranges.some((old) => ranges.some((range) => rangesOverlap(old, range))),
        );
      return { name, formerName: former?.name ?? name };
    });
  const renamedPeers = (bgp?.peers ?? []).map(identityOf).flatMap(({ name, target }) => {
    if (saved.peers.some((peer) => peer.name === name)) return [];
    return saved.peers.flatMap((peer) => (peer.target === target ? { name, formerName: peer.name } : []));
  });
  const matching = (patterns: readonly string[], candidates: typeof suspended) =>
    candidates.flatMap(({ name, formerName }) => (appliesTo(patterns, formerName) ? name : []));
  return saved.rules.flatMap((rule) => {
    const poolNames = matching(rule.pools, suspended);
    const peers = rule.peers.length === 0 ? [] : [...rule.peers, ...matching(rule.peers, renamedPeers)];
    return poolNames.length === 0 ? [] : { ...rule, pools: poolNames, peers };
  });
}
