import { CONDITION_REASONS, EVENT_REASONS, REFUSAL_REASONS } from '../../src/kube/reasons.ts';

const INTRODUCTION = `# Event and condition reasons

\`kubectl describe\` shows an object's Events, and \`kubectl get service web -o yaml\` a Service's conditions. Reasons are stable across
versions, but messages may change. For the problems of hosts, see [problem codes](problems.md).

## Conditions

lbd adds these [conditions](../services.md#read-the-status-conditions) to the Services that it handles.
`;

const REFUSALS = `### Refused requests

These are reasons of \`lbd.io/Allocated\`, too. Its status is \`False\` if the Service has no VIP, and \`True\` if it keeps the one that it has.
\`TakenOver\`, \`HostAddress\` and \`HostPart\` take precedence, and the refusal is then only in the message.

| Reason | Meaning |
|---|---|`;

const EVENTS = `## Events

Events are rate limited and may be lost, and by default Kubernetes deletes them after an hour. Use conditions in scripts.
`;

type Meanings = Readonly<Record<string, string>>;

/** docs/reference/reasons.md */
export function reasonsPage(): string {
  return [
    INTRODUCTION,
    ...Object.entries(CONDITION_REASONS).map(([type, groups]) => section(type, 'Status', groups)),
    REFUSALS,
    ...Object.entries(REFUSAL_REASONS).map(([reason, meaning]) => `| \`${reason}\` | ${meaning} |`),
    '',
    EVENTS,
    ...Object.entries(EVENT_REASONS).map(([kind, groups]) => section(`On a ${kind}`, 'Type', groups)),
  ].join('\n');
}

function section(title: string, column: string, groups: Readonly<Record<string, Meanings>>): string {
  const rows = Object.entries(groups).flatMap(([group, meanings]) =>
    Object.entries(meanings).map(([reason, meaning]) => `| \`${reason}\` | ${group} | ${meaning} |`),
  );
  return [`### ${title}\n`, `| Reason | ${column} | Meaning |`, '|---|---|---|', ...rows, ''].join('\n');
}
