/** Parses the rules of the portmap CNI plugin, which implements hostPorts, and traces a packet through them. Pure. */

import { type Ip, parseRange, rangeContains } from '../../lib/ip.ts';

export type Backend = 'iptables' | 'nftables';

/** A packet's destination. `protocol` is in lower case. */
export type Destination = { readonly ip: Ip; readonly protocol: string; readonly port: number };

type Condition = (destination: Destination) => boolean;

type Rule = {
  readonly conditions: readonly Condition[];
  /** True if the rule also matches on something other than the destination, such as the source IP. */
  readonly hasOtherConditions: boolean;
  readonly jump: string | undefined;
  readonly stop: string | undefined;
  readonly pod: string | undefined;
};

export type PortmapRules = {
  readonly entryChain: string;
  readonly chains: ReadonlyMap<string, readonly Rule[]>;
};

/** How `iptables-save` and `nft list` print the parts of a rule. */
const RULE_SYNTAX = {
  iptables: {
    entryChain: 'CNI-HOSTPORT-DNAT',
    ignored: /--comment (?:"(?:[^"\\]|\\.)*"|\S+)|(?<!\S)-m \S+/g,
    ip: /(?<not>! )?(?<!\S)(?:-d|--dst-range|--match-set(?= \S+ dst)) (?<list>\S+)/g,
    port: /(?<not>! )?--dports? (?<list>\S+)/g,
    protocol: /(?<not>! )?(?<!\S)-p (?<list>\S+)/g,
    action: /(?<!\S)-j (?:(?<stop>RETURN|ACCEPT)|DNAT --to-destination (?<pod>\S+)|(?<jump>\S+))/,
  },
  nftables: {
    entryChain: 'prerouting',
    ignored: /comment "[^"]*"|counter packets \d+ bytes \d+/g,
    ip: /\bip6? daddr (?<not>!= )?(?<list>\{[^}]*\}|\S+)/g,
    port: /\bdport (?<not>!= )?(?<list>\{[^}]*\}|\S+)/g,
    protocol: /\b(?<list>tcp|udp|sctp)\b/g,
    action: /\b(?:(?<stop>return|accept)|dnat (?:ip6? )?to (?<pod>\S+)|jump (?<jump>\S+))/,
  },
} as const;

/** Parses portmap's rules from the output of `iptables-save` or `nft list table`. Undefined if no rule redirects to a pod. */
export function parsePortmapRules(backend: Backend, listing: string): PortmapRules | undefined {
  const chains = new Map<string, Rule[]>();
  const lines =
    backend === 'iptables'
      ? listing
          .matchAll(/^-A (CNI-(?:HOSTPORT-DNAT|DN-\S+)) (.*)$/gm)
          .map(([, chain = '', text = '']) => ({ chain, text }))
      : listing
          .matchAll(/^\tchain (\S+) \{$(.*?)^\t\}/gms)
          .flatMap(([, chain = '', body = '']) => body.split('\n').map((text) => ({ chain, text })));
  for (const { chain, text } of lines) {
    const rules = chains.get(chain) ?? [];
    chains.set(chain, rules);
    rules.push(parseRule(backend, text));
  }
  const hasPod = chains.values().some((rules) => rules.some(({ pod }) => pod !== undefined));
  return hasPod ? { entryChain: RULE_SYNTAX[backend].entryChain, chains } : undefined;
}

function parseRule(backend: Backend, text: string): Rule {
  const syntax = RULE_SYNTAX[backend];
  let unparsed = text.replaceAll(syntax.ignored, '');
  const { jump, stop, pod } = syntax.action.exec(unparsed)?.groups ?? {};
  unparsed = unparsed.replace(syntax.action, '');
  const conditions: Condition[] = [];
  for (const field of ['ip', 'port', 'protocol'] as const) {
    for (const { groups: { not, list = '' } = {} } of unparsed.matchAll(syntax[field])) {
      const values = (list.match(/[^{}, ]+/g) ?? []).map(CONDITION_PARSERS[field]);
      // A value that cannot be parsed, such as a named set, is an administrator's restriction. Assume that the rule does not match.
      const areValuesParsed = !values.includes(undefined);
      conditions.push(
        (destination) =>
          areValuesParsed && values.some((matches) => matches?.(destination)) === (not === undefined),
      );
    }
    unparsed = unparsed.replaceAll(syntax[field], '');
  }
  return { conditions, hasOtherConditions: unparsed.trim() !== '', jump, stop, pod };
}

const CONDITION_PARSERS: Readonly<Record<keyof Destination, (text: string) => Condition | undefined>> = {
  ip: (text) => {
    const range = parseRange(text);
    return range.ok ? ({ ip }) => rangeContains(range.value, ip) : undefined;
  },
  port: (text) => {
    const [, first, last = first] = /^(\d+)(?:[-:](\d+))?$/.exec(text) ?? [];
    return first === undefined ? undefined : ({ port }) => Number(first) <= port && port <= Number(last);
  },
  protocol:
    (text) =>
    ({ protocol }) =>
      protocol === text,
};

/** Returns the pod IP and port to which portmap redirects packets for this destination, for at least some clients. */
export function podFor({ entryChain, chains }: PortmapRules, destination: Destination): string | undefined {
  const visitedChains = new Set<string>();
  const traceChain = (chain: string): { readonly pod?: string } | undefined => {
    if (visitedChains.has(chain)) return undefined;
    visitedChains.add(chain);
    for (const { conditions, hasOtherConditions, jump, stop, pod } of chains.get(chain) ?? []) {
      if (!conditions.every((matches) => matches(destination))) continue;
      if (pod !== undefined) return { pod };
      // A RETURN or ACCEPT ends the trace only if it applies to all clients. Otherwise some clients still reach the later rules.
      if (stop !== undefined && !hasOtherConditions) return stop.toLowerCase() === 'accept' ? {} : undefined;
      const result = jump === undefined ? undefined : traceChain(jump);
      if (result !== undefined) return result;
    }
    return undefined;
  };
  return traceChain(entryChain)?.pod;
}
