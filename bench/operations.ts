import { execFileSync } from 'node:child_process';
import { readdirSync, statSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { ANNOUNCED } from '../src/kube/types.ts';
import { Cluster } from '../test/support/cluster.ts';
import { createLab, type Lab } from '../test/support/lab/lab.ts';
import type { ServiceObject } from '../test/support/lab/lab-api.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import type { Lbd } from '../test/support/lab/lab-lbd.ts';
import type { LabProcess } from '../test/support/lab/lab-process.ts';
import { held, inState } from '../test/support/scenario.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { waitFor } from '../test/support/wait.ts';
import { createServices } from './first-light.ts';
import { type Figures, IS_TRIAL, median, sized } from './harness.ts';
import { cutOwnerOff } from './ownership.ts';
import { cpuSeconds, cpuShare, mainThreadMs, memoryOf } from './process-figures.ts';

/**
 * Measures the commands and pages that operators use, and how much they delay a takeover. `PARTS` (default all): `commands`,
 * `page`, `takeover`, `changes`, `burst`, `config-map`, `conflict`.
 * `ROUNDS`: takeovers of each kind.
 */

const BENCH = 'operations';
const PARTS = process.env['PARTS']?.split(',') ?? [
  'commands',
  'page',
  'takeover',
  'changes',
  'burst',
  'config-map',
  'conflict',
];
const ROUNDS = Number(process.env['ROUNDS'] ?? sized(20, 1));
const BINARY = fileURLToPath(new URL('../build/lbd', import.meta.url));
const LBCTL = fileURLToPath(new URL('../build/lbctl', import.meta.url));
const SOCKET = '/run/lbd/lbd.sock';
const SERVICES = sized(1_000, 2);
/** With more VIPs, a round of conflict checks takes longer than 10 s. */
const WATCHED_VIPS = sized(40, 2);
const COMMAND_ROUNDS = sized(15, 1);
const SETTLE_MS = sized(5_000, 100);
const METRICS = '[metrics]\nlisten = "0.0.0.0:7472"\nstatus_page = true\n';
const CONFIG = `${METRICS}[[pool]]\nname = "default"\naddresses = ["10.77.64.0/18"]\n`;

type Record = (name: string, value: number, unit: string, atMost?: number, against?: string) => void;

export async function run(figures: Figures): Promise<void> {
  const record: Record = (name, value, unit, atMost, against = '') =>
    figures.record({
      bench: BENCH,
      case: name,
      value,
      unit,
      target: atMost === undefined ? undefined : { atMost },
      against,
    });
  if (PARTS.includes('commands')) {
    if (!IS_TRIAL) await withServices(0, async (_, lbd) => recordMemory(record, lbd, 0, 45));
    await withServices(SERVICES, async (_, lbd) => {
      await recordMemory(record, lbd, SERVICES, 70);
      await writeJournal(lbd);
      await timeCommands(record, lbd);
      await makeBundle(record, lbd);
    });
  }
  if (PARTS.includes('page')) await readPage(record);
  if (PARTS.includes('takeover')) await compareTakeovers(record);
  if (PARTS.includes('changes')) await withServices(SERVICES, (lab, lbd) => changeServices(record, lab, lbd));
  if (PARTS.includes('burst')) await createBurst(record);
  if (PARTS.includes('config-map')) await applyConfigMap(record);
  if (PARTS.includes('conflict'))
    await withServices(WATCHED_VIPS, (lab, lbd) => noticeConflict(record, lab, lbd));
}

/** Measures the time from the first to the last host that applies a ConfigMap. */
async function applyConfigMap(record: Record): Promise<void> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts: sized(10, 2),
    toml: '[kubernetes]\nconfig_map = "kube-system/lbd"\n',
    binary: BINARY,
  });
  await using lab = cluster.lab;
  await cluster.startAll();
  const daemons = cluster.hosts.map((host) => cluster.lbd(host));
  for (const lbd of daemons)
    await lbd.waitForStatus(({ problems }) => problems.some(({ code }) => code === 'config-map-missing'), {
      describe: 'the watch of the ConfigMap',
    });
  await lab.api.expect('POST', '/api/v1/namespaces/kube-system/configmaps', {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name: 'lbd' },
    data: { 'lbd.toml': '[[pool]]\nname = "more"\naddresses = ["10.77.0.230-10.77.0.239"]\n' },
  });
  const lines = await Promise.all(daemons.map((lbd) => lbd.waitForLog('config-map.taken')));
  const times = lines.map(({ time }) => Date.parse(String(time)));
  record(
    `ConfigMap applied, first to last of ${daemons.length} hosts`,
    Math.max(...times) - Math.min(...times),
    'ms',
    1_000,
  );
}

