/** The forwarding test: faults of the pod network and of kube-proxy, changes of pods, and restarts of lbd. */

import * as fc from 'fast-check';
import type { HostModel, Pod } from '../../daemon/evidence/forwarding-test/forwarding-cluster.ts';
import { type Model, weighted } from './comparison.ts';
import { ForwardingRun, type ForwardingSetup } from './forwarding-run.ts';
import type { ProxyMode } from './kube-proxy-model.ts';

type Action = (run: ForwardingRun, host: number) => void;
type Switch = { [Key in keyof HostModel]: HostModel[Key] extends boolean ? Key : never }[keyof HostModel];

const toggle =
  (key: Switch): Action =>
  (run, host) => {
    run.host(host)[key] = !run.host(host)[key];
  };

const proxyIs =
  (mode: ProxyMode): Action =>
  (run, host) => {
    run.proxy(host).mode = mode;
  };

const onAllHosts =
  (action: Action): Action =>
  (run) => {
    for (const host of run.nodes.hosts.keys()) action(run, host);
  };

const podsAre =
  (change: Partial<Pod>): Action =>
  (run) => {
    for (const pod of run.servicePods) Object.assign(pod, change);
    run.endpointsChanged();
  };

function setPods(run: ForwardingRun, kept: readonly Pod[], newOn: readonly number[]): void {
  run.nodes.pods = run.nodes.pods.filter((pod) => pod.namespace !== 'default' || kept.includes(pod));
  run.nodes.addPods(newOn, 'default', run.setup.protocol);
  run.endpointsChanged();
}

function replaceOtherPods(run: ForwardingRun, host: number): void {
  const { nodes } = run;
  nodes.pods = nodes.pods.filter(({ namespace }) => namespace !== 'other');
  nodes.addPods([host], 'other');
  run.endpointsChanged();
}

/** Only old rules still reach the Service's pods, but they are stale for the other Service. */
function outdateOtherRules(run: ForwardingRun, host: number): void {
  replaceOtherPods(run, host);
  podsAre({ listedAs: 'not-ready' })(run, host);
}

function reboot(run: ForwardingRun, host: number): void {
  run.host(host).boot += '+';
  run.proxy(host).written = undefined;
  run.startLbd(host, true);
}

const toggleFirewall: Action = (run, host) =>
  run.nodes.set(host, { forcedResult: run.host(host).forcedResult ? undefined : 'blocked' });

const toggleApiServer: Action = (run, host) => {
  const isLost = run.host(host).stalePods === undefined;
  run.nodes.set(host, { stalePods: isLost ? structuredClone(run.nodes.pods) : undefined });
};

const toggleFlapping: Action = ({ flapping }, host) => void (flapping.delete(host) || flapping.add(host));

const toggleDrain: Action = ({ election }, index) => {
  const host = election.host(index);
  if (host.lives) election.setMeta(host, { drained: !host.meta.drained });
};

const rebalance: Action = ({ election }, index) => {
  const host = election.host(index);
  election.do(host, () => host.ownership.command('rebalance', election.now));
};

type Events = Readonly<Record<string, readonly [weight: number, Action]>>;

const NETWORK_FAULTS = {
  'the tunnel breaks or heals': [4, toggle('isTunnelBroken')],
  'the routes go or return': [5, toggle('hasRoutes')],
  'the routes begin or cease to flap': [2, toggleFlapping],
  'IP forwarding is toggled': [1, toggle('hasIpForwarding')],
  'the firewall is toggled': [2, toggleFirewall],
} satisfies Events;

const PROXY_FAULTS = {
  'kube-proxy exits': [5, proxyIs('exited')],
  'kube-proxy is unhealthy': [2, proxyIs('unhealthy')],
  'kube-proxy is stuck': [3, proxyIs('stuck')],
  'kube-proxy fails in IPv6': [2, proxyIs('unhealthy in IPv6 only')],
  'kube-proxy is in a crash loop': [2, proxyIs('in a crash loop')],
  'Cilium replaces kube-proxy': [2, proxyIs('replaced by Cilium')],
  'kube-proxy is uninstalled': [1, proxyIs('uninstalled')],
  'kube-proxy exits everywhere': [1, onAllHosts(proxyIs('exited'))],
} satisfies Events;

const PROXY_CHANGES = {
  'kube-proxy is healthy': [3, proxyIs('healthy')],
  'one new pod replaces all': [6, (run, host) => setPods(run, [], [host])],
  'the oldest pod is replaced': [6, (run, host) => setPods(run, run.servicePods.slice(1), [host])],
  'all pods are deleted': [1, (run) => setPods(run, [], [])],
  'the port changes': [1, (run) => run.endpointsChanged(run.endpoints.port + 1)],
  'no pod is ready': [2, podsAre({ listedAs: 'not-ready' })],
  'the other Service gets a new pod': [3, replaceOtherPods],
  'only the other Service has a ready pod': [2, outdateOtherRules],
  'all pods terminate': [1, podsAre({ listedAs: 'terminating' })],
  'all pods are ready': [1, podsAre({ listedAs: undefined })],
} satisfies Events;

