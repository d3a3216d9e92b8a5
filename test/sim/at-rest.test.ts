import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PROFILES } from '../../src/election/settings.ts';
import { Layer2Coordinator } from '../../src/layer2-coordinator/layer2-coordinator.ts';
import { after } from '../../src/lib/time.ts';
import { clusterAtRest, forSeeds, seeds } from './support/scenario.ts';
import type { World } from './support/world.ts';

/** The work of hosts to which nothing happens. */

const INTERVALS = 40;

/** The full state exchanges of each host, in `INTERVALS` times `push_pull`. */
function exchangesPerHost(world: World): number {
  const connect = world.connections.connect.bind(world.connections);
  let count = 0;
  world.connections.connect = (from, to, link, first, handlers) => {
    const counted = () => {
      const message = first();
      if (message.kind === 'state') count += 1;
      return message;
    };
    return connect(from, to, link, counted, handlers);
  };
  world.run(INTERVALS * PROFILES.lan.pushPullMs);
  return count / world.hosts.length;
}

test('hosts exchange their full state less often if heartbeats show that all of them agree', () => {
  forSeeds(seeds(20, 2, 1), (seed) => {
    const [three, five] = [3, 5].map((hosts) =>
      exchangesPerHost(clusterAtRest({ seed, hosts, addresses: 9 }).world),
    );
    assert.ok(Math.abs((three ?? 0) - INTERVALS / 4) <= 2, `${three} with three hosts`);
    assert.ok(
      Math.abs((five ?? 0) - INTERVALS) <= 4,
      `${five} with five hosts, of which some are not neighbours`,
    );
  });
});

test('a round of the verification sends its probes in the step that begins it', (t) => {
  const { world } = clusterAtRest({ seed: 1, hosts: 3, addresses: 9 });
  world.run(20_000);
  const { step } = Layer2Coordinator.prototype;
  let overdueCount = 0;
  // The daemon reads its sockets between the timer and the step.
  t.mock.method(
    Layer2Coordinator.prototype,
    'step',
    function (this: Layer2Coordinator, ...[event, context]: Parameters<typeof step>) {
      if (event.kind !== 'time-passed') return step.call(this, event, context);
      const now = after(context.now, 0.001);
      const effects = step.call(this, event, { ...context, now });
      if (this.reachability.deadline() === now) overdueCount += 1;
      return effects;
    },
  );
  world.run(20_000);
  assert.equal(overdueCount, 0);
});
