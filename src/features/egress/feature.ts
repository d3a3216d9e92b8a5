import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { runTestConnection } from '../common/io/test-connection.ts';
import type { PeerProbes } from '../keep-connections/feature.ts';
import { isForEgress } from './egress-pods.ts';
import { egressFacts } from './facts.ts';
import { Egress } from './io/egress.ts';
import { countEgressFlows, resetVipFlows, resetWrongSourceFlows } from './io/egress-conntrack.ts';
import { EgressDriver } from './io/egress-driver.ts';
import { egressMetrics } from './metrics.ts';
import { egressCondition, egressProblems } from './status.ts';

/** `[egress]`: pods use the VIP of their Service as the source IP of their connections. */
export function egressFeature(core: FeatureHost, probes: PeerProbes): Feature {
  const egress = new Egress({
    ...core,
    probes,
    submitBlockOrder: (order) => core.dispatch({ kind: 'port-block', ...order }),
    driver: new EgressDriver(core.socket('egress')),
    runTestConnection,
    resetWrongSourceFlows,
    resetVipFlows,
    countEgressFlows,
  });
  core.changes.onAny(['claims', 'members', 'host-answers', 'pod-routes'], () => egress.schedule());
  return {
    controllers: [egress],
    start: () => egress.start(),
    facts: () => egressFacts(egress.advertised),
    isForEgress: (service) => isForEgress(service, core.currentConfig()),
    lacksRules: (ip) => egress.lacksRules(ip),
    needsDeadMember: (member) => egress.mustKeepMember(member),
    problems: () => egressProblems(egress),
    metrics: () => egressMetrics(egress),
    explainService: (service) => {
      const nodes = egress.explain()(service);
      return nodes === undefined ? {} : { egress: nodes };
    },
    egressConditions: () => {
      const nodesOf = egress.explain();
      return (service) => egressCondition(service, nodesOf(service));
    },
  };
}
