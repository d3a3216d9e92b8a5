import type { Feature, FeatureHost } from '../../controllers/feature.ts';
import { problemList } from '../../messages/problems/problem.ts';
import { Failures, failureProblem, probeMetrics } from './failures.ts';
import { Checker } from './io/checker.ts';
import { HostProbes } from './io/host-probes.ts';
import { Prober } from './io/prober.ts';
import { Proofs } from './io/proofs.ts';
import { survey } from './io/survey.ts';
import { Targets } from './targets.ts';

/**
 * Tries a Service through a chosen host, as a client does (docs/internals/service-probe.md). Its verdict on this host is a doubt, and an
 * optional move needs its proof. `exclusions.ts` says where it is not used.
 */
export function serviceProbeFeature(core: FeatureHost): Feature {
  const targets = new Targets(core);
  const prober = new Prober(core.logger);
  const probes = new HostProbes({ ...core, targets, prober });
  const checker = new Checker({ ...core, targets, probes });
  const proofs = new Proofs({
    now: core.now,
    targets,
    probes,
    onFailure: (port) => checker.check(port),
    onChange: (vips) => core.probeVerdict.setUnproven(vips),
  });
  const failures = new Failures(core);
  const allFailures = () => failures.among(targets.plan?.addresses ?? []);
  core.changes.onAny(['cluster', 'claims', 'members', 'own-meta'], () => checker.onChange());
  core.changes.on('host-report', (frame) => void probes.receive(frame));
  return {
    controllers: [
      {
        apply(plan) {
          if (plan.addresses !== targets.plan?.addresses) checker.onChange();
          targets.plan = plan;
        },
        close() {
          checker.close();
          proofs.close();
          prober.close();
        },
      },
    ],
    facts: () => checker.facts,
    problems: () => problemList(allFailures(), failureProblem),
    metrics: () => probeMetrics(prober.counts, allFailures()),
    failsProbe: (ip, service) => failures.failsOnOwner(ip, service),
    proofOf: (ip) => proofs.of(ip),
    probeVip: (ip, service) => survey({ ...core, targets, probes }, ip, service),
  };
}
