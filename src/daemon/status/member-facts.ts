import type { Election } from '../../election/election.ts';
import { FactSet } from '../../placement/facts/fact-set.ts';
import { SET_RULES } from '../../placement/facts/facts.ts';
import { hashText } from '../../placement/rendezvous.ts';
import type { ElectionOverview } from '../types.ts';

/** Adds the facts that each member gossips. Entries of sets are hashed, so they get their names from what this host knows. Pure. */
export function withFacts(overview: ElectionOverview, { peers, ownership }: Election): ElectionOverview {
  const known = [
    ...overview.members.flatMap(({ name, segments }) => [name, ...segments]),
    ...ownership
      .inspect()
      .vipStates.values()
      .flatMap(({ vip }) => [vip.ip, vip.rule?.name ?? '']),
    ...SET_RULES.flatMap(([name]) => peers.get(overview.name)?.facts[name]?.subjects ?? []),
  ];
  const names = new Map(known.map((subject) => [hashText(subject), subject]));
  const printable = (value: unknown) =>
    value instanceof FactSet ? { entries: value.list(names), isPartial: value.isPartial } : value;
  const members = overview.members.map((member) => {
    const facts = Object.entries(peers.get(member.name)?.facts ?? {});
    return { ...member, facts: Object.fromEntries(facts.map(([name, value]) => [name, printable(value)])) };
  });
  return { ...overview, members };
}
