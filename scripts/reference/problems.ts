import { PROBLEM_KINDS } from '../../src/daemon/messages/problem-codes.ts';
import { type ProblemKind, TOPICS } from '../../src/daemon/messages/problem-kind.ts';

const INTRODUCTION = `# Problem codes

\`lbctl status\` lists a host's problems, most urgent first. On a terminal, each problem ends with its code, such as \`[nic-down]\`, and is
followed by a command to run. In JSON output these are the fields \`code\` and \`remedy\`. \`subjects\` names the host, NIC, VIP or other
objects concerned, and \`omitted\` counts further problems of a truncated list. Codes are stable, and [alerts](metrics.md#alerts) link to them.
To start from a symptom instead, see [Troubleshooting](../troubleshooting.md).

Each section shows the messages, the cause and the fix. Words in capitals are placeholders. Run the commands as root on the host that
reports the problem, and \`kubectl\` wherever you have cluster access.
`;

const NOT_STARTING = `## lbd does not start

\`systemctl status lbd\` and \`journalctl -u lbd\` show why lbd failed. \`lbctl check\` finds the cause without starting it.

systemd keeps restarting lbd: immediately after the first failure, then after 1 s, and eventually every 10 s. A change to \`/etc/lbd.toml\`,
\`/etc/lbd.d\` or the kubeconfig triggers a start immediately.

- \`Assertion failed\`: \`/etc/lbd.toml\` does not exist.
- \`daemon.crash-loop\`: lbd crashed at least four times in the last minute. The preceding \`daemon.crashed\` has the stack trace, unless a
  signal killed lbd, which \`systemctl status lbd\` shows. A configuration change also ends this back-off.
- \`cannot load the native addon from any directory\`: every candidate directory is full, read-only or mounted \`noexec\`. Run
  \`systemctl edit lbd\`, set \`Environment=LBD_NATIVE_DIR=/some/directory\` under \`[Service]\`, and add the directory to \`ReadWritePaths=\`.

[ADR 4](../adr/0004-unit-sandbox.md) explains the unit's sandbox.
`;

/** docs/reference/problems.md. Alerts link to the heading of each code. */
export function problemsPage(): string {
  const kinds = Object.entries<ProblemKind>(PROBLEM_KINDS);
  const chapters = TOPICS.flatMap((topic) => [
    `## ${topic}\n`,
    ...kinds.filter(([, kind]) => kind.topic === topic).map(([code, kind]) => section(code, kind)),
  ]);
  return [INTRODUCTION, ...chapters, NOT_STARTING].join('\n');
}

function section(code: string, { severity, lines, meaning, action, remedy }: ProblemKind): string {
  return [
    `### ${code}`,
    ...lines.map((line) => `> ${withPlaceholders(line)}`),
    `**${severity === 'error' ? 'Error' : 'Warning'}.** ${meaning}`,
    action,
    `\`\`\`sh\n${withPlaceholders(remedy)}\n\`\`\`\n`,
  ].join('\n\n');
}

/** `{host}` becomes HOST. */
function withPlaceholders(text: string): string {
  return text.replaceAll(/\{(\w+)\}/g, (_, name: string) => name.toUpperCase());
}
