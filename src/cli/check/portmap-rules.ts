import { type Ip, parseRange, rangeContains } from '../../lib/ip.ts';

/** Reads the rules of the CNI plugin portmap, which implements hostPorts, and follows a packet through them. Pure. */

export type Backend = 'iptables' | 'nftables';

/** `protocol`: in lower case. */
export type Destination = { readonly ip: Ip; readonly protocol: string; readonly port: number };

type Condition = (destination: Destination) => boolean;

type Rule = {
  readonly conditions: readonly Condition[];
  /** Conditions on something else than the destination, such as the source. */
  readonly hasOthers: boolean;
  readonly jump: string | undefined;
  readonly stop: string | undefined;
  readonly pod: string | undefined;
};

export type PortmapRules = { readonly entry: string; readonly chains: ReadonlyMap<string, readonly Rule[]> };

/** How `iptables-save` and `nft list` print the parts of a rule. */
const SYNTAX = {
  iptables: {
    entry: 'CNI-HOSTPORT-DNAT',
    noise: /--comment (?:"(?:[^"\\]|\\.)*"|\S+)|(?<!\S)-m \S+/g,
    ip: /(?<not>! )?(?<!\S)(?:-d|--dst-range|--match-set(?= \S+ dst)) (?<list>\S+)/g,
    port: /(?<not>! )?--dports? (?<list>\S+)/g,
    protocol: /(?<not>! )?(?<!\S)-p (?<list>\S+)/g,
    action: /(?<!\S)-j (?:(?<stop>RETURN|ACCEPT)|DNAT --to-destination (?<pod>\S+)|(?<jump>\S+))/,
  },
  nftables: {
    entry: 'prerouting',
    noise: /comment "[^"]*"|counter packets \d+ bytes \d+/g,
    ip: /\bip6? daddr (?<not>!= )?(?<list>\{[^}]*\}|\S+)/g,
    port: /\bdport (?<not>!= )?(?<list>\{[^}]*\}|\S+)/g,
    protocol: /\b(?<list>tcp|udp|sctp)\b/g,
    action: /\b(?:(?<stop>return|accept)|dnat (?:ip6? )?to (?<pod>\S+)|jump (?<jump>\S+))/,
  },
} as const;

/** `listing`: the output of `iptables-save`, or of `nft list table` for portmap's table. Undefined if portmap has no hostPort there. */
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
  return hasPod ? { entry: SYNTAX[backend].entry, chains } : undefined;
}

function parseRule(backend: Backend, text: string): Rule {
  const syntax = SYNTAX[backend];
  let rest = text.replaceAll(syntax.noise, '');
  const { jump, stop, pod } = syntax.action.exec(rest)?.groups ?? {};
  rest = rest.replace(syntax.action, '');
  const conditions: Condition[] = [];
  for (const field of ['ip', 'port', 'protocol'] as const) {
    for (const { groups: { not, list = '' } = {} } of rest.matchAll(syntax[field])) {
      const values = (list.match(/[^{}, ]+/g) ?? []).map(VALUES[field]);
      // A named set is not in the listing. Somebody has restricted the rule with it, so do not guess.
      const isKnown = !values.includes(undefined);
      conditions.push((to) => isKnown && values.some((is) => is?.(to)) === (not === undefined));
    }
    rest = rest.replaceAll(syntax[field], '');
  }
  return { conditions, hasOthers: rest.trim() !== '', jump, stop, pod };
}

const VALUES: Readonly<Record<keyof Destination, (text: string) => Condition | undefined>> = {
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

/** The address and port of the pod to which portmap sends some clients' packets to this local destination, if any. */
export function podFor({ entry, chains }: PortmapRules, destination: Destination): string | undefined {
  const visited = new Set<string>();
  const walk = (chain: string): { readonly pod?: string } | undefined => {
    if (visited.has(chain)) return undefined;
    visited.add(chain);
    for (const { conditions, hasOthers, jump, stop, pod } of chains.get(chain) ?? []) {
      if (!conditions.every((holds) => holds(destination))) continue;
      if (pod !== undefined) return { pod };
      // An exception for only some clients leaves the others captured.
      if (stop !== undefined && !hasOthers) return stop.toLowerCase() === 'accept' ? {} : undefined;
      const verdict = jump === undefined ? undefined : walk(jump);
      if (verdict !== undefined) return verdict;
    }
    return undefined;
  };
  return walk(entry)?.pod;
}