/** Measures how soon lbd reports a machine that has added a VIP without announcing it. */
async function noticeConflict(record: Record, lab: Lab, lbd: Lbd): Promise<void> {
  const { addresses } = await lab.api.waitForAddresses(`web-${WATCHED_VIPS - 1}`);
  const [ip = ''] = addresses;
  await held(lbd, ip);
  await lab.host('api').ipBatch([`addr add ${ip}/32 dev eth0`]);
  const startedAt = performance.now();
  await inState(lbd, ip, 'conflict');
  record(
    `conflict on one of ${WATCHED_VIPS} VIPs reported`,
    (performance.now() - startedAt) / 1_000,
    's',
    10,
  );
}

/**
 * One host that announces the addresses of this many Services. Restarts lbd after all have an address, because the memory
 * left by allocation varies with the load of this machine.
 */
async function withServices(count: number, use: (lab: Lab, lbd: Lbd) => Promise<void>): Promise<void> {
  await using lab = await createLab({
    segments: { lan: { v4: '10.77.0.0/16', v6: null } },
    hosts: { api: {}, node1: {} },
  });
  await lab.startApiServer('api');
  await lab.apiServer.load(services(count));
  const startServing = async () => {
    const lbd = await lab.startLbd('node1', { toml: CONFIG, binary: BINARY });
    await lbd.waitForStatus(
      (status) =>
        status.services.length === count && status.services.every(({ state }) => state === 'announced'),
      { describe: `${count} announced`, timeoutMs: 120_000 },
    );
    return lbd;
  };
  await (await startServing()).stop();
  const lbd = await startServing();
  await sleep(SETTLE_MS);
  await use(lab, lbd);
}

function services(count: number) {
  return Array.from({ length: count }, (_, index) => ({
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name: `web-${index}`, namespace: 'default' },
    spec: { type: 'LoadBalancer', ports: [{ port: 80, protocol: 'TCP' }] },
  }));
}

async function recordMemory(record: Record, lbd: Lbd, services: number, atMost: number): Promise<void> {
  record(`RssAnon, ${services} Services`, memoryOf(lbd.pid).anonymousMb, 'MB', atMost);
}

async function timeCommands(record: Record, { host }: Lbd): Promise<void> {
  const env = { PATH: `${host.outside(PROGRAMS)}:${process.env['PATH']}` };
  for (const command of ['status', 'events']) {
    const once = (): number => {
      const startedAt = performance.now();
      execFileSync(LBCTL, ['--socket', host.outside(SOCKET), command], {
        stdio: ['ignore', 'pipe', 'inherit'],
        env,
      });
      return performance.now() - startedAt;
    };
    once();
    const times = Array.from({ length: COMMAND_ROUNDS }, once);
    const name = `lbctl ${command}, ${SERVICES} Services, median of ${COMMAND_ROUNDS}`;
    record(name, median(times), 'ms', 150, `fastest ${Math.min(...times).toFixed(0)} ms`);
  }
}

// --- the support bundle ----------------------------------------------------------------------------------------------

/** The limit of a bundle for the journal. */
const JOURNAL_BYTES = sized(20_000_000, 20_000);
const PROGRAMS = '/run/lbd/bin';

/** How many entries `lbctl events` reads. */
const JOURNAL_EVENTS = sized(1_000, 10);

/** A lab has no service manager, so this is a journal full of lbd's own lines, and programs that print it. */
async function writeJournal(lbd: Lbd): Promise<void> {
  const { host } = lbd;
  const lines = lbd.process.lines.map(({ text }) => text).filter((text) => text.startsWith('{'));
  const entries = Array.from({ length: JOURNAL_EVENTS }, (_, index) => {
    const at = String((Date.now() - 3_600_000 + index) * 1_000);
    return `${JSON.stringify({ __REALTIME_TIMESTAMP: at, MESSAGE: lines[index % lines.length] })}\n`;
  });
  await host.writeFile(`${PROGRAMS}/journal.txt`, journalOf(lines));
  await host.writeFile(`${PROGRAMS}/journal.json`, entries.join(''));
  // Starts no other program than cat: each would add its time to that of lbctl.
  const journalctl = `cd "\${0%/*}"; case "$*" in *--output=json*) exec cat journal.json ;; *) exec cat journal.txt ;; esac`;
  await host.writeFile(`${PROGRAMS}/journalctl`, `#!/bin/sh\n${journalctl}\n`, 0o755);
  await host.writeFile(`${PROGRAMS}/systemctl`, '#!/bin/sh\necho Id=lbd.service\n', 0o755);
}

