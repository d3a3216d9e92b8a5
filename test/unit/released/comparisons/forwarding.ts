/** The forwarding test: faults of the pod network and of kube-proxy, changes of pods, and restarts of lbd. */

import * as fc from 'fast-check';
import type { HostModel, Pod } from '../../daemon/state/forwarding-test/forwarding-cluster.ts';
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

function reboot(run: ForwardingRun, host: number): void {
  run.host(host).boot += '+';
  run.proxy(host).written = undefined;
  run.startLbd(host, true);
}

/** Each event with its weight. */
const EVENTS = {
  'nothing happens': [1, () => {}],
  'a test is due': [3, (run, host) => void run.nodes.watch(host).freshTestOf('v4')],
  'the tunnel breaks or heals': [4, toggle('isTunnelBroken')],
  'the routes go or return': [4, toggle('hasRoutes')],
  'IP forwarding is toggled': [2, toggle('hasIpForwarding')],
  'the firewall is toggled': [
    2,
    (run, host) => run.nodes.set(host, { forcedResult: run.host(host).forcedResult ? undefined : 'blocked' }),
  ],
  'kube-proxy is healthy': [4, proxyIs('healthy')],
  'kube-proxy exits': [5, proxyIs('exited')],
  'kube-proxy is unhealthy': [2, proxyIs('unhealthy')],
  'kube-proxy is stuck': [2, proxyIs('stuck')],
  'kube-proxy fails in IPv6': [2, proxyIs('unhealthy in IPv6 only')],
  'kube-proxy is in a crash loop': [2, proxyIs('in a crash loop')],
  'Cilium replaces kube-proxy': [2, proxyIs('replaced by Cilium')],
  'kube-proxy is uninstalled': [2, proxyIs('uninstalled')],
  'kube-proxy exits everywhere': [1, onAllHosts(proxyIs('exited'))],
  'kube-proxy is healthy everywhere': [1, onAllHosts(proxyIs('healthy'))],
  'one new pod replaces all': [7, (run, host) => setPods(run, [], [host])],
  'a pod is added': [2, (run, host) => setPods(run, run.servicePods, [host])],
  'all pods are deleted': [1, (run) => setPods(run, [], [])],
  'the port changes': [1, (run) => run.endpointsChanged(run.endpoints.port + 1)],
  'no pod is ready': [2, podsAre({ listedAs: 'not-ready' })],
  'all pods terminate': [1, podsAre({ listedAs: 'terminating' })],
  'all pods crash': [1, podsAre({ health: 'crashed' })],
  'a NetworkPolicy isolates all pods': [1, podsAre({ health: 'isolated' })],
  'all pods recover': [1, podsAre({ health: 'healthy', listedAs: undefined })],
  'lbd restarts': [5, (run, host) => run.startLbd(host, false)],
  'lbd crashes and restarts': [3, (run, host) => run.startLbd(host, true)],
  'lbd stops': [1, (run, host) => run.stopLbd(host, { runsLbd: false })],
  'the host dies': [1, (run, host) => run.stopLbd(host, { isAlive: false })],
  'the host reboots': [2, reboot],
  'the API server goes or returns': [
    2,
    (run, host) => run.nodes.set(host, { stalePods: run.host(host).stalePods ? undefined : run.nodes.pods }),
  ],
  'Ready is toggled': [1, toggle('isReady')],
  'NetworkUnavailable is toggled': [1, toggle('networkUnavailable')],
  'the Node goes or returns': [1, toggle('hasNode')],
  'the cordon is toggled': [3, toggle('isCordoned')],
  'the drain is toggled': [
    2,
    ({ election }, index) => {
      const host = election.host(index);
      if (host.lives) election.setMeta(host, { drained: !host.meta.drained });
    },
  ],
  'lbctl rebalance': [
    2,
    onAllHosts(({ election }, index) => {
      const host = election.host(index);
      election.do(host, () => host.ownership.command('rebalance', election.now));
    }),
  ],
} satisfies Record<string, readonly [weight: number, Action]>;

type EventName = keyof typeof EVENTS;
type Step = { readonly event: EventName; readonly host: number; readonly seconds: number };
type Scenario = { readonly setup: ForwardingSetup; readonly steps: readonly Step[] };

const WARM_UP_S = 8;
const MAX_STEPS = 10;

const HOSTS = fc.array(fc.nat(3), { minLength: 1, maxLength: 2 });
const WEIGHTS = Object.fromEntries(Object.entries(EVENTS).map(([name, [weight]]) => [name, weight]));
const STEP = fc.record({
  event: weighted(WEIGHTS as Record<EventName, number>),
  // Most faults show only together with another event on the same host.
  host: fc.constantFrom(0, 0, 0, 0, 1, 1, 2, 3),
  // The longer waits outlast the boot phase, and the time for which lbd remembers a failure or a kube-proxy.
  seconds: weighted({ 1: 8, 5: 8, 15: 12, 40: 24, 75: 8, 130: 3, 620: 1 }).map(Number),
});

export const FORWARDING: Model<Scenario> = {
  name: 'the forwarding test',
  scenarios: fc.record({
    setup: fc.record({
      hostCount: fc.constantFrom(2, 2, 3, 3, 4),
      pods: HOSTS,
      systemPods: HOSTS,
      protocol: fc.constantFrom('TCP', 'TCP', 'UDP'),
      hidesRules: fc.constantFrom(false, false, false, true),
      isUpgrade: fc.constantFrom(false, false, false, true),
    }),
    steps: fc.array(STEP, { maxLength: MAX_STEPS, size: 'max' }),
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