const NETWORK_CHANGES = {
  'a test is due everywhere': [4, onAllHosts((run, host) => void run.nodes.watch(host).freshTestOf('v4'))],
  'all pods move here': [4, (run, host) => setPods(run, [], [host])],
  'a pod is added': [1, (run, host) => setPods(run, run.servicePods, [host])],
  'all pods crash': [1, podsAre({ health: 'crashed' })],
  'a NetworkPolicy isolates all pods': [1, podsAre({ health: 'isolated' })],
  'all pods recover': [1, podsAre({ health: 'healthy' })],
  'NetworkUnavailable is toggled': [1, toggle('networkUnavailable')],
} satisfies Events;

const OPERATIONS = {
  'lbd restarts': [4, (run, host) => run.startLbd(host, false)],
  'lbd crashes and restarts': [2, (run, host) => run.startLbd(host, true)],
  'lbd stops': [1, (run, host) => run.stopLbd(host, { runsLbd: false })],
  'the host dies': [1, (run, host) => run.stopLbd(host, { isAlive: false })],
  'the host reboots': [1, reboot],
  'the API server goes or returns': [1, toggleApiServer],
  'Ready is toggled': [1, toggle('isReady')],
  'the Node goes or returns': [1, toggle('hasNode')],
  'the cordon is toggled': [3, toggle('isCordoned')],
  'the drain is toggled': [2, toggleDrain],
  'lbctl rebalance': [1, onAllHosts(rebalance)],
} satisfies Events;

const EVENTS = { ...NETWORK_FAULTS, ...NETWORK_CHANGES, ...PROXY_FAULTS, ...PROXY_CHANGES, ...OPERATIONS };

type EventName = keyof typeof EVENTS;
type Step = { readonly event: EventName; readonly host: number; readonly seconds: number };
type Scenario = { readonly setup: ForwardingSetup; readonly steps: readonly Step[] };

const WARM_UP_S = 8;
const MAX_LATER_STEPS = 5;

const HOSTS = fc.array(fc.nat(3), { minLength: 1, maxLength: 2 });

/** The longer waits outlast the boot phase, and the time for which lbd remembers a failure or a kube-proxy. */
const SECONDS = weighted({ 1: 16, 5: 16, 15: 24, 40: 44, 75: 12, 130: 4, 620: 1 }).map(Number);

function stepOf(events: Partial<typeof EVENTS>, seconds = SECONDS): fc.Arbitrary<Step> {
  const weights = Object.fromEntries(Object.entries(events).map(([name, [weight]]) => [name, weight]));
  // Host 0 has the VIP at first.
  const host = fc.constantFrom(0, 0, 0, 0, 0, 1, 1, 2);
  return fc.record({ event: weighted(weights as Record<EventName, number>), host, seconds });
}

/** Begins with a fault and a change that makes it matter. Among all events, such a pair would be rare. */
function stepsOf(
  faults: Partial<typeof EVENTS>,
  changes: Partial<typeof EVENTS>,
): fc.Arbitrary<readonly Step[]> {
  const [fault, change] = [
    stepOf(faults, fc.constantFrom(1, 15, 40)),
    stepOf(changes, fc.constantFrom(5, 40, 40, 110)),
  ];
  const later = fc.oneof(
    stepOf(faults),
    stepOf(changes),
    stepOf(OPERATIONS),
    stepOf(OPERATIONS),
    stepOf(EVENTS),
  );
  const optional = (step: fc.Arbitrary<Step>) => fc.option(step, { nil: undefined, freq: 20 });
  return fc
    .tuple(optional(fault), optional(change), fc.array(later, { maxLength: MAX_LATER_STEPS }))
    .map((steps) => steps.flat().filter((step) => step !== undefined));
}

const only = (...names: readonly EventName[]) =>
  Object.fromEntries(names.map((name) => [name, EVENTS[name]]));

const STEPS = fc.oneof(
  { weight: 4, arbitrary: stepsOf(PROXY_FAULTS, PROXY_CHANGES) },
  { weight: 4, arbitrary: stepsOf(NETWORK_FAULTS, NETWORK_CHANGES) },
  stepsOf(only('kube-proxy is stuck'), only('one new pod replaces all', 'the port changes')),
  stepsOf(PROXY_FAULTS, only('only the other Service has a ready pod', 'the other Service gets a new pod')),
  stepsOf({ ...PROXY_FAULTS, ...NETWORK_FAULTS }, only('the host reboots')),
);

export const FORWARDING: Model<Scenario> = {
  name: 'the forwarding test',
  scenarios: fc.record({
    setup: fc.record({
      hostCount: fc.constantFrom(2, 2, 3, 3, 4),
      pods: HOSTS,
      otherPods: fc.array(fc.nat(3), { maxLength: 1 }),
      systemPods: HOSTS,
      protocol: fc.constantFrom('TCP', 'TCP', 'UDP'),
      hidesRules: fc.constantFrom(false, false, false, true),
      isUpgrade: fc.constantFrom(false, false, false, true),
    }),
    steps: STEPS,
  }),
  toleranceMs: 2_100,
  describe: ({ setup, steps }) => [
    JSON.stringify(setup),
    ...steps.map(({ event, host, seconds }) => `host ${host % setup.hostCount}: ${event}; ${seconds} s pass`),
  ],
  async play({ setup, steps }, versions, outcome) {
    const run = new ForwardingRun(setup, versions, outcome);
    try {
      await run.wait(WARM_UP_S);
      for (const { event, host, seconds } of steps) {
        const action: Action = EVENTS[event][1];
        action(run, host % setup.hostCount);
        await run.wait(seconds);
      }
    } finally {
      run.close();
    }
  },
};
