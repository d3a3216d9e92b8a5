import { LOG_EVENTS, type LogEvent } from '../../src/lib/log/log-events.ts';
import {
  FORWARDING_FAULT_REASONS,
  MOVE_REASONS,
  NODE_FAULT_REASONS,
} from '../../src/lib/text/move-reasons.ts';

const INTRODUCTION = `# Log events

lbd logs one line per event to the journal, as a sentence or as JSON. \`lbctl events\` and the support bundle work with both formats.

## Log format

\`\`\`
$ journalctl -u lbd -p warning                  # warnings and errors
$ journalctl LBD_ADDRESS=10.0.0.200             # the history of one VIP
$ journalctl -u lbd -o cat
10.0.0.200 is announced on eth0 (added)
\`\`\`

\`lbctl setup\` writes \`format = "text"\` to \`[log]\` on a new host, unless its configuration already has a \`[log]\` setting. With Helm,
set \`config.log.format=text\`. The default is \`"json"\`:

\`\`\`
{"level":"info","time":"2026-03-01T03:12:07.660Z","ip":"10.0.0.200","ifIndex":2,"how":"taken","interface":"eth0","services":["default/web"],"event":"address.held"}
\`\`\`

\`event\` is one of the [names below](#events), and \`level\` is \`error\`, \`warn\`, \`info\` or \`debug\`. The other fields depend on the event.
Event names and fields are stable across versions, but the sentences may change. \`[log] level\` sets the minimum level. The level
and the format take effect on \`lbctl reload\`.

You can filter the journal by these fields. An entry can have several values for one field.

| Field | Value |
|---|---|
| \`PRIORITY\` | 3 for \`error\`, 4 for \`warn\`, 6 for \`info\`, 7 for \`debug\` |
| \`LBD_EVENT\` | The event name |
| \`LBD_JSON\` | With the format \`text\`, the JSON line. Print it with \`-o cat --output-fields=LBD_JSON\` |
| \`LBD_ADDRESS\` | Each VIP or IP involved |
| \`LBD_SERVICE\` | Each Service involved, as \`namespace/name\` |
| \`LBD_MEMBER\` | Each host involved |

Lines that journald could not accept immediately, and those that lbd logs while it stops, have only \`PRIORITY\`. When stderr is not connected
to journald, as in a terminal or a container, lbd logs to stderr.

## Problems

A lasting fault has no event of its own. lbd logs each [problem](problems.md) of \`lbctl status\`, whether or not anybody asks for the status:

\`\`\`
eth0 lost its default route via 10.0.0.1: this host cannot reply to clients behind that router (default-route-lost)
resolved: eth0 lost its default route via 10.0.0.1: this host cannot reply to clients behind that router (default-route-lost)
\`\`\`

| Event | When | Fields besides \`code\`, \`text\` and \`subjects\` |
|---|---|---|
| \`problem.began\` | The problem appears. The level is its severity, or \`info\` if it is a symptom of another problem | \`remedy\` |
| \`problem.changed\` | It has a new cause, or another reload has failed | \`remedy\` |
| \`problem.ended\` | It is gone | \`forMs\`, and \`replacedBy\` if another problem has taken its place |

Most lines follow within a second, but a problem that only time brings about can take 10 s, and one of a Service or VIP takes 2 to 30 s,
depending on the size of the cluster. Some problems also occur for a moment during restarts and failovers. These are logged only if
they last, as the [list of codes](problems.md) says. A VIP that waits for its pods gets a minute.
Of many problems of one kind, lbd logs the first hundred and counts the rest.
If the port filter or the ring of routed VIPs is on only by default, their problems are in the log, but not in the status.
A stop of lbd logs no ends, and the next start logs again the problems that remain.

## Repeated warnings

- When a warning or error repeats with only its numbers changing, lbd logs the first five lines, then one summary per minute with
  \`repeats\` and \`repeatsWithinMs\`. Durations in a summary are the longest of that minute. A recovery event, such as \`bgp.session.up\`,
  resets the count. After a minute without repeats, lbd logs \`warning.ended\`.
- A summary is about the past, and begins with "earlier": \`earlier (4 more times in 159 s): node2 is responding again\`. \`agoMs\` is the age
  of the last line that it counts, and \`lbctl events\` and the status page list it at that time.
- A busy host stalls briefly again and again, and the others suspect it each time. lbd logs the first \`gossip.paused\`, \`gossip.suspected\`,
  \`gossip.verdict\` and \`address.still-served\` about a host at once, and then one summary every five minutes. The lines that end such
  a suspicion are summarised too. A pause of 2 s or more counts as a normal warning.
- In the first 10 s after a restart, \`gossip.joined\` and \`gossip.returned\` about a known host have the \`cause\` \`own-restart\`, and
  read "node2 is reachable after the restart of lbd on this host". That host may have been up all the time.
- A failover is logged in full. When a host dies or is isolated, or this host loses a VIP, lbd first logs the last of each of these lines
  from the past 10 s, with the delay in \`agoMs\`. From a delay of 1 s, such a line has \`isDelayed\` and begins with "earlier".
  A VIP that moves after a suspicion does the same, but without the pauses.
- If the host was paused for 0.5 s or more in the last 10 s, warnings about missing responses include \`pausedMs\`. Check the host's load
  before you investigate the network.
- While lbd restarts on another host, \`gossip.verdict\` and \`gossip.suspected\` are logged at level \`info\`. If that host does not return,
  lbd logs the warning \`gossip.died\`.

## View events with lbctl

\`\`\`
$ lbctl events default/web
03:12:07.66           10.0.0.200 moved from node2 to node3: node2 was unreachable
03:12:31.02           node2 is back; 10.0.0.200 stays on node3
\`\`\`

\`lbctl events\` shows this host's events, optionally for one Service (\`namespace/name\`), VIP or host. Use \`--since 10m\` to limit the time
range, \`--follow\` to stream new events, and \`--json\` for scripts. Lines that differ only in the VIP are merged into one event.

lbd keeps the last 4,096 events in memory, up to 2 MiB, regardless of \`[log] level\`. Older events come from the journal, which also works
while lbd is stopped:

- With \`--since\`, lbctl reads up to 50,000 journal lines.
- Without it, lbctl reads up to 1,000 lines from the last day, if you filter by subject or lbd has fewer than 200 events in memory.
- Reading the journal requires root or the group \`systemd-journal\`. If events are missing, the last line shows how to get them.
- On a host without journal files, only events in memory are available, and the command exits with 1 if lbd is not running.

Every host logs every move of a layer 2 VIP as \`gossip.moved\`, including moves between other hosts, so you can query any host that was up
at the time. Moves between the same two hosts for the same reason within a second form one event of up to 500 VIPs. The event lists ten of them, but you can
find it by any of its VIPs or their Services. It is logged a second or two late, and \`agoMs\` gives the delay.

Each move has a reason in \`why\`, which also labels \`lbd_address_moves_total\`. Hosts derive it from what they know. Only the former owner
knows \`kernel-refused\`, \`unconfirmed\`, \`requested\` and \`superseded\`, so ask it when another host says \`released\` or \`unknown\`.

| \`why\` | The former owner |
|---|---|
${Object.entries(MOVE_REASONS)
  .map(([why, words]) => `| \`${why}\` | ${words} |`)
  .join('\n')}

