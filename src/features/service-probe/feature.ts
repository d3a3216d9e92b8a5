import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { problemList } from '../../daemon/messages/problems/problem.ts';
import type { Gate } from '../common/gate.ts';
import type { Observer } from '../common/observer.ts';
import { Failures, failureProblem, probeMetrics } from './failures.ts';
import { Checker } from './io/checker.ts';
import { ClientWatch, type ClientWatchOptions } from './io/client-watch.ts';
import { HostProbes } from './io/host-probes.ts';
import { ipvsSchedulerReader } from './io/ipvs-schedulers.ts';
import { secondOpinion } from './io/own-tests.ts';
import { Prober } from './io/prober.ts';
import { Proofs } from './io/proofs.ts';
import { survey } from './io/survey.ts';
import { Witness } from './io/witness.ts';
import { PortRecords } from './port-records.ts';
import { Targets } from './targets.ts';

/**
 * Finds out whose fault it is when clients get no answer, by trying the Service through chosen hosts (docs/design/health.md). Its
 * verdict on this host is a doubt, and an optional move needs its proof. `exclusions.ts` says where it is not used.
 */
export function serviceProbeFeature(
  core: FeatureHost,
  gate: Gate,
  observer: Observer,
  movesAtNoCost: ClientWatchOptions['movesAtNoCost'],
): Feature {
  const targets = new Targets({ ...core, gate, ipvsSchedulers: ipvsSchedulerReader(core.now) });
  const records = new PortRecords();
  const prober = new Prober(core.logger);
  const probes = new HostProbes({ ...core, targets, prober });
  const checker = new Checker({ ...core, targets, records, observer, probes, secondOpinion });
  const clients = new ClientWatch({ ...core, targets, records, observer, probes, checker, movesAtNoCost });
  const proofs = new Proofs({
    now: core.now,
    targets,
    probes,
    onChange: (vips) => core.probeVerdict.setUnproven(vips),
  });
  const witness = new Witness({ ...core, records, observer });
  const failures = new Failures(core);
  const allFailures = () => failures.among(targets.plan?.addresses ?? []);
  core.changes.on(
    'host-report',
    (frame) => void Promise.all([probes.receive(frame), witness.receive(frame)]),
  );
  return {
    controllers: [
      {
        apply(plan) {
          targets.plan = plan;
          checker.start();
        },
        close() {
          checker.close();
          proofs.close();
          prober.close();
          return clients.close();
        },
      },
    ],
    start: () => clients.start(),
    facts: () => checker.facts,
    problems() {
      const byKind = Map.groupBy(allFailures(), ({ host }) => host === undefined);
      return [...byKind.values()].flatMap((ofKind) => problemList(ofKind, failureProblem));
    },
    metrics: () => probeMetrics(prober.counts, allFailures()),
    failsProbe: (ip, service) => failures.faultAt(ip, service),
    proofOf: (ip) => proofs.of(ip),
    probeVip: (ip, service) => survey({ ...core, targets, probes, witness }, ip, service),
  };
}