async function makeBundle(record: Record, lbd: Lbd): Promise<void> {
  const { host } = lbd;
  const PATH = `${PROGRAMS}:${host.entrance.env['PATH']}`;
  const bundle = '/run/lbd/bundle.tar.gz';
  const startedAt = performance.now();
  const { stdout } = await lbd.lbctl(['support-bundle', '--output', bundle], { env: { PATH } });
  const seconds = (performance.now() - startedAt) / 1_000;
  if (stdout.includes('journal.txt')) throw new Error(stdout);
  const against = `with ${JOURNAL_BYTES / 1e6} MB of journal`;
  record(`support bundle, ${SERVICES} Services`, seconds, 's', 10, against);
  record(`support bundle, ${SERVICES} Services`, statSync(host.outside(bundle)).size / 1e6, 'MB', 5, against);
}

/** The newest first, as journalctl is asked to print it. Times and addresses differ, because equal lines would compress too well. */
function journalOf(lines: readonly string[]): string {
  const journal: string[] = [];
  let size = 0;
  for (let index = 0; size <= JOURNAL_BYTES; index++) {
    const time = new Date(Date.now() - index * 37).toISOString();
    const text = (lines[index % lines.length] ?? '')
      .replace(/"time":\d+/, `"time":${Date.parse(time)}`)
      .replaceAll(/10\.77\.\d+\.\d+/g, () => `10.77.${index % 251}.${(index * 7) % 241}`);
    const line = `${time.replace('Z', '417+00:00')} node1 lbd[812]: ${text}\n`;
    journal.push(line);
    size += line.length;
  }
  return journal.join('');
}

// --- the status page -------------------------------------------------------------------------------------------------

const PAGE_HOSTS = sized(7, 2);
const PAGES = sized(10, 1);
const PORT = 7_472;
const CPU_MS = sized(20_000, 100);
/** Longer than lbd keeps an answer, also a slow one. */
const NEW_ANSWER_MS = 1_500;

/** Requests the path in each line of its input, and prints the length of the answer. */
const ASK = `
  const ask = async (path) => console.log('bytes ' + (await (await fetch(process.argv[1] + path)).arrayBuffer()).byteLength);
  require('node:readline').createInterface(process.stdin).on('line', ask);`;

/** Simulates an open status page for each URL: it requests the status every 2 s. */
const OPEN_PAGES = `
  for (const [index, url] of process.argv.slice(1).entries())
    setTimeout(() => setInterval(() => fetch(url + '/status.json').then((answer) => answer.arrayBuffer(), () => {}), 2000), index * 190);`;

async function readPage(record: Record): Promise<void> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts: PAGE_HOSTS,
    toml: METRICS,
    binary: BINARY,
    pool: ['10.77.64.0/18'],
    segments: { lan: { v4: '10.77.0.0/16' } },
  });
  try {
    await cluster.startAll();
    await cluster.lab.apiServer.load(services(SERVICES));
    const [host] = cluster.hosts;
    if (host === undefined) return;
    const lbd = cluster.lbd(host);
    await lbd.waitForStatus(
      ({ election }) => election?.owners.filter(({ owner }) => owner !== undefined).length === SERVICES,
      { describe: `an owner for ${SERVICES} addresses`, timeoutMs: 180_000 },
    );
    await sleep(SETTLE_MS);
    const url = `http://${host.ip}:${PORT}`;
    const client = await cluster.client.spawn([process.execPath, '--eval', ASK, url]);
    let answers = 0;
    const ask = async (path: string): Promise<number> => {
      client.write(`${path}\n`);
      answers += 1;
      await waitFor(async () => client.lines.length >= answers, {
        describe: path,
        timeoutMs: 10_000,
        everyMs: 5,
      });
      return Number(client.lines.at(-1)?.text.split(' ')[1]);
    };
    record('the status page', (await ask('/')) / 1_000, 'kB', 30);
    const sizes: number[] = [];
    const busyMs: number[] = [];
    for (let round = 0; round < COMMAND_ROUNDS; round++) {
      await sleep(NEW_ANSWER_MS);
      const before = mainThreadMs(lbd.pid);
      sizes.push(await ask('/status.json'));
      busyMs.push(mainThreadMs(lbd.pid) - before);
    }
    const what = `/status.json, ${SERVICES} Services, ${PAGE_HOSTS} hosts`;
    record(what, Math.max(...sizes) / 1_000, 'kB', 200);
    record(`${what}: time of the event loop, median of ${COMMAND_ROUNDS}`, median(busyMs), 'ms', 10);
    const idle = await cpuShare(lbd.pid, CPU_MS);
    const pages = await openPages(
      cluster,
      Array.from({ length: PAGES }, () => host),
    );
    const busy = await cpuShare(lbd.pid, CPU_MS);
    await pages.stop('SIGKILL');
    const against = `${(busy * 100).toFixed(1)} % with, ${(idle * 100).toFixed(1)} % without`;
    record(`${PAGES} open pages of one host`, (busy - idle) * 100, '% of a core', 2, against);
  } finally {
    await cluster.close();
  }
}

