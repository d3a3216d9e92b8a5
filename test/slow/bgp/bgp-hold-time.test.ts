import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PATIENT_HOLD, type Witness } from '../../support/bgp/bgp-witness.ts';
import { peersOf } from '../../support/bgp/daemon-peers.ts';
import { GatewayLab, setGateways } from '../../support/bgp/gateway-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** Faults that last until the default hold time has expired. */
describe('a fault that outlasts the hold time:', { skip: SKIP || NO_ROUTING, concurrency: true }, () => {
  let net: GatewayLab;

  before(async () => {
    net = await GatewayLab.start({ network: {}, paused: {} });
  });
  after(() => net?.lab.close());

  describe('the network', { concurrency: 1 }, () => {
    let host: LabHost;

    before(async () => {
      host = net.lab.host('network');
      await setGateways(host, net.first);
      await net.lab.startLbd(host, net.toml([], [PATIENT_HOLD]));
      await net.serve(host);
      await net.learn(host, [net.first, net.core]);
    });

    /** Drops the host's packets to the router until that is not a peer any more. */
    async function loseRouter(router: Witness): Promise<void> {
      const cut = await net.lab.lab.segment().drop({ from: host, to: router.host });
      await waitFor(async () => (await peersOf(host)).every(({ address }) => address !== router.host.ip), {
        describe: `${router.host.name} to be removed from the peers`,
      });
      await cut.remove();
    }

    test('another gateway becomes a peer at once, and the router stays one while it answers', async () => {
      const { first, second, core } = net;
      const { sessions } = await first.heard(host);
      await setGateways(host, second);
      await net.learn(host, [first, second, core]);
      assert.equal((await first.heard(host)).sessions, sessions);
      await loseRouter(first);
      await net.learn(host, [second, core]);
    });

    test('each hop of a multipath default route is a peer', async () => {
      const { first, second, core } = net;
      await setGateways(host, first, second);
      await net.learn(host, [first, second, core]);
      await setGateways(host, first);
      await loseRouter(second);
      await net.learn(host, [first, core]);
    });

    test('no other peer is affected', async () => {
      assert.equal((await net.core.heard(host)).sessions, 1);
    });
  });

  test('routers drop the routes while lbd is paused, and then learn them again', async () => {
    const host = net.lab.host('paused');
    await setGateways(host, net.first);
    const lbd = await net.lab.startLbd(host, net.toml([], []));
    await net.serve(host);
    await net.learn(host, [net.first, net.core]);
    lbd.kill('SIGSTOP');
    await net.learn(host, []);
    lbd.kill('SIGCONT');
    await net.learn(host, [net.first, net.core]);
  });
});
