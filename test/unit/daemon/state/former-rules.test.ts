import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { PeerRules } from '../../../../src/bgp/rules.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { FormerRules } from '../../../../src/daemon/state/former-rules.ts';
import { prefixOf } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { temporaryDirectory } from '../../cli/support/fake-daemon.ts';

const SOUND = `[[pool]]
name = "public"
addresses = ["192.0.2.0/29"]
[[pool]]
name = "private"
addresses = ["198.51.100.0/29"]
[bgp]
asn = 64512
[[bgp.peer]]
name = "isp"
address = "10.0.0.1"
[[bgp.peer]]
name = "core"
address = "10.0.0.2"
[[bgp.advertise]]
pools = ["private"]
peers = ["isp"]
withhold = true
`;
const MISTYPED = SOUND.replace('["private"]', '["privat"]');
const FORMER = 'a rule of the last configuration without errors';

/** Starts and stops a host, and lists the routes that it withholds or tags. */
async function run(directory: string, text: string): Promise<readonly string[]> {
  const parsed = parseConfig(text, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok);
  const logger = { ...SILENT_LOGGER, warn: (fields: object) => assert.fail(JSON.stringify(fields)) };
  const formerRules = new FormerRules(directory, logger);
  const { pools, bgp } = formerRules.apply(parsed.value.config);
  formerRules.save();
  await formerRules.close();
  const locationOf = formerRules.locator((rule) => `rule ${rule}`);
  assert.ok(bgp);
  return bgp.peers.flatMap(({ name: peer = '' }) =>
    pools.flatMap(({ name: pool, ranges: [range] }) => {
      assert.ok(range);
      const route = { prefix: prefixOf(range.first, 32), pool, isLayer2: false, endpoints: undefined };
      const decision = new PeerRules(bgp.rules, 'edge-1', peer, {}).decide({ ...route, labels: [{}] });
      if (decision.kind === 'withhold') return `${pool} from ${peer}: ${locationOf(decision.rule ?? -1)}`;
      const isTagged = decision.kind === 'advertise' && decision.attributes.communities.length > 0;
      return isTagged ? `${pool} tagged for ${peer}` : [];
    }),
  );
}

async function hostAfter(context: TestContext, text: string): Promise<string> {
  const directory = temporaryDirectory(context);
  await run(directory, text);
  return directory;
}

for (const [edit, text, withheld] of [
  ['a mistyped rule', MISTYPED, 'private from isp'],
  ['a renamed pool', SOUND.replace('name = "private"', 'name = "office"'), 'office from isp'],
  ['a renamed peer', SOUND.replace('name = "isp"', 'name = "uplink"'), 'private from uplink'],
] as const)
  test(`each start with ${edit} withholds what the last sound rules withheld, and nothing else`, async (t) => {
    const directory = await hostAfter(t, SOUND);
    assert.deepEqual(await run(directory, text), [`${withheld}: ${FORMER}`]);
    assert.deepEqual(await run(directory, text), [`${withheld}: ${FORMER}`]);
  });

test('routes keep their communities', async (t) => {
  const keys =
    'communities = ["no-export", "64512:1:2"]\nfamily = "v4"\nservice_selector = "!public"\nmed = 5';
  const tagging = (text: string) => text.replace('withhold = true', keys);
  const directory = await hostAfter(t, tagging(SOUND));
  assert.deepEqual(await run(directory, tagging(MISTYPED)), ['private tagged for isp']);
});

test('the configured rules apply after the former ones, and keep their location', async (t) => {
  const added = `${MISTYPED}[[bgp.advertise]]\npools = ["public"]\npeers = ["core"]\nwithhold = true\n`;
  assert.deepEqual(await run(await hostAfter(t, SOUND), added), [
    `private from isp: ${FORMER}`,
    'public from core: rule 1',
  ]);
});

test('a sound configuration replaces the saved rules, and one without restrictions needs no file', async (t) => {
  const open = SOUND.replace('withhold = true', 'med = 5');
  const directory = await hostAfter(t, SOUND);
  assert.deepEqual(await run(directory, open), []);
  assert.deepEqual(await run(directory, MISTYPED), []);
  assert.deepEqual(readdirSync(await hostAfter(t, open)), []);
});
