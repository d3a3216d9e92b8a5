import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { revisionOf } from '../../../../src/config/io/load.ts';
import { ConfigMapController } from '../../../../src/daemon/run/config-map/config-map-controller.ts';
import { type ConfigSource, openConfig } from '../../../../src/daemon/run/config-map/config-source.ts';
import { NO_CLUSTER } from '../../../../src/kube/cluster-identity.ts';
import type { AnyEventNote } from '../../../../src/kube/events.ts';
import type { ApiContact } from '../../../../src/kube/io/cluster.ts';
import type { ConfigMapState } from '../../../../src/kube/io/config-map-watch.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { type Instant, instant } from '../../../../src/lib/time.ts';
import { temporaryDirectory } from '../../cli/support/fake-daemon.ts';
import { toldProblems } from '../support/status-problems.ts';

const NAME = 'kube-system/lbd';
const VIP = '192.0.2.200' as Ip;
const POOL = '[[pool]]\nname = "shop"\naddresses = ["192.0.2.0/25"]\n';
const ADDRESS = `[[address]]\nname = "api"\nv4 = "${VIP}"\ncheck = "https://:6443/readyz"\n`;
const GOOD = `${POOL}${ADDRESS}`;
const WRONG_PORT = GOOD.replace('6443', '6433');
const WRONG_NIC = '[local]\ninterfaces = ["ens192"]\n';
const BGP = '[bgp]\nasn = 64512\n';

const revision = (text: string | undefined) => text && revisionOf({ text });

/** A host with a simulated API server and clock. The configuration and the state file are real. */
class Host {
  contact: ApiContact = { server: `https://${VIP}:6443`, proxyUrl: undefined, address: VIP };
  reachable = true;
  lastResponseAt: Instant | undefined;
  isRouted = false;
  /** The texts of the hosts where the check passes. */
  healthy: readonly string[] = [];
  readonly notes: AnyEventNote[] = [];
  /** The configuration that was last applied to the daemon. */
  applied: string | undefined;
  readonly #directory: string;
  readonly #file: string;
  #found: ConfigMapState = { kind: 'unread', why: undefined };
  #running: { readonly source: ConfigSource; readonly service: ConfigMapController } | undefined;
  #tick: (() => void) | undefined;

  static async with(context: TestContext, text: string | undefined, files = ''): Promise<Host> {
    const host = new Host(temporaryDirectory(context), files);
    context.after(() => host.service.close());
    await host.restart();
    if (text !== undefined) host.offer(text);
    return host;
  }

