import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type BgpHostView, peersOf } from '../../../../src/bgp/peers.ts';
import { settingsKey } from '../../../../src/bgp/rollout/peer-changes.ts';
import {
  initialRollout,
  type Rollout,
  rolloutFacts,
  stepRollout,
} from '../../../../src/bgp/rollout/rollout.ts';
import { readRollout, rolloutDocument } from '../../../../src/bgp/rollout/saved-rollout.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { BgpConfig, BgpPeerConfig } from '../../../../src/config/types.ts';
import { fitMeta } from '../../../../src/election/wire/fit-meta.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after, type Instant, instant } from '../../../../src/lib/time.ts';
import { type Facts, factsOf } from '../../../../src/placement/facts/facts.ts';
import { metaWith } from '../../../support/gossip-meta.ts';

const [A, B, C] = ['address = "10.0.0.1"', 'address = "10.0.0.2"', 'address = "10.0.0.3"'];
const WRONG = `${A}\nlocal_asn = 9`;
/** One host tries this first, and the routers accept it. */
const HARMLESS = `${A}\nlocal_asn = 2`;
const withHold = (seconds: number, peer = A) => `${peer}\nhold_time = "${seconds}s"`;
const ALL = 'h1 h2 h3';

function bgpOf(peers: readonly string[]): BgpConfig {
  const text = `[bgp]\nasn = 1\n${peers.map((peer) => `[[bgp.peer]]\n${peer}\n`).join('')}`;
  const parsed = parseConfig(text, 'lbd.toml', { hostName: 'h1' });
  return (parsed.ok && parsed.value.config.bgp) || assert.fail(JSON.stringify(parsed));
}

class Host {
  readonly view: BgpHostView;
  wanted: BgpConfig;
  state: Rollout;
  revision = 'initial';
  facts: Facts = {};
  startedAt = instant(0);
  isOnlyRoute = false;
  upSince = new Map<string, Instant | undefined>();

  constructor(number: number, wanted: BgpConfig) {
    this.wanted = wanted;
    this.state = initialRollout(this.revision, wanted.peers);
    this.view = {
      name: `h${number}`,
      labels: { rack: number === 3 ? 'b' : 'a' },
      gateways: [{ ip: `10.0.${number - 1}.1` as Ip, nic: 'eth0' }],
      nics: ['eth0', 'eth1'],
      addresses: [],
      subnets: [],
      primaryIp: undefined,
      routers: new Map(['eth0', 'eth1'].map((nic) => [nic, `fe80::${number}` as Ip])),
    };
  }
}

/** Three hosts, whose gossip takes half a second. By default, routers reject the ASNs 8 and 9, and the address `C`. */
function cluster(...initial: readonly string[]) {
  const newHost = (number: number) => new Host(number, bgpOf(initial));
  const [h1, h2, h3] = [newHost(1), newHost(2), newHost(3)];
  let now = instant(100_000);
  const sessionsOf = (host: Host) => {
    const { targets } = peersOf({ ...host.wanted, peers: [...host.state.peers] }, host.view);
    const before = host.upSince;
    host.upSince = new Map();
    return targets.map(({ config: peer, nic }) => {
      const key = `${nic} ${settingsKey({ ...peer, passwordFile: undefined })}`;
      const upSince = lab.accepts(peer, host, nic) ? (before.get(key) ?? now) : undefined;
      host.upSince.set(key, upSince);
      return { peer, upSince, isUntested: true };
    });
  };
  const lab = {
    h1,
    h2,
    h3,
    live: [h1, h2, h3],
    accepts: ({ asn = 1, localAsn, address }: BgpPeerConfig, _host: Host, _nic?: string) =>
      asn < 8 && localAsn < 8 && address !== '10.0.0.3',
    edit(peers: readonly string[], hosts = [h1, h2, h3]) {
      for (const host of hosts) [host.wanted, host.revision] = [bgpOf(peers), peers.join()];
    },
    restart(host: Host) {
      host.state = readRollout(JSON.parse(JSON.stringify(rolloutDocument(host.state))), now) ?? assert.fail();
      host.startedAt = now;
    },
    /** Returns the hosts that do not wait after that time. */
    run(seconds = 0.5): string {
      for (let step = 0; step < seconds * 2; step++) {
        now = after(now, 500);
        const members = lab.live.map(({ view: { name }, state: { revision }, facts }) => ({
          name,
          revision,
          facts,
        }));
        for (const host of lab.live) {
          const inputs = {
            ...host,
            now,
            host: host.view,
            sessions: sessionsOf(host),
            others: members.filter(({ name }) => name !== host.view.name),
            knowsOthers: true,
            isReadable: (file: string) => file !== '/missing',
          };
          host.state = stepRollout(host.state, inputs);
          host.facts = fitMeta(metaWith({ facts: factsOf(rolloutFacts(host.state, inputs)) })).facts;
        }
      }
      return lab.live.flatMap(({ state, view }) => (state.waits.length === 0 ? view.name : [])).join(' ');
    },
  };
  lab.run(5);
  return lab;
}

