/** Runs one round of a check: sends its probes, and weighs them against what clients and this host's own connections get. */

import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { familyOf } from '../../../lib/ip.ts';
import type { Observer } from '../../common/observer.ts';
import type { Round, RoundResult } from '../checks.ts';
import { whyNoVerdict } from '../exclusions.ts';
import { type PortRecords, tcpPortOf } from '../port-records.ts';
import type { Targets } from '../targets.ts';
import type { Comparison, Target } from '../types.ts';
import type { Compared, HostProbes } from './host-probes.ts';
import type { SecondOpinion } from './own-tests.ts';

export type RoundOptions = Pick<FeatureHost, 'now'> & {
  readonly targets: Targets;
  readonly records: PortRecords;
  readonly observer: Pick<Observer, 'answeredAt' | 'wasProbed'>;
  readonly probes: Pick<HostProbes, 'compare' | 'compareQuickly' | 'throughOwn'>;
  readonly secondOpinion: (target: Target, ownNode: string) => Promise<SecondOpinion>;
};

const ANSWERED: RoundResult = { kind: 'passed', isAnswered: true };
const EXCUSED: RoundResult = { kind: 'passed', isAnswered: false };

/** `wasSuspect`: this process or the previous one has seen only a control answer. Never rejects. */
export async function runRound(
  options: RoundOptions,
  round: Round,
  wasSuspect: boolean,
): Promise<RoundResult> {
  const { targets, records, now } = options;
  const port = tcpPortOf(round.port);
  const target = targets.targetOf(round.port);
  if (!target.ok) return EXCUSED;
  const doProbesWork = records.probesAt(port) === 'work';
  // The only other control may have all the pods, which is not conclusive.
  const offered = targets.comparisonFor(target.value, round.number, round.isSuspect ? 'in-turn' : 'last');
  const comparison = offered?.isFair || doProbesWork ? offered : undefined;
  if (comparison === undefined && !(round.hasClients && doProbesWork))
    // A suspicion outlasts a restart of the control's lbd.
    return round.isSuspect ? { kind: 'unanswered', controlAnswers: 0 } : EXCUSED;

  const { own, controlAnswers } = await sendProbes(options, round, target.value, comparison, wasSuspect);
  if (own === 'answered') {
    records.setProbes(port, 'work', now());
    records.noteAnswer(port, now());
    return ANSWERED;
  }
  // An answer to a client outweighs any number of lost probes. The fault has ended, or probes no longer work here.
  if (await hasAnswered(options, round)) {
    records.setProbes(port, 'unknown', now());
    return ANSWERED;
  }
  if (comparison === undefined || controlAnswers === 0) {
    const showsOutage =
      doProbesWork && own === 'lost' && !(await mayBeStrangers(options, round, target.value));
    return { kind: 'unanswered', controlAnswers: 0, showsOutage };
  }

  if (whyNoVerdict(comparison.self, target.value) !== undefined) return EXCUSED;
  const opinion = round.isFailing
    ? undefined
    : await options.secondOpinion(target.value, comparison.self.node);
  if (opinion === 'overloaded') return EXCUSED;
  const isAmbiguous = opinion === 'ambiguous' && (await options.observer.wasProbed(port));
  const forwardsOthers = records.answeredAt[familyOf(port.ip)] > round.since;
  // A policy against strangers and nodes would not have ended the answers to the port's steady clients.
  if (isAmbiguous && forwardsOthers && !(round.hasClients && records.wasBusyUntil(port, round.since))) {
    records.setProbes(port, 'refused', now());
    return EXCUSED;
  }
  return { kind: 'unanswered', controlAnswers, isConclusive: comparison.isConclusive, isAmbiguous };
}

/** The pods of a Local Service see who sends. So a policy that came after the port's one probe may refuse all probes and a stranger. */
async function mayBeStrangers(options: RoundOptions, round: Round, target: Target): Promise<boolean> {
  const { records, targets, secondOpinion } = options;
  const node = targets.ownNode;
  if (!round.hasClients || node === undefined || target.service.externalTrafficPolicy !== 'Local')
    return false;
  return (
    !records.wasBusyUntil(tcpPortOf(round.port), round.since) &&
    (await secondOpinion(target, node)) === 'accepting'
  );
}

/** Without a control, the probes can still show an outage. */
async function sendProbes(
  options: RoundOptions,
  round: Round,
  target: Target,
  comparison: Comparison | undefined,
  wasSuspect: boolean,
): Promise<Compared> {
  const { probes } = options;
  if (comparison === undefined)
    return { own: await probes.throughOwn(target, round.probes), controlAnswers: 0 };
  // Some switches drop replies from a VIP unless they come from its owner. So the owner's answers begin no suspicion of a standby.
  const isAlike = target.vip.kind !== 'layer2' || comparison.control.name !== target.vip.owner;
  const hasControl = round.hasControl && (isAlike || wasSuspect);
  return hasControl && round.isHurried
    ? await probes.compareQuickly(comparison, round.probes, () => hasAnswered(options, round))
    : await probes.compare(comparison, round.probes, hasControl);
}

async function hasAnswered({ observer, records }: RoundOptions, { port, since }: Round): Promise<boolean> {
  const at = await observer.answeredAt(tcpPortOf(port));
  if (at !== undefined) records.noteAnswer(tcpPortOf(port), at);
  return at !== undefined && at > since;
}
