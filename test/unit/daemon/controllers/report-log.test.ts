import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReportLog } from '../../../../src/daemon/controllers/report-log.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { NamedReport } from '../../../../src/iface/io/layer2-driver.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { instant } from '../../../../src/lib/time.ts';

const ABOUT = { ip: '192.0.2.10' as Ip, ifIndex: 2 as IfIndex };
const NAMED = { interface: 'eth0', services: ['default/web'] };
const HELD: NamedReport = { report: { kind: 'held', ...ABOUT, how: 'taken' }, ...NAMED };
const LOST: NamedReport = { report: { kind: 'lost', ...ABOUT }, ...NAMED };

test('write() chooses the level by the kind of report, and adds names to the fields', () => {
  const lines: unknown[] = [];
  const note = (level: string) => (fields: object, event: string) => void lines.push([level, event, fields]);
  const log = new ReportLog({ ...SILENT_LOGGER, info: note('info'), warn: note('warn') });
  log.write(HELD, undefined);
  log.write({ ...LOST, by: 'ip (pid 7)' }, undefined);
  log.write(LOST, 'h2');
  assert.deepEqual(lines, [
    ['info', 'address.held', { ...ABOUT, how: 'taken', ...NAMED }],
    ['warn', 'address.lost', { ...ABOUT, ...NAMED, by: 'ip (pid 7)' }],
    ['info', 'address.lost', { ...ABOUT, member: 'h2', ...NAMED }],
  ]);
});

test('write() logs a failover with the released field names', () => {
  const lines: object[] = [];
  const log = new ReportLog({ ...SILENT_LOGGER, info: (fields: object) => void lines.push(fields) });
  const owner = {
    name: 'h2' as MemberName,
    mac: '02:00:00:00:00:02' as Mac,
    ip: '192.0.2.2' as Ip,
    notBefore: instant(220),
    lifetimeEndsAt: instant(30_000),
    lifetimeLateMs: 2_000,
  };
  const entry = { kind: 'take-over', previousOwner: { ...owner, minDelayMs: 220 } } as const;
  log.write({ ...HELD, entry }, undefined);
  const logged = { kind: 'take-over', predecessor: { ...owner, minDelayMs: 220 } };
  assert.deepEqual(lines, [{ ...ABOUT, how: 'taken', entry: logged, ...NAMED }]);
});

test('write() counts lines beyond a burst by kind, and close() logs the counts in one line', () => {
  const lines: string[] = [];
  const logger = {
    ...SILENT_LOGGER,
    info: (_: object, event: string) => void lines.push(event),
    warn: (fields: object, event: string) => void lines.push(`${event} ${JSON.stringify(fields)}`),
  };
  const log = new ReportLog(logger);
  for (let count = 0; count < 30_000; count++) log.write(count % 3 === 0 ? LOST : HELD, undefined);
  // The log writes a little more than the burst, because time passes meanwhile.
  const told = lines.length;
  assert.ok(told >= 10_000 && told < 20_000, `${told} lines`);
  log.close();
  assert.equal(lines.length, told + 1);
  const { counts } = JSON.parse(lines.at(-1)?.replace('address.more ', '') ?? '{}');
  assert.equal(counts['address.held'] + counts['address.lost'] + told, 30_000);
  assert.ok(counts['address.held'] > counts['address.lost']);
  log.close();
  assert.equal(lines.length, told + 1, 'and nothing twice');
});