/** h1 has tried a wrong ASN. */
function stuck() {
  const lab = cluster(A);
  lab.edit([WRONG]);
  assert.equal(lab.run(30), 'h1');
  return lab;
}

const addressesOf = ({ state }: Host) => state.peers.map(({ address }) => address);
const perHost = (asn: number) =>
  [1, 2, 3].map((n) => `${A}\nhosts = ["h${n}"]\nlocal_asn = ${n}\nasn = ${asn}`);

for (const [what, before, wrong] of [
  ['peer ASN', [A], [`${A}\nasn = 9`]],
  ['address', [A], [C]],
  ['source', [A], [`${A}\nsource = "192.0.2.0/24"`]],
  ['ASN of the gateway', ['asn = 2'], ['asn = 9']],
  [
    'ASN of unnumbered peers that are split',
    ['interface = "eth*"'],
    ['interface = "eth0"\nasn = 9', 'interface = "eth1"\nasn = 9'],
  ],
  ['ASN of two peers', [A, B], [`${B}\nasn = 9`, WRONG]],
  ['ASN in an entry for each host', perHost(2), perHost(9)],
] as const)
  test(`a wrong ${what} reaches one host, and its revert applies at once`, () => {
    const lab = cluster(...before);
    lab.edit(wrong);
    assert.equal(lab.run(60), 'h1');
    assert.equal(lab.h2.upSince.values().every(Boolean) && lab.h2.upSince.size > 0, true);
    lab.edit(before);
    assert.equal(lab.run(), ALL);
  });

for (const [what, before, next] of [
  ['the removal of a peer', [A, B], [B]],
  ['a longer hold time', [A, B], [withHold(12), withHold(12, B)]],
  ["the removal of the peer's ASN", [`${A}\nasn = 2`], [A]],
  ['the end of TTL security', [`${A}\nttl_security = true`], [A]],
  ['a new peer', [A], [C, A]],
  ['a change that keeps the session', [A], [`${A}\nname = "tor"\nmax_prefixes = 5`]],
  ['a narrower pattern', ['interface = "eth*"'], ['interface = "eth0"']],
  ['a password that the installers will bring', [A], [`${A}\npassword_file = "/missing"`]],
  ['a change of a session that is down', [C], [A]],
] as const)
  test(`${what} applies at once`, () => {
    const lab = cluster(...before);
    lab.edit(next);
    assert.equal(lab.run(), ALL);
  });

for (const [what, before, next] of [
  ['a shorter hold time', withHold(90), withHold(60)],
  ['a longer hold time with another ASN', A, withHold(90, HARMLESS)],
  ['TTL security', A, `${A}\nttl_security = true`],
] as const)
  test(`one host tries ${what} first`, () => {
    const lab = cluster(before);
    lab.edit([next]);
    assert.deepEqual([lab.run(4), lab.run(4)], ['h1', ALL]);
  });

test('a saved wait for a safe change ends with the proof of a host that did not wait', () => {
  const lab = cluster(A);
  lab.edit([withHold(90)]);
  for (const host of [lab.h2, lab.h3]) {
    const wait = { from: host.state.peers, to: host.wanted.peers, since: instant(0) };
    host.state = { ...host.state, waits: [wait] };
    lab.restart(host);
  }
  const { accepts } = lab;
  lab.accepts = ({ holdTimeMs }) => holdTimeMs === 9_000;
  assert.equal(lab.run(60), 'h1 h2');
  lab.accepts = (peer, host) => host !== lab.h2 && accepts(peer, host);
  assert.equal(lab.run(5), ALL);
});

test('the others follow a change that works, although one NIC never had a session, and gossip is then empty', () => {
  const lab = cluster('interface = "eth*"');
  lab.accepts = (_peer, _host, nic) => nic === 'eth0';
  lab.edit(['interface = "eth*"\nasn = 2']);
  assert.deepEqual([lab.run(4), lab.run(4), lab.run(2)], ['h1', ALL, ALL]);
  assert.deepEqual(
    lab.live.map(({ facts }) => facts),
    [{}, {}, {}],
  );
});

test('a host stops waiting when its own session goes down', () => {
  const lab = stuck();
  lab.accepts = () => false;
  assert.equal(lab.run(), ALL);
});

test('a host whose session never worked does not block the change', () => {
  const lab = cluster(A);
  lab.accepts = (_peer, host) => host !== lab.h1;
  lab.edit([HARMLESS]);
  assert.equal(lab.run(10), ALL);
});

test("a host that is a VIP's only route does not go first", () => {
  const lab = cluster(A);
  lab.h1.isOnlyRoute = true;
  lab.edit([WRONG]);
  assert.equal(lab.run(60), 'h2');
});

test('only one host goes first, however late the best one sees the change', () => {
  for (let delayS = 0.5; delayS < 14; delayS += 0.5) {
    const lab = cluster(A);
    lab.edit([WRONG], [lab.h2, lab.h3]);
    lab.run(delayS);
    lab.edit([WRONG]);
    assert.match(lab.run(20), /^h[12]$/);
  }
});

test('a second wrong edit stays on the same host', () => {
  const lab = stuck();
  lab.h1.isOnlyRoute = true;
  lab.edit([C], [lab.h2, lab.h3]);
  lab.run(5);
  lab.edit([C]);
  assert.equal(lab.run(60), 'h1');
});

