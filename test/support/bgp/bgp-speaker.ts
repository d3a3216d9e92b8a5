import { createInterface } from 'node:readline';
import { readPassword } from '../../../src/bgp/io/password.ts';
import { Speaker } from '../../../src/bgp/io/speaker.ts';
import type { BgpHostView } from '../../../src/bgp/peers.ts';
import { NO_RESTART_STATE } from '../../../src/bgp/restart-state.ts';
import type { AdvertisableRoute } from '../../../src/bgp/routes.ts';
import { familyOf, type Ip, type Prefix, parseIp } from '../../../src/lib/ip.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import { configOf, routesOf, toPrefix } from './speaker-input.ts';

/**
 * The BGP speaker alone, without the daemon, as a program for labs: `node bgp-speaker.ts TOML HOST`, where TOML is the
 * content of the table [bgp] and HOST the JSON of `SpeakerHost`. Each line on standard input is the JSON of a
 * `SpeakerCommand`; each line on standard output is a log event, the state of the peers, or the answer to a command.
 */

export type SpeakerHost = {
  readonly name: string;
  readonly gateway: string;
  readonly addresses: readonly string[];
  /** Whether timers have random jitter, as in the daemon. */
  readonly hasJitter: boolean;
  /** Number of host routes that it advertises from the start. */
  readonly routes: number;
};

export type SpeakerCommand =
  /** The prefixes to advertise from now on, or a number of host routes. */
  | readonly string[]
  | number
  /** Another configuration. */
  | { readonly toml: string }
  /** Blocks the event loop for this long. */
  | { readonly blockMs: number }
  | 'standing'
  | 'memory';

/** The state of the peers. */
export type SpeakerStanding = {
  readonly peers: readonly {
    readonly name: string;
    readonly status: string;
    /** Number of routes advertised to the peer. */
    readonly told: number;
    readonly bfd: string | undefined;
    /** Why the last session or attempt ended. */
    readonly reason: string | undefined;
  }[];
  readonly problems: readonly { readonly name: string; readonly problem: string }[];
};

const [toml = '', seen = '{}'] = process.argv.slice(2);
const { name, gateway, addresses, hasJitter, routes } = JSON.parse(seen) as SpeakerHost;
const own = addresses.flatMap((text) => parseIp(text) ?? []);
const host: BgpHostView = {
  name,
  gateways: [{ ip: gateway as Ip, nic: 'eth0' }],
  nics: ['eth0'],
  addresses: own.map((ip) => ({ ip, nic: 'eth0' })),
  subnets: ['10.77.0.0/24', 'fd77::/64'].map(toPrefix),
  primaryIp: own.find((ip) => familyOf(ip) === 'v4'),
  routers: new Map(),
};

const made = new Map<number, ReadonlyMap<string, AdvertisableRoute>>();
const say = (line: object) => process.stdout.write(`${JSON.stringify(line)}\n`);
const log = (fields: object, event: string) => say({ event, ...fields });
const speaker = new Speaker({
  hostName: name,
  ifIndexOf: () => 0,
  readPassword,
  logger: { debug: log, info: log, warn: log, error: log, problemsChanged() {} },
  random: hasJitter ? Math.random : () => 0,
  onChange: () => say(standing()),
  onAdvertised: () => {},
  vipsInKernel: () => new Set(),
  restartState: NO_RESTART_STATE,
  descriptors: new Map(),
});
// Create the routes first: for many, that takes longer than routers wait for a keepalive.
speaker.advertise(hostRoutes(routes));
speaker.update(configOf(toml), host);

function standing(): SpeakerStanding {
  return {
    peers: speaker.status.peers().map(({ name, state, advertised, bfd }) => ({
      name,
      status: state.status,
      told: advertised.v4 + advertised.v6,
      bfd: bfd?.state,
      reason: state.lastEnd?.reason,
    })),
    problems: speaker.problems(),
  };
}

createInterface({ input: process.stdin }).on('line', (line) => {
  const command = JSON.parse(line) as SpeakerCommand;
  if (command === 'standing') say(standing());
  else if (command === 'memory') {
    const { heapUsed, external } = process.memoryUsage();
    say({ heapMb: (heapUsed + external) / 1e6 });
  } else if (typeof command === 'object' && 'blockMs' in command) {
    const until = performance.now() + command.blockMs;
    while (performance.now() < until);
  } else if (typeof command === 'object' && 'toml' in command) speaker.update(configOf(command.toml), host);
  else {
    const given = typeof command === 'number' ? hostRoutes(command) : routesOf(command.map(toPrefix));
    say({ toldAtMs: labTimeMs() });
    speaker.advertise(given);
  }
});

/** `count` host routes from 10.128.0.0 on. Cached, because the daemon, too, has its routes ready before it sends them. */
function hostRoutes(count: number): ReadonlyMap<string, AdvertisableRoute> {
  const known = made.get(count);
  if (known !== undefined) return known;
  const prefixes = Array.from({ length: count }, (_, index): Prefix => {
    const network = `10.${128 + (index >> 16)}.${(index >> 8) & 0xff}.${index & 0xff}` as Ip;
    return { network, length: 32 };
  });
  const routes = routesOf(prefixes);
  made.set(count, routes);
  return routes;
}
