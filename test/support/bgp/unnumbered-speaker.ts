import { createInterface } from 'node:readline';
import { Speaker } from '../../../src/bgp/io/speaker.ts';
import { unnumberedNics } from '../../../src/bgp/peers.ts';
import { NO_RESTART_STATE } from '../../../src/bgp/restart-state.ts';
import { bgpHostViewOf } from '../../../src/daemon/state/bgp-host-view.ts';
import { Rtnetlink } from '../../../src/iface/io/netlink/rtnetlink.ts';
import { RouterDiscovery } from '../../../src/iface/io/router-discovery.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { configOf, routesOf, toPrefix } from './speaker-input.ts';

/**
 * The BGP speaker with everything for unnumbered sessions, as a program for labs: `node unnumbered-speaker.ts TOML NAME`, where
 * TOML is the content of the table [bgp]. The peers follow the kernel's notifications about links and addresses. Each line on
 * standard input is a JSON list of prefixes to advertise; each line on standard output is a log event or the state of the peers.
 */

const [toml = '', name = ''] = process.argv.slice(2);
const config = configOf(toml);
const say = (line: object) => process.stdout.write(`${JSON.stringify(line)}\n`);
const log = (fields: object, event: string) => say({ event, ...fields });
const logger = { debug: log, info: log, warn: log, error: log, problemsChanged() {} };

const rtnetlink = new Rtnetlink({ logger: SILENT_LOGGER, onChange: look });
const discovery = new RouterDiscovery({
  logger,
  random: Math.random,
  savedRouters: new Map(),
  hasSession: (nic, router) => speaker.status.hasSession(nic, router),
  onChange: look,
});
const speaker = new Speaker({
  hostName: name,
  ifIndexOf: (nic) => links().find((link) => link.name === nic)?.index ?? 0,
  readPassword: () => new Uint8Array(0),
  logger,
  random: Math.random,
  // Later, because a session may be in the middle of a step.
  onChange: () => queueMicrotask(look),
  onAdvertised: () => {},
  vipsInKernel: () => new Set(),
  restartState: NO_RESTART_STATE,
  descriptors: new Map(),
});
let nicsUp: ReadonlySet<string> = new Set();

await rtnetlink.start();
look();
createInterface({ input: process.stdin }).on('line', (line) => {
  const prefixes = JSON.parse(line) as readonly string[];
  speaker.advertise(routesOf(prefixes.map(toPrefix)));
});

function links() {
  return [...rtnetlink.observed().links.values()];
}

function look(): void {
  const { addresses, routes } = rtnetlink.observed();
  const kernelState = { links: links(), addresses: addresses.values(), routes };
  const seen = bgpHostViewOf({ name, kernelState, isVip: () => false });
  const nics = unnumberedNics(config, seen);
  discovery.update(links().filter((link) => nics.has(link.name)));
  speaker.update(config, { ...seen, routers: discovery.routers });
  const up = new Set(seen.nics);
  if (up.difference(nicsUp).size > 0) speaker.linkUp();
  nicsUp = up;
  tellStanding();
}

function tellStanding(): void {
  say({
    peers: speaker.status.peers().map((peer) => [peer.name, peer.address, peer.state.status]),
    problems: [...speaker.problems(), ...discovery.problems],
  });
}
