/** Why a Node's host owns VIPs only as a last resort. The keys are the values of `nodeFault` in logs and JSON. Each text follows the Node's name. */
export const NODE_FAULTS = {
  deleted: 'was deleted',
  'not-ready': 'is not ready',
  'out-of-service': 'is tainted node.kubernetes.io/out-of-service',
  labelled: 'has the label node.kubernetes.io/exclude-from-external-load-balancers',
  'no-network': 'had no network when lbd last reached the API server',
} as const;

export type NodeFault = keyof typeof NODE_FAULTS;

/** The fault that has this text. The election and the state files know a Node's fault by its text. */
export function nodeFaultOf(text: string | undefined): NodeFault | undefined {
  return (Object.keys(NODE_FAULTS) as NodeFault[]).find((fault) => NODE_FAULTS[fault] === text);
}
