/** Lets 0.8.0 run on today's inputs. It takes a set of Nodes for each trait, in place of `NodeRules`. */

import type { Wanted } from '../../../../src/election/types.ts';
import type { Instant } from '../../../../src/lib/time.ts';
import { nodeRulesOf, nodesWith } from '../../../../src/placement/node-rules.ts';
import type { NodeRules } from '../../../../src/placement/types.ts';
import type { Version } from './versions.ts';

function setsOf(rules: NodeRules) {
  return {
    excludedNodes: nodesWith('isExcluded', rules),
    unhealthyNodes: rules.faults,
    nodesWithoutNetwork: nodesWith('lacksNetwork', rules),
    notReadyNodes: nodesWith('isNotReady', rules),
    labels: rules.labels,
  };
}

const withSets = (wanted: Wanted): Wanted => ({ ...wanted, ...setsOf(wanted.nodeRules) });

export function planWithNodeSets({ planVips }: Pick<Version, 'planVips'>): Pick<Version, 'planVips'> {
  return { planVips: (input, cache) => planVips({ ...input, wanted: withSets(input.wanted) }, cache) };
}

export function withNodeSets(version: Version): Version {
  return {
    ...version,
    ...planWithNodeSets(version),
    Eligibility: class extends version.Eligibility {
      override nodesChanged(rules: NodeRules): boolean {
        return super.nodesChanged({ ...rules, ...setsOf(rules) });
      }
    },
    Ownership: class extends version.Ownership {
      #nodeRules = nodeRulesOf({});

      override planChanged(wanted: Wanted, now: Instant): void {
        this.#nodeRules = wanted.nodeRules;
        super.planChanged(withSets(wanted), now);
      }

      override get nodeRules(): NodeRules {
        return this.#nodeRules;
      }
    },
  };
}
