import assert from 'node:assert/strict';
import { Prober } from '../../support/clients/prober.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import type { Machine } from './machine.ts';
import { MachineLab, type MachineLabOptions } from './machine-lab.ts';
import { buildRepository } from './package.ts';
import { CONFIG, configure, holds, PROBE_MS, serve, startWebServer, VIP } from './story.ts';

/** The start of most tests: a machine with a running lbd, a Service with an address, and the ARP prober for that address. */
export class Session {
  readonly lab: MachineLab;
  readonly machine: Machine;
  readonly prober: Prober;
  #watchedFrom = 1;
  #since = 0;

  private constructor(lab: MachineLab, prober: Prober) {
    this.lab = lab;
    this.machine = lab.machine();
    this.prober = prober;
  }

  /** `prepare` runs before lbd is started. */
  static async start(
    prepare?: (lab: MachineLab) => Promise<unknown>,
    options: Omit<MachineLabOptions, 'installed'> = {},
  ): Promise<Session> {
    const lab = await MachineLab.start({ ...options, installed: await buildRepository('0.1.0') });
    try {
      await prepare?.(lab);
      return await Session.begin(lab);
    } catch (error) {
      await lab.close();
      throw error;
    }
  }

  /** Starts on a machine where lbd is installed but not configured. */
  static async begin(lab: MachineLab): Promise<Session> {
    const machine = lab.machine();
    await configure(lab, machine);
    await startWebServer(machine);
    await machine.run('systemctl enable --now lbd');
    assert.equal(await serve(lab), VIP);
    await holds(machine, VIP);
    const prober = await Prober.start(lab.client, { addresses: [VIP], intervalMs: PROBE_MS });
    await prober.firstAnswer(VIP);
    const session = new Session(lab, prober);
    await session.mark();
    return session;
  }

  /** Sets the mark: earlier events no longer count. */
  async mark(): Promise<void> {
    // The watch continues across tests. Only a reboot ends it.
    const lines = await this.machine.output(
      `touch /run/watched; systemctl is-active --quiet watch || systemd-run --quiet --unit watch -p StandardOutput=append:/run/watched \\
        ip -o monitor address && wc -l </run/watched`,
    );
    this.#watchedFrom = Number(lines) + 1;
    this.#since = labTimeMs();
  }

  /**
   * Checks that since the mark the address stayed on the NIC, no other host answered for it, and that it is answered now.
   * Resolves with the longest gap in ms, which depends on the load of the test host.
   */
  async neverGone(): Promise<number> {
    await this.prober.firstAnswer(VIP, { sinceMs: labTimeMs() });
    const changes = await this.machine.output(`tail -n +${this.#watchedFrom} /run/watched`);
    assert.deepEqual(removalsOf(VIP, changes), [], 'the address was taken off the NIC');
    assert.deepEqual(this.prober.duplicates(VIP), { probes: 0, overlapMs: 0 });
    return this.longestGapMs();
  }

  /** The longest time since the mark without an answer for the address. */
  longestGapMs(): number {
    return Math.round(
      this.prober.longestGap(VIP, { fromMs: this.#since, toMs: labTimeMs() })?.ms ?? Number.POSITIVE_INFINITY,
    );
  }

  /** Restores the state of the start after a test. */
  async restore(): Promise<void> {
    await this.machine.writeFile('/etc/lbd.toml', CONFIG);
    await this.machine.run(
      'systemctl is-active --quiet lbd || { systemctl reset-failed lbd; systemctl start lbd; }',
      { mayFail: true },
    );
    await holds(this.machine, VIP);
  }

  close(): Promise<void> {
    return this.lab.close();
  }
}

/** A request that got its page, and how long that took. */
const ANSWERED = /^200 ([0-9.]+)$/;

/** Requests the web page at the address from the client, again and again. */
export class Traffic {
  readonly #loop: LabProcess;

  private constructor(loop: LabProcess) {
    this.#loop = loop;
  }

  static async start(session: Session): Promise<Traffic> {
    const script = `while :; do
      said=$(curl -s -o /dev/null --max-time 60 -w '%{http_code} %{time_total}' http://${VIP}/) &&
        echo "$said" || echo "failed $? $said"
      sleep 0.1
    done`;
    const loop = await session.lab.client.spawn(['bash', '-c', script]);
    await loop.waitForLine(ANSWERED);
    return new Traffic(loop);
  }

  /** Resolves with the requests since the start: the number of answered ones, the slowest, and curl's output for failed ones. */
  async stop(): Promise<{
    readonly answered: number;
    readonly slowestMs: number;
    readonly lost: readonly string[];
  }> {
    await this.#loop.stop('SIGKILL');
    const lines = this.#loop.lines.map(({ text }) => text);
    const seconds = lines.flatMap((line) => ANSWERED.exec(line)?.[1] ?? []);
    return {
      answered: seconds.length,
      slowestMs: Math.round(Math.max(...seconds.map(Number)) * 1_000),
      lost: lines.filter((line) => !ANSWERED.test(line)),
    };
  }
}

/**
 * The lines of `ip monitor address` after which the NIC had the address no more. An upgrade may add it in another form, behind the
 * host's own address, before it removes the former one.
 */
function removalsOf(ip: string, changes: string): readonly string[] {
  const forms = new Set<string>();
  return changes.split('\n').filter((line) => {
    const [form] = new RegExp(`inet ${ip}[/ ]\\S+( \\d\\S+)?`).exec(line) ?? [];
    if (form === undefined) return false;
    if (!line.startsWith('Deleted')) forms.add(form);
    else forms.delete(form);
    return forms.size === 0;
  });
}
