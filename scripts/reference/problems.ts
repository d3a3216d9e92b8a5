import { PROBLEMS_BY_TOPIC } from '../../src/daemon/messages/problems/problem-codes.ts';
import type { ProblemKind } from '../../src/daemon/messages/problems/problem-kind.ts';

const INTRODUCTION = `# Problem codes

\`lbctl status\` lists a host's problems, most urgent first. On a terminal, each problem ends with its code, such as \`[nic-down]\`, and is
usually followed by a command to run. In JSON output these are the fields \`code\` and \`remedy\`. \`subjects\` names the host, NIC, VIP or other
objects concerned, and \`omitted\` counts further problems of a truncated list. Codes are stable. The [log](log-events.md#problems) and the metric
\`lbd_problems_by_code\` have them too, and [alerts](metrics.md#alerts) link to them.
Messages may change between versions, and so may \`args\`, the values in a message.
To start from a symptom instead, see [Troubleshooting](../troubleshooting.md).

If a NIC fault or an isolation leaves a host without a working subnet, that problem comes first, and the text only counts the problems that
follow from it. \`--verbose\` and the metrics still have them. In JSON, their field \`causedBy\` has the code of the cause.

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

const FAILED_CHECK = 'health check {check} fails on this host: {reason}';

/** Typical values of `{reason}`, by code and variant, where the message says little without one. Other components produce them. */
const EXAMPLE_REASONS: Readonly<Record<string, readonly string[]>> = {
  'address-certificate expiry': ['expires in {time}', 'has expired'],
  'address-conflict': ['{machine} answers for it', '{machine} uses it too'],
  'address-disputed': ['{machine} answers for it too, for {time}'],
  'check-fails': [FAILED_CHECK, 'health check {check} does not pass on {hosts}'],
  'check-fails-everywhere': [FAILED_CHECK],
  'config-warning setting': ['{file}:{line}: {key}: {reason}'],
  'connections-no-next-hop route': ['{nic} has no IPv6 link-local address', '{nic} has a default route'],
  'dhcp keeps': ['no DHCP server responds on {nic}', 'the DHCP server refuses to lease {address}'],
  'metrics-port': ['cannot listen on {address} port {port} for Prometheus: {reason}'],
  'not-advertised': ["{address} is outside the hosts' subnets, and no BGP peer gets its route"],
  'register rejected': ['refuses a record of {address}: {reason}'],
  'source-routing gateway': [
    'source routing: no gateway is known on {nic} for {subnet}, so replies {effect}',
  ],
  'source-routing rule': [
    "source routing: {family} replies do not return through the router on {nic} that forwarded the request, because another program's routing rule {reason}",
  ],
  'state-unwritten drain': ['the drain would not survive a restart: {reason}'],
  sysctl: ['{key} is effectively {value}, expected {expected}', 'cannot write {value} to {file}: {reason}'],
  'unwritten-elsewhere': ['cannot create events: {reason}', 'cannot write {file}: {reason}'],
};

/** docs/reference/problems.md. Alerts link to the heading of each code. */
export function problemsPage(): string {
  const chapters = Object.entries(PROBLEMS_BY_TOPIC).flatMap(([topic, kinds]) => [
    `## ${topic}\n`,
    ...Object.entries<ProblemKind>(kinds).map(([code, kind]) => section(code, kind)),
  ]);
  return [INTRODUCTION, ...chapters, NOT_STARTING].join('\n');
}

function section(code: string, { severity, text, meaning, action, remedy, logsAfterS }: ProblemKind): string {
  const lines =
    typeof text === 'string'
      ? samples(code, text)
      : Object.entries(text).flatMap(([variant, template]) => samples(`${code} ${variant}`, template));
  return [
    `### ${code}`,
    ...lines.map((line) => `> ${withPlaceholders(line)}`),
    `**${severity === 'error' ? 'Error' : 'Warning'}${logsAfterS ? `, logged after ${logsAfterS} s` : ''}.** ${meaning}`,
    action,
    `\`\`\`sh\n${withPlaceholders(remedy)}\n\`\`\`\n`,
  ].join('\n\n');
}

/** The message with all its optional parts, once for each example of its reason. */
function samples(key: string, template: string): readonly string[] {
  const whole = template.replaceAll(/[<>]/g, '');
  return EXAMPLE_REASONS[key]?.map((reason) => whole.replace('{reason}', reason)) ?? [whole];
}

/** `{host}` becomes HOST. */
function withPlaceholders(text: string): string {
  return text.replaceAll(/\{(\w+)\}/g, (_, name: string) => name.toUpperCase());
}