/** Opens one page for each entry of `hosts`, which may contain a host several times. */
function openPages(cluster: Cluster, hosts: readonly LabHost[]): Promise<LabProcess> {
  const urls = hosts.map(({ ip }) => `http://${ip}:${PORT}`);
  return cluster.client.spawn([process.execPath, '--eval', OPEN_PAGES, ...urls]);
}

// --- takeovers under load --------------------------------------------------------------------------------------------

/** Measures the gap when an owner is cut off, in turns with and without open pages, `lbctl events` and `lbctl doctor`. */
async function compareTakeovers(record: Record): Promise<void> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, toml: METRICS, binary: BINARY });
  try {
    await cluster.startAll();
    const { ip } = await cluster.serve({ name: 'web' });
    await timeDoctor(record, cluster);
    const quiet: number[] = [];
    const watched: number[] = [];
    for (let round = 0; round < ROUNDS; round++) {
      quiet.push((await cutOwnerOff(cluster, ip)).found.gap.ms);
      const readers = await startReaders(cluster);
      watched.push((await cutOwnerOff(cluster, ip)).found.gap.ms);
      await Promise.all(readers.map((reader) => reader.stop('SIGKILL')));
    }
    const [without, withReaders] = [median(quiet), median(watched)];
    record(
      `takeover gap with readers, relative to without, medians of ${ROUNDS}`,
      withReaders / without,
      '×',
      1.1,
      `${withReaders.toFixed(0)} of ${without.toFixed(0)} ms`,
    );
  } finally {
    await cluster.close();
  }
}

const DOCTOR_ROUNDS = sized(5, 1);

async function timeDoctor(record: Record, cluster: Cluster): Promise<void> {
  const [host] = cluster.hosts;
  if (host === undefined) return;
  const times: number[] = [];
  for (let round = 0; round < DOCTOR_ROUNDS; round++) {
    const startedAt = performance.now();
    await host.run([LBCTL, 'doctor'], { mayFail: true });
    times.push((performance.now() - startedAt) / 1_000);
  }
  const against = `fastest ${Math.min(...times).toFixed(1)} s`;
  record(
    `lbctl doctor, ${cluster.hosts.length} hosts, median of ${DOCTOR_ROUNDS}`,
    median(times),
    's',
    3,
    against,
  );
}

/** Starts ten status pages, `lbctl events --follow` on each host, and `lbctl doctor` in a loop. */
async function startReaders(cluster: Cluster): Promise<readonly LabProcess[]> {
  const { hosts } = cluster;
  const [first] = hosts;
  const paged = Array.from({ length: PAGES }, (_, index) => hosts[index % hosts.length] ?? cluster.client);
  return Promise.all([
    openPages(cluster, paged),
    ...hosts.map((host) => host.spawn([LBCTL, 'events', '--follow'])),
    ...(first === undefined
      ? []
      : [first.spawn(['sh', '-c', `while :; do ${LBCTL} doctor >/dev/null; sleep 1; done`])]),
  ]);
}

// --- many changes ----------------------------------------------------------------------------------------------------

const FEW_CHANGES = sized(20_000, 2);
const MANY_CHANGES = 10 * FEW_CHANGES;
const IDLE_SHARE = 0.05;
const IDLE_LOOKS = 4;

