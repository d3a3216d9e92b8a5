import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { test } from 'node:test';
import { PeerSession } from '../../../../src/bgp/io/peer-session.ts';
import { MessageStream } from '../../../../src/bgp/messages.ts';
import { encodeOpen } from '../../../../src/bgp/open.ts';
import { formatPrefix, type Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { waitFor } from '../../../support/wait.ts';
import { frame, OWN, PLAIN, ROUTER } from '../support.ts';

const LOOPBACK = '127.0.0.1' as Ip;
const ROUTES = 2_000;
const REFRESHES = 2_800;

test('PeerSession re-advertises its routes only once for thousands of ROUTE-REFRESH messages', async (t) => {
  const server = createServer().listen(0, LOOPBACK);
  t.after(() => server.close());
  await once(server, 'listening');
  const silent = () => {};
  let isUpToDate = false;
  const session = new PeerSession({
    name: 'tor',
    settings: { own: OWN, peerAsn: undefined },
    target: {
      ip: LOOPBACK,
      port: (server.address() as AddressInfo).port,
      scopeId: 0,
      source: undefined,
      password: new Uint8Array(0),
      ttlSecurity: false,
    },
    maxPrefixes: undefined,
    nextHops: () => ({ v4: LOOPBACK, v6: undefined }),
    isIpMissing: () => false,
    logger: SILENT_LOGGER,
    random: () => 0,
    onChange: silent,
    onAdvertised: () => {
      isUpToDate = true;
    },
  });
  t.after(() => session.stop(undefined));
  const prefixes = Array.from({ length: ROUTES }, (_, index) => {
    return { network: `10.${index >> 8}.${index & 255}.0` as Ip, length: 24 };
  });
  session.setDesired(new Map(prefixes.map((prefix) => [formatPrefix(prefix), { prefix }])), () => PLAIN);
  const accepted = once(server, 'connection');
  session.start();
  const [router] = (await accepted) as [Socket];
  let updates = 0;
  const stream = new MessageStream();
  router.on('data', (bytes: Buffer) => {
    stream.push(bytes, ({ type }) => {
      if (type === 'update') updates += 1;
      return true;
    });
  });
  router.write(encodeOpen(ROUTER));
  router.write(frame(4, ''));
  await waitFor(() => isUpToDate, { describe: 'the routes' });
  const before = updates;
  const repeat = t.mock.method(session.adjRibOut, 'readvertise');
  isUpToDate = false;
  router.write(Buffer.concat(Array.from({ length: REFRESHES }, () => frame(5, '00010001'))));
  await waitFor(() => isUpToDate && updates > before, { describe: 'the routes again' });
  // The requests may come in several packets, and each can begin another round.
  assert.ok(repeat.mock.callCount() <= 10, `${repeat.mock.callCount()} rounds`);
});