test('a host that does not see the revert keeps its session', () => {
  const lab = stuck();
  lab.edit([A], [lab.h1, lab.h2]);
  assert.equal(lab.run(60), 'h1 h2');
});

test('a host that is stuck with an old revision does not block a later change', () => {
  const lab = stuck();
  lab.edit([A], [lab.h1, lab.h3]);
  lab.run(10);
  lab.edit([HARMLESS], [lab.h3]);
  assert.equal(lab.run(30), 'h1 h3');
});

test('a first host that refuses the correction does not block it', () => {
  const lab = stuck();
  lab.edit([HARMLESS], [lab.h2, lab.h3]);
  assert.equal(lab.run(20), ALL);
});

test('the next host replaces a first host that stays dead', () => {
  const lab = stuck();
  lab.live.shift();
  assert.deepEqual([lab.run(8), lab.run(60)], ['', 'h2']);
});

/** Of two hosts, h1 tries a wrong ASN for this long, and then dies. */
function lastRoute(trialS: number) {
  const lab = cluster(A);
  lab.live = [lab.h1, lab.h2];
  lab.edit([WRONG]);
  assert.equal(lab.run(trialS), 'h1');
  lab.live.shift();
  lab.h2.isOnlyRoute = true;
  return lab;
}

test('the last route waits for the reboot of a first host on which the change failed, but not forever', () => {
  const lab = lastRoute(60);
  assert.deepEqual([lab.run(600), lab.run(600)], ['', 'h2']);
});

test('a dead first host delays neither a correction nor a change that it had only just begun', () => {
  const lab = lastRoute(60);
  lab.run(60);
  lab.edit([HARMLESS]);
  assert.deepEqual([lab.run(), lastRoute(4).run(11)], ['h2', 'h2']);
});

test('a host without other members applies the change at once', () => {
  const lab = cluster(A);
  lab.live = [lab.h3];
  lab.edit([WRONG]);
  assert.equal(lab.run(), 'h3');
});

test('success in one rack proves nothing for the entry of another', () => {
  const racks = (more: string) =>
    ['a', 'b'].map((rack) => `name = "${rack}"\nnode_selector = "rack=${rack}"\n${more}`);
  const lab = cluster(...racks(''));
  lab.accepts = ({ asn }, host) => asn === undefined || host === lab.h3;
  lab.h1.isOnlyRoute = lab.h2.isOnlyRoute = true;
  lab.edit(racks('asn = 2'));
  assert.equal(lab.run(60), 'h1 h3');
});

test('another peer can be removed during a wait', () => {
  const lab = cluster(A, B);
  lab.edit([C, B]);
  lab.run(10);
  assert.deepEqual(addressesOf(lab.h2), ['10.0.0.1', '10.0.0.2']);
  lab.edit([C]);
  lab.run();
  assert.deepEqual(addressesOf(lab.h2), ['10.0.0.1']);
});

test("a change in a host's files applies at once", () => {
  const lab = stuck();
  lab.h3.wanted = bgpOf([HARMLESS]);
  assert.equal(lab.run(), 'h1 h3');
});

test('the rules find a waiting peer under its new name', () => {
  const lab = cluster(`${A}\nname = "old"`);
  lab.edit([`${WRONG}\nname = "new"`]);
  lab.run();
  assert.partialDeepStrictEqual(lab.h2.state.peers, [{ name: 'new', localAsn: 1 }]);
});

test('a session must outlast its hold time after its password is removed', () => {
  const lab = cluster(`${A}\npassword_file = "/secret"`);
  lab.edit([A]);
  assert.deepEqual([lab.run(12), lab.run(5)], ['h1', ALL]);
});

test('waits and trials survive a restart, after which the sessions take a while', () => {
  const lab = stuck();
  const { accepts } = lab;
  for (const host of lab.live) lab.restart(host);
  lab.accepts = () => false;
  lab.run(15);
  lab.accepts = accepts;
  assert.equal(lab.run(60), 'h1');
});

test('more changed peers than gossip can list still have one first host, and complete', () => {
  const peers = (asn: number) =>
    Array.from({ length: 20 }, (_, n) => `address = "10.1.0.${n + 1}"\nasn = ${asn}`);
  const lab = cluster(...peers(2));
  lab.edit(peers(9));
  assert.equal(lab.run(15), 'h1');
  assert.equal(lab.h2.state.waits.length, 20);
  lab.edit(peers(3));
  assert.equal(lab.run(20), ALL);
});

test('readRollout() restores every setting, and rejects a damaged file', () => {
  const lab = cluster(A);
  lab.edit(['gateway = "v4"\nsource = "10.0.0.0/8"\nbfd = true\nnode_selector = "rack"\nmax_prefixes = 3']);
  lab.run();
  const saved = rolloutDocument(lab.h1.state);
  lab.restart(lab.h1);
  assert.deepEqual(rolloutDocument(lab.h1.state), saved);
  assert.throws(() => readRollout({ pending: { peers: 7 } }, instant(0)), /expected the pending changes/);
});