  private constructor(directory: string, files: string) {
    this.#directory = directory;
    this.#file = join(directory, 'lbd.toml');
    const kubernetes = `[kubernetes]\nconfig_map = "${NAME}"\nkubeconfig = "${directory}/none"\n`;
    writeFileSync(this.#file, `${kubernetes}[state]\ndirectory = "${directory}"\n${files}`);
  }

  get service(): ConfigMapController {
    return this.#running?.service ?? assert.fail();
  }

  get isTicking(): boolean {
    return this.#tick !== undefined;
  }

  async restart(): Promise<void> {
    await this.#running?.service.close();
    const opened = await openConfig(this.#file);
    assert.ok(opened.ok);
    const source = opened.value;
    this.#found = { kind: 'unread', why: undefined };
    this.contact = { ...this.contact, address: undefined };
    this.applied = source.loaded.configMap?.text;
    const service = new ConfigMapController({
      source,
      name: NAME,
      cluster: () => this,
      stateDirectory: this.#directory,
      hostName: 'edge-1',
      applyConfig: ({ configMap }) => {
        this.applied = configMap?.text;
        service.reconfigure();
      },
      isRouted: () => this.isRouted,
      healthyRevisions: () => this.healthy.map(revision),
      everySecond: (callback) => {
        this.#tick = callback;
        return () => {
          this.#tick = undefined;
        };
      },
      logger: SILENT_LOGGER,
    });
    this.#running = { source, service };
    service.start();
  }

  offer(text: string): void {
    this.#found = { kind: 'there', configMap: { namespace: 'kube-system', name: 'lbd', uid: 'u', text } };
    this.service.check();
  }

  addToFiles(text: string): void {
    appendFileSync(this.#file, text);
    assert.ok(this.#running?.source.reload().ok);
    this.service.reconfigure();
  }

  run(seconds: number, api: 'reachable' | 'unreachable'): void {
    this.reachable = api === 'reachable';
    for (let second = 0; second < seconds; second++) this.#tick?.();
  }

  problems(): string {
    return toldProblems(this.service.configProblems()).join('\n');
  }

  configMap = () => this.#found;
  identity = () => NO_CLUSTER;
  isAllocator = () => false;
  event = (note: AnyEventNote) => void this.notes.push(note);
  ping(): void {
    if (this.reachable) this.lastResponseAt = instant((this.lastResponseAt ?? 0) + 1);
  }
}

for (const [what, text, isRouted] of [
  ['lacks the [[address]]', POOL, false],
  ['has another IP in it', GOOD.replace('.200', '.201'), false],
  ['has a wrong check', WRONG_PORT, false],
  ['allows it on no host', `${GOOD}hosts = ["none"]\n`, false],
  ['names a wrong NIC', `${GOOD}${WRONG_NIC}`, false],
  ['changes BGP for a routed VIP', `${GOOD}${BGP}`, true],
] as const)
  test(`a revision that ${what} is rolled back after 10 s without the API server`, async (context) => {
    const host = await Host.with(context, GOOD);
    host.isRouted = isRouted;
    host.offer(text);
    host.run(9, 'unreachable');
    assert.equal(host.applied, text);
    host.run(1, 'unreachable');
    assert.equal(host.applied, GOOD);
    assert.deepEqual(host.service.status(), {
      name: NAME,
      revision: revision(GOOD),
      rolledBack: revision(text),
    });
  });

for (const [what, text, server] of [
  ['changes a pool', GOOD.replace('/25', '/26'), VIP],
  ['changes timers', `${GOOD}timeout = "9s"\n[local]\nlifetime = "20s"\n`, VIP],
  ['adds another VIP', `${GOOD}[[address]]\nname = "dns"\nv4 = "192.0.2.201"\n`, VIP],
  ['changes BGP beside a layer 2 VIP', `${GOOD}${BGP}`, VIP],
  ['removes a VIP that the kubeconfig does not name', POOL, '192.0.2.211'],
] as const)
  test(`a revision that ${what} is never rolled back`, async (context) => {
    const host = await Host.with(context, GOOD);
    host.contact = { ...host.contact, server: `https://${server}:6443` };
    host.offer(text);
    host.run(60, 'unreachable');
    assert.deepEqual([host.applied, host.problems(), host.isTicking], [text, '', false]);
  });

test('a revision that was rolled back is reported and skipped, also after a restart, until the text changes', async (context) => {
  const host = await Host.with(context, GOOD);
  host.offer(POOL);
  host.run(20, 'unreachable');
  assert.equal(host.notes.length, 0);
  host.run(5, 'reachable');
  assert.deepEqual(
    host.notes.map(({ reason }) => reason),
    ['ConfigurationRolledBack'],
  );
  for (let run = 0; run < 2; run++) {
    host.offer(POOL);
    assert.deepEqual([host.applied, host.service.isRefused], [GOOD, true]);
    assert.match(
      host.problems(),
      /^error: .* rolled back, .* To retire 192\.0\.2\.200, first point the kubeconfig/,
    );
    await host.restart();
  }
  host.offer(GOOD);
  assert.deepEqual([host.problems(), host.isTicking], ['', false]);
  host.offer(POOL);
  assert.equal(host.applied, POOL);
});

for (const server of [VIP, 'api.example'])
  test(`probation survives a restart without the API server, which the kubeconfig names as ${server}`, async (context) => {
    const host = await Host.with(context, GOOD);
    host.contact = { server: `https://${server}:6443`, proxyUrl: undefined, address: VIP };
    host.offer(WRONG_PORT);
    host.offer(POOL);
    await host.restart();
    assert.equal(host.applied, POOL);
    host.run(10, 'unreachable');
    assert.equal(host.applied, GOOD);
  });

for (const [what, text, healthy, isRouted] of [
  ['its check passes nowhere', WRONG_PORT, [], false],
  ['a host with the last good text may be serving it', WRONG_PORT, [WRONG_PORT, GOOD], false],
  ['it removes the VIP', POOL, [POOL], false],
  ['it waits for a restart', `${GOOD}[virtual]\ntable = 120\n`, [POOL], true],
] as const)
  test(`a revision stays on probation although the API server responds, while ${what}`, async (context) => {
    const host = await Host.with(context, GOOD);
    Object.assign(host, { healthy, isRouted });
    host.offer(text);
    host.run(600, 'reachable');
    assert.equal(host.applied, text);
    assert.match(host.problems(), /^warning: .* lbd rolls it back if/);
    host.run(11, 'unreachable');
    assert.equal(host.applied, GOOD);
  });

test('a working revision becomes the last good one, but not before the old result of its health check has expired', async (context) => {
  const host = await Host.with(context, GOOD);
  const better = `${GOOD.replace('readyz', 'livez')}timeout = "30s"\n`;
  host.healthy = [better];
  host.offer(better);
  host.run(8, 'unreachable');
  host.run(31, 'reachable');
  assert.deepEqual([host.isTicking, host.problems()], [true, '']);
  host.run(1, 'reachable');
  assert.equal(host.isTicking, false);
  await host.restart();
  host.run(60, 'unreachable');
  host.offer(POOL);
  host.run(10, 'unreachable');
  assert.equal(host.applied, better);
});

for (const seconds of [5, 10])
  test(`a kubeconfig that points elsewhere retires the VIP, ${seconds} s after its removal`, async (context) => {
    const host = await Host.with(context, GOOD);
    host.offer(POOL);
    host.run(seconds, 'unreachable');
    host.contact = { server: 'https://192.0.2.211:6443', proxyUrl: undefined, address: '192.0.2.211' as Ip };
    host.run(60, 'unreachable');
    assert.deepEqual([host.applied, host.problems(), host.isTicking], [POOL, '', false]);
  });

for (const seconds of [5, 10])
  test(`moving the [[address]] into the files makes its removal harmless, ${seconds} s later`, async (context) => {
    const host = await Host.with(context, GOOD);
    host.offer(POOL);
    host.run(seconds, 'unreachable');
    host.run(2, 'reachable');
    host.addToFiles(ADDRESS);
    host.run(1, 'reachable');
    assert.deepEqual([host.applied, host.problems(), host.isTicking], [POOL, '', false]);
  });

test('a first revision that disables the VIP of the files is rolled back to the files alone', async (context) => {
  const host = await Host.with(context, undefined, ADDRESS);
  host.offer(WRONG_NIC);
  await host.restart();
  host.run(10, 'unreachable');
  assert.equal(host.applied, undefined);
  await host.restart();
  host.offer(WRONG_NIC);
  assert.equal(host.applied, undefined);
  assert.match(host.problems(), /lbd uses the files of this host/);
});
