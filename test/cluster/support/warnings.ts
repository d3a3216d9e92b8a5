import assert from 'node:assert/strict';
import type { ClusterProblem } from '../../../src/daemon/status/cluster/types.ts';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { waitForEqual } from '../../support/wait-equal.ts';
import type { Node } from './node.ts';
import type { RealCluster } from './real-cluster.ts';

/** Looks for all warnings and errors that an operator could see. Those about a slow machine do not count. */

const SLOW_MACHINE_PROBLEMS = ['host-paused', 'host-slow'];
const WARNING_PRIORITY = 4;
/** What hosts log while one of them stalls. */
const AFTER_A_STALL = [
  'gossip.paused',
  'gossip.suspected',
  'gossip.died',
  'gossip.verdict',
  'gossip.isolated',
  'gossip.superseded',
  'address.waiting',
  'address.still-served',
];
const PROBLEMS_AFTER_A_STALL = /\b(address-not-here|member-(suspected|dead)|isolated)\b/;
/** An operator's drain is a warning until it is undone. */
const EXPECTED_PROBLEMS = /\b(host-paused|host-slow|drained)\b/;

type Finding = { readonly severity: string; readonly text: string; readonly code?: string };
type Doctor = { readonly sections: readonly { readonly findings?: readonly Finding[] }[] };
type JournalEntry = {
  readonly _HOSTNAME: string;
  readonly __REALTIME_TIMESTAMP: string;
  readonly PRIORITY: string;
  readonly MESSAGE: string;
  readonly LBD_EVENT?: string;
};
type Event = {
  /** When lbd sent it. From a node without a cable, it arrives later. */
  readonly eventTime: string;
  readonly reportingComponent?: string;
  readonly type: string;
  readonly reason: string;
  readonly message: string;
};

/** Waits until `lbctl status`, `lbctl doctor` and `lbd check` are clean on each node. Fails with the warnings that stay. */
export async function assertHealthy({ nodes }: RealCluster): Promise<void> {
  for (const node of nodes)
    await waitForEqual(
      () => currentWarnings(node),
      { status: [], doctor: [], check: [] },
      `no warning on ${node.name}`,
    );
}

/** Fails for a warning in the journal of any node, or among lbd's Events. Those from before `since` do not count. */
export async function assertNoPastWarnings(cluster: RealCluster, since = new Date(0)): Promise<void> {
  const entries = (await Promise.all(cluster.nodes.map(journalOf))).flat();
  assert.ok(
    entries.some(({ LBD_EVENT }) => LBD_EVENT === 'daemon.started'),
    'the journal has the events of lbd',
  );
  const excused = entries.some(({ LBD_EVENT }) => LBD_EVENT === 'gossip.paused') ? AFTER_A_STALL : [];
  const journal = entries
    .filter((entry) => Number(entry.__REALTIME_TIMESTAMP) / 1000 >= since.getTime())
    .filter(
      ({ PRIORITY, LBD_EVENT = '' }) => Number(PRIORITY) <= WARNING_PRIORITY && !excused.includes(LBD_EVENT),
    )
    .filter(({ MESSAGE }) => !(excused.length > 0 && PROBLEMS_AFTER_A_STALL.test(MESSAGE)))
    .filter(({ LBD_EVENT, MESSAGE }) => !(LBD_EVENT === 'problem.began' && EXPECTED_PROBLEMS.test(MESSAGE)))
    .map((entry) => `${entry._HOSTNAME}: ${entry.MESSAGE}`);
  const own = await eventsOfLbd(cluster);
  assert.ok(own.length > 0, 'the cluster has Events of lbd');
  const events = own
    .filter(({ type, eventTime }) => type === 'Warning' && new Date(eventTime) >= since)
    .map(({ reason, message }) => `${reason}: ${message}`);
  assert.deepEqual({ journal, events }, { journal: [], events: [] });
}

export async function eventsOfLbd(cluster: RealCluster): Promise<readonly Event[]> {
  const { items } = JSON.parse(await cluster.kubectl('get events -A -o json')) as { items: Event[] };
  return items.filter(({ reportingComponent }) => reportingComponent === 'lbd.io/lbd');
}

export function problemTexts(problems: readonly Pick<ClusterProblem, 'code' | 'text'>[]): readonly string[] {
  return problems.filter(({ code = '' }) => !SLOW_MACHINE_PROBLEMS.includes(code)).map(({ text }) => text);
}

async function currentWarnings(node: Node): Promise<Record<string, readonly string[]>> {
  const printed = async (...argv: string[]) => (await node.run(argv, { mayFail: true })).stdout;
  const { problems } = JSON.parse(await printed('lbctl', 'status', '--json')) as StatusDocument;
  const { sections } = JSON.parse(await printed('lbctl', 'doctor', '--json')) as Doctor;
  const check = await printed('lbd', 'check');
  assert.match(check, /^(no errors|\d+ error)/m);
  return {
    status: problemTexts(problems),
    doctor: sections
      .flatMap(({ findings = [] }) => findings)
      .filter(
        ({ severity, code = '' }) =>
          ['warning', 'error'].includes(severity) && !SLOW_MACHINE_PROBLEMS.includes(code),
      )
      .map(({ text }) => text),
    check: check.match(/(WARNING|ERROR): .*/g) ?? [],
  };
}

async function journalOf(node: Node): Promise<readonly JournalEntry[]> {
  const lines = await node.type('journalctl -u lbd -o json');
  return lines
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
}