With \`yielding\`, the field \`nodeFault\` names the fault, unless the fault had ended when this host saw the move.

| \`nodeFault\` | The former owner |
|---|---|
${Object.entries(NODE_FAULT_REASONS)
  .map(([fault, words]) => `| \`${fault}\` | ${words} |`)
  .join('\n')}

With \`not-forwarding\`, the field \`forwardingFault\` does the same.

| \`forwardingFault\` | The former owner |
|---|---|
${Object.entries(FORWARDING_FAULT_REASONS)
  .map(([fault, words]) => `| \`${fault}\` | ${words} |`)
  .join('\n')}

## Events

Words in italics are fields of the log line. *claim.ip* is the field \`ip\` inside \`claim\`.

| Event | Level | Message | Action |
|---|---|---|---|`;

/** docs/reference/log-events.md */
export function logEventsPage(): string {
  const rows = Object.entries<LogEvent>(LOG_EVENTS).map(
    ([name, { level, text, valueTexts, remedy = '' }]) =>
      `| \`${name}\` | ${level} | ${inWords(text, valueTexts)} | ${remedy} |`,
  );
  return [INTRODUCTION, ...rows, ''].join('\n');
}

/** Prints `{field}` in italics or as lines without it have it, and removes the brackets around parts that not every line has. */
function inWords(text: string, words: LogEvent['valueTexts'] = {}): string {
  return text.replaceAll(/[[\]]/g, '').replaceAll(/\{([^}]*)\}/g, (_, names: string) => {
    const [first = '', one, many] = names.split('|')[0]?.split(':') ?? [];
    if (one !== undefined) return `*${first}* ${many ?? `${one}s`}`;
    return words[first]?.[''] ?? `*${first}*`;
  });
}
