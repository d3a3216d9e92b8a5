import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, describe, test } from 'node:test';
import { startRouters } from '../support/bgp/bgp-lab.ts';
import type { RouterEvent } from '../support/bgp/bgp-router.ts';
import { setEndpoints } from '../support/endpoints.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import type { Machine } from './support/machine.ts';
import { buildRepository, serveRepository } from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import { Session } from './support/session.ts';
import {
  assertRemoved,
  CONFIG,
  holds,
  journalHas,
  mainPid,
  ROUTED,
  readyAgain,
  seconds,
  serveRouted,
  VIP,
} from './support/story.ts';

/** More than systemd's DefaultStartLimitBurst= of 5. */
const CRASHES = 7;

const ANNOUNCED = /default\/web +10\.77\.0\.200 +announced/;
const REMOVED = new RegExp(`^removed ${VIP}/32 from eth0$`, 'm');

/** Restarts, crashes and faults of a machine whose lbd holds an address, and their effect on the address. */
describe('lbd that holds a VIP', { skip: SKIP }, () => {
  let session: Session;
  let machine: Machine;

  before(async () => {
    session = await Session.start();
    machine = session.machine;
  });
  beforeEach(() => session.mark());
  afterEach(() => session.restore());
  after(() => session?.close());

  test('runs as user lbd with three capabilities, has priority on an overloaded host, and lets members of its groups run lbctl without root', async () => {
    const pid = await mainPid(machine);
    const status = await machine.output(
      `cat /proc/${pid}/status; echo "user $(ps -o user= ${pid})"; echo "oom $(cat /proc/${pid}/oom_score_adj)"
      cat /proc/${pid}/cgroup; echo "cpu $(cat /sys/fs/cgroup/lbd.slice/cpu.weight)"`,
    );
    // CAP_NET_BIND_SERVICE is 10, CAP_NET_ADMIN 12, CAP_NET_RAW 13 (linux/capability.h).
    for (const set of ['Eff', 'Prm', 'Amb', 'Bnd'])
      assert.match(status, new RegExp(`^Cap${set}:\\s+0{12}3400$`, 'm'));
    assert.match(status, /^NoNewPrivs:\s+1$/m);
    for (const line of ['user lbd', 'oom -900', '0::/lbd.slice/lbd.service', 'cpu 1000'])
      assert.ok(status.split('\n').includes(line), `${line}:\n${status}`);
    const nobody = 'setpriv --reuid 65534 --regid 65534';
    for (const group of ['lbctl', 'lbd']) {
      await machine.waitFor(`${nobody} --groups "$(getent group ${group} | cut -d: -f3)" lbctl status`, {
        describe: `an answer for a member of the group ${group}`,
        predicate: (text) => ANNOUNCED.test(text),
      });
    }
    const refused = await machine.run(`${nobody} --clear-groups lbctl status`, { mayFail: true });
    assert.notEqual(refused.code, 0);
    assert.match(refused.stderr, /permission denied on .*usermod -aG lbctl/);
  });

  test('keeps its code in memory while the kernel can reclaim the page cache of others', async () => {
    const slice = '/sys/fs/cgroup/lbd.slice';
    const pagesLostInReclaim = async () => {
      const count = `awk '$1 == "pgsteal" { print $2 }' ${slice}/lbd.service/memory.stat`;
      const script = `set -e; before=$(${count})
        truncate -s 150M /var/tmp/cached; dd if=/var/tmp/cached of=/dev/null bs=1M status=none
        echo 100M >/sys/fs/cgroup/memory.reclaim
        rm /var/tmp/cached; echo $(($(${count}) - before))`;
      return Number(await machine.output(script));
    };
    assert.equal(await pagesLostInReclaim(), 0);
    const protection = await machine.output(`cat ${slice}/memory.low; echo 0 >${slice}/memory.low`);
    try {
      assert.ok((await pagesLostInReclaim()) > 0, 'without the protection, lbd loses nothing either');
    } finally {
      await machine.run(`echo ${protection} >${slice}/memory.low`);
    }
  });

  test('is killed by the watchdog after a third of the lifetime when it hangs, and restarted before the address expires', async (t) => {
    const pid = await mainPid(machine);
    const stoppedAt = Number(await machine.output(`kill -STOP ${pid}; cut -d ' ' -f 1 /proc/uptime`));
    await readyAgain(machine, pid);
    const noticed = await machine.output(
      "journalctl --no-pager -o short-monotonic -b -u lbd | grep -F 'Watchdog timeout (limit 10s)' | tail -1",
    );
    const killedAt = Number(/^\[ *([\d.]+)\]/.exec(noticed)?.[1]);
    const hungMs = Math.round((killedAt - stoppedAt) * 1_000);
    t.diagnostic(`killed by the watchdog ${hungMs} ms after it was stopped, by the machine's own clock`);
    assert.ok(hungMs > 0, `no watchdog timeout after the stop: ${noticed}`);
    t.diagnostic(`longest time without an answer: ${await session.neverGone()} ms`);
  });

  test('rejects an invalid configuration as a whole, gives the reason, and keeps running', async () => {
    await machine.writeFile('/etc/lbd.toml', `${CONFIG}\n[log]\nlevel = "loud"\n`);
    const pid = await mainPid(machine);
    const { code } = await machine.run('systemctl reload lbd', { mayFail: true });
    assert.notEqual(code, 0, 'the reload says that it failed');
    await journalHas(machine, /lbd\.toml:6.*log\.level.*"loud"/);
    await announced(machine);
    assert.equal(await mainPid(machine), pid);
    await session.neverGone();
    await machine.writeFile('/etc/lbd.toml', CONFIG);
    await machine.run('systemctl reload lbd');
  });

  test('leaves no address when stopped in a crash loop', async () => {
    await holdForEver();
    await machine.writeFile('/etc/lbd.toml', '[nonsense');
    await machine.run('systemctl restart lbd', { mayFail: true });
    await machine.waitFor('systemctl show --property NRestarts --value lbd', {
      describe: 'a restart by systemd',
      predicate: (text) => Number(text) >= 1,
    });
    await session.neverGone();
    await machine.run('systemctl stop lbd');
    await holds(machine, VIP, false);
    assert.match(await machine.output('systemctl show --property ActiveState lbd'), /inactive|failed/);
  });

  test("is restarted after every crash, also beyond systemd's default limit, and keeps the VIP", async (t) => {
    const before = await restarts();
    // A slow machine may spread the crashes over more than the default interval.
    assert.equal(await machine.output('systemctl show --property StartLimitIntervalUSec --value lbd'), '0');
    const last = await machine.output(killAsSoonAsItRuns(CRASHES));
    await readyAgain(machine, Number(last));
    assert.ok((await restarts()) >= before + CRASHES);
    await announced(machine);
    t.diagnostic(`longest time without an answer: ${await session.neverGone()} ms`);
  });

  async function restarts(): Promise<number> {
    return Number(await machine.output('systemctl show --property NRestarts --value lbd'));
  }

  test('leaves no address when stopped between a crash and the restart', async (t) => {
    await holdForEver();
    const slow = '/run/systemd/system/lbd.service.d';
    await machine.run(
      `mkdir -p ${slow}; printf '[Service]\nRestartSec=60s\n' >${slow}/slow.conf; systemctl daemon-reload`,
    );
    try {
      await machine.run('systemctl kill -s KILL lbd');
      await machine.waitFor('systemctl show --property SubState lbd', {
        describe: 'the pause before the restart',
        predicate: (text) => /auto-restart/.test(text),
      });
      await session.neverGone();
      const stoppedAt = labTimeMs();
      await machine.run('systemctl stop lbd');
      await holds(machine, VIP, false);
      t.diagnostic(`taken off ${seconds(stoppedAt)} after systemctl stop`);
      assert.match(await machine.journal('lbd-cleanup'), REMOVED);
    } finally {
      await machine.run(`rm -r ${slow}; systemctl daemon-reload`);
    }
  });

  /** Makes the address permanent, so that the kernel does not remove it at the end of a lifetime. */
  async function holdForEver(): Promise<void> {
    await machine.writeFile('/etc/lbd.toml', `${CONFIG}\n[local]\nlifetime = 0\n`);
    await machine.run('systemctl reload lbd');
    await machine.waitFor(`ip -o addr show dev eth0 to ${VIP}`, {
      describe: 'an address that the kernel does not end',
      predicate: (text) => /valid_lft forever/.test(text),
    });
  }

  test('also holds a routed VIP on the dummy kube-lb0, keeps both in a restart, and removes both when stopped', async () => {
    const { lab, client } = session.lab;
    await serveRouted(session.lab, machine);
    try {
      const onDummy = new RegExp(`^\\d+: kube-lb0 +inet ${ROUTED.ip}/32 .*valid_lft forever`, 'm');
      assert.match(await machine.output('ip -o addr show dev kube-lb0'), onDummy);
      assert.match(await machine.output('ls -d /sys/module/dummy'), /dummy/);
      await client.run(['ip', 'route', 'replace', ROUTED.prefix, 'via', machine.ip]);
      const { stdout: page } = await client.run(['curl', '-sf', `http://${ROUTED.ip}/`]);
      assert.equal(page, `${machine.name}\n`);

      const link = await machine.output('cat /sys/class/net/kube-lb0/ifindex');
      const pid = await mainPid(machine);
      await machine.run('systemctl restart lbd');
      await readyAgain(machine, pid);
      assert.equal(await machine.output('cat /sys/class/net/kube-lb0/ifindex'), link);
      assert.match(await machine.output('ip -o addr show dev kube-lb0'), onDummy);
      const changes = await machine.output('cat /run/watched');
      assert.doesNotMatch(changes, new RegExp(`^Deleted .* ${ROUTED.ip}/`, 'm'));
      await session.neverGone();

      await machine.run('systemctl stop lbd');
      await assertRemoved(machine, VIP);
      await assertRemoved(machine, ROUTED.ip);
      assert.equal(await machine.output('ip -br link show type dummy'), '');
    } finally {
      await lab.api.deleteService('routed');
      await machine.run('rm -r /etc/lbd.d');
      await client.run(['ip', 'route', 'flush', ROUTED.prefix], { mayFail: true });
    }
  });

  test('keeps the BGP session for a routed VIP during an upgrade, and sends the reason when stopped', async () => {
    const { lab, client } = session.lab;
    // An emulated machine needs seconds to start lbd.
    const [router, holdTimeS] = [{ port: 179, asn: 64_513, routerId: client.ip }, 60];
    const receiver = await startRouters(client, [{ ...router, holdTimeS }]);
    const events = () => receiver.lines.map(({ text }) => JSON.parse(text) as RouterEvent);
    const peer = `[[bgp.peer]]\naddress = "${client.ip}"\nhold_time = "${holdTimeS}s"\n`;
    await machine.writeFile('/etc/lbd.d/bgp.toml', `[bgp]\nasn = 64512\n${peer}`);
    const stopServing = await serveRepository(lab, await buildRepository('0.1.0'));
    try {
      await serveRouted(session.lab, machine);
      await setEndpoints(lab.api, 'routed', [client]);
      receiver.write('1\n');
      await receiver.waitForLine((line) => line.includes('"event":"routes"'));
      const pid = await mainPid(machine);
      await machine.run('apt-get install --reinstall -y lbd', { timeoutMs: 300_000 });
      await readyAgain(machine, pid);
      const before = events().length;
      await receiver.waitForLine((line) => receiver.lines.length > before && line.includes('"keepalive"'), {
        timeoutMs: 180_000,
        describe: 'a keepalive of the new lbd',
      });
      const changes = events().flatMap(({ event }) => (event === 'up' || event === 'down' ? event : []));
      const journal = await machine.output('journalctl --no-pager -o short-monotonic -u lbd -n 60');
      assert.deepEqual(changes, ['up'], `${JSON.stringify(events())}\n${journal}`);

      await machine.run('systemctl stop lbd');
      await receiver.waitForLine((line) => line.includes('"down"'));
      const [told] = events().filter(({ event }) => event === 'notification');
      // Cease, administrative shutdown (RFC 9003).
      assert.match(told?.body ?? '', /^0602/);
    } finally {
      await receiver.stop('SIGKILL');
      await stopServing();
      await lab.api.deleteService('routed');
      await machine.run('rm -r /etc/lbd.d');
    }
  });

  test('keeps renewing the VIP when the clock is stepped by a day', async () => {
    const renewals = `awk '!/^Deleted/ && / ${VIP}[ \\/]/ { count++ } END { print +count }' /run/watched`;
    for (const step of ['+1 day', '-2 days']) {
      const before = await machine.output(
        `date --set "$(date --date='${step}' --rfc-3339=ns)" >&2 && ${renewals}`,
      );
      await machine.waitFor(renewals, {
        describe: `a renewal after ${before} before`,
        predicate: (text) => Number(text) > Number(before),
      });
    }
    await machine.run(`date --set "$(date --date='+1 day' --rfc-3339=ns)"`);
    await session.neverGone();
  });

  test('keeps the VIP when restarted with a full disk, reports state that it cannot write, and can be stopped', async () => {
    const pid = await mainPid(machine);
    await machine.run('fallocate -l 4G /full; cat /dev/zero >/fuller; cat /dev/zero >/fullest', {
      mayFail: true,
      timeoutMs: 180_000,
    });
    try {
      assert.match(await machine.output('df --output=avail / | tail -1'), /^\s*0$/);
      await machine.run('touch /run/restarted; systemctl restart lbd');
      await readyAgain(machine, pid);
      // The journal may delete its old files to write new ones, which can free space for lbd's files.
      await machine.waitFor('lbctl status; find /var/lib/lbd -newer /run/restarted', {
        describe: 'the Service announced, and a warning of the file that cannot be written, or the file',
        predicate: (text) =>
          ANNOUNCED.test(text) &&
          (/WARNING +cannot write \/var\/lib\/lbd\/services\.json: .*ENOSPC/.test(text) ||
            /^\/var\/lib\/lbd\/services\.json$/m.test(text)),
      });
      await session.neverGone();
      await machine.run('systemctl stop lbd');
      await assertRemoved(machine, VIP);
    } finally {
      await machine.run('rm -f /full /fuller /fullest /run/restarted');
    }
  });

  test('keeps the VIP when restarted on a read-only root, reports the files that it cannot write, and can be stopped', async () => {
    const pid = await mainPid(machine);
    // The kernel does the same after a disk error.
    await machine.run(
      'echo u >/proc/sysrq-trigger; until grep -q " / ext4 ro" /proc/mounts; do sleep 0.1; done',
    );
    try {
      await machine.run('systemctl restart lbd');
      await readyAgain(machine, pid);
      await machine.waitFor('lbctl status', {
        describe: 'the Service announced, and a warning of the file that cannot be written',
        predicate: (text) =>
          ANNOUNCED.test(text) && /WARNING +cannot write \/var\/lib\/lbd\/services\.json: EROFS/.test(text),
      });
      await session.neverGone();
      await machine.run('systemctl stop lbd');
      await assertRemoved(machine, VIP);
    } finally {
      await machine.run('mount -o remount,rw /');
    }
  });

  test('has the VIP again after a reboot, even while the API server is unreachable', async (t) => {
    const { lab } = session.lab;
    await lab.segment().disconnect(lab.host('server'));
    try {
      const rebootedAt = labTimeMs();
      await machine.reboot();
      await holds(machine, VIP);
      t.diagnostic(`held ${seconds(rebootedAt)} after systemctl reboot`);
      const answer = await session.prober.firstAnswer(VIP, { sinceMs: labTimeMs() });
      assert.equal(answer.mac, machine.mac);
      // This configuration has no routed VIP. The module is loaded because of modules-load.d.
      const loaded = await machine.output('journalctl --no-pager -o cat -b -u systemd-modules-load; lsmod');
      assert.match(loaded, /^dummy /m);
      // The shutdown removed the address. It did not just vanish with the machine.
      const journal = await machine.output('journalctl --no-pager -o cat -b -1 -u lbd -u lbd-cleanup');
      const shutdown = journal.slice(journal.lastIndexOf('Stopping lbd.service'));
      assert.match(shutdown, REMOVED);
      assert.doesNotMatch(shutdown, /cannot query systemd|Failed to/);
    } finally {
      await lab.segment().connect(lab.host('server'));
    }
  });

  test('has the VIP again after a power cut', async (t) => {
    await machine.powerCut();
    const cutAt = labTimeMs();
    await machine.powerOn();
    await holds(machine, VIP);
    t.diagnostic(`held ${seconds(cutAt)} after power came back`);
    await session.prober.firstAnswer(VIP, { sinceMs: labTimeMs() });
  });
});

/** Kills this many daemons one after the other; prints the pid of the last one. */
function killAsSoonAsItRuns(times: number): string {
  return `last=0
    for _ in $(seq ${times}); do
      until pid=$(systemctl show --property MainPID --value lbd); [ "$pid" != 0 ] && [ "$pid" != "$last" ]; do :; done
      kill -KILL "$pid"
      last=$pid
    done
    echo "$last"`;
}

async function announced(machine: Machine): Promise<void> {
  await machine.waitFor('lbctl status', {
    describe: 'the Service announced',
    predicate: (text) => ANNOUNCED.test(text),
  });
}