/** Measures whether memory or descriptors grow with the number of changes of Services. */
async function changeServices(record: Record, lab: Lab, lbd: Lbd): Promise<void> {
  const { body } = await lab.api.expect('GET', '/api/v1/namespaces/default/services');
  // This client would keep every change in memory.
  lab.api.stop();
  const items = body['items'] as ReturnType<typeof services>;
  const changed = items.filter(({ spec }) => spec.type === 'LoadBalancer');
  let changes = 0;
  const changeUntil = async (count: number) => {
    while (changes < count) {
      const ports = [{ port: 80 + ((changes / changed.length) % 1_000), protocol: 'TCP' }];
      const objects = changed.map((service) => ({
        ...service,
        apiVersion: 'v1',
        kind: 'Service',
        spec: { ...service.spec, ports },
      }));
      await lab.apiServer.load(objects, { checked: false });
      changes += changed.length;
    }
    while ((await cpuShare(lbd.pid, 1_000)) > IDLE_SHARE);
    // V8 gives memory back when it has been idle for some seconds.
    const mb = [];
    for (let look = 0; look < IDLE_LOOKS; look++) {
      await sleep(SETTLE_MS);
      mb.push(memoryOf(lbd.pid).residentMb);
    }
    return { mb: Math.min(...mb), descriptors: readdirSync(`/proc/${lbd.pid}/fd`).length };
  };
  const few = await changeUntil(FEW_CHANGES);
  const many = await changeUntil(MANY_CHANGES);
  const name = `after ${MANY_CHANGES} changes of Services, beside ${FEW_CHANGES}`;
  record(`VmRSS ${name}`, many.mb / few.mb, '×', 1.05, `${many.mb.toFixed(0)} of ${few.mb.toFixed(0)} MB`);
  record(`descriptors ${name}`, many.descriptors - few.descriptors, 'more', 0, `${many.descriptors} in all`);
}

// --- many new Services -----------------------------------------------------------------------------------------------

const BURST_HOSTS = 3;
const AFTERWARDS_MS = sized(60_000, 100);

/** Has the file read from disk, as after a boot. A file that was just built is cached in pieces of up to 2 MB, and VmRSS counts each whole. */
function uncache(file: string): void {
  execFileSync('sync', [file]);
  execFileSync('dd', [`if=${file}`, 'iflag=nocache', 'count=0', 'status=none']);
}

/** Measures what three hosts need while all Services are created at once, and in the minute after that. */
async function createBurst(record: Record): Promise<void> {
  const binary = process.env['LBD_BINARY'] ?? BINARY;
  if (!IS_TRIAL) uncache(binary);
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts: BURST_HOSTS,
    binary,
    pool: ['10.77.64.0/18'],
    segments: { lan: { v4: '10.77.0.0/16' } },
  });
  try {
    await cluster.startAll();
    await sleep(SETTLE_MS);
    const pids = cluster.hosts.map((host) => cluster.lbd(host).pid);
    const { api } = cluster.lab;
    const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
    const usedS = () => pids.map(cpuSeconds);
    const before = usedS();
    await createServices(api, names);
    // Asking lbd would cost it time.
    await Promise.all(names.map((name) => api.waitForService(name, isAnnounced, { timeoutMs: 180_000 })));
    const served = usedS();
    await sleep(AFTERWARDS_MS);
    const afterwards = usedS();
    const statuses = await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).status()));
    const allocator = statuses.findIndex(({ kubernetes }) => kubernetes.allocator.self);
    const spentS = served.map((total, index) => total - (before[index] ?? 0));
    const name = `${SERVICES} new Services, ${BURST_HOSTS} hosts`;
    record(`${name}: processor time of the allocator`, spentS[allocator] ?? Number.NaN, 's');
    const others = spentS.filter((_, index) => index !== allocator);
    record(`${name}: processor time of another host, max`, Math.max(...others), 's');
    const restS = afterwards.map((total, index) => total - (served[index] ?? 0));
    record(`${name}: in the minute after that, max`, Math.max(...restS), 's');
    record(`${name}: VmRSS then, max`, Math.max(...pids.map((pid) => memoryOf(pid).residentMb)), 'MB', 110);
  } finally {
    await cluster.close();
  }
}

function isAnnounced({ status }: ServiceObject): boolean {
  return status?.conditions?.some((each) => each.type === ANNOUNCED && each.status === 'True') === true;
}
