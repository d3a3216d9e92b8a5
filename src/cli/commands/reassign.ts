import type { ReassignDocument, ReassignedService } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type Cell, colourPaint, type Paint, plainPaint, renderTable } from '../../lib/text/table.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { requestReassign } from '../control-client.ts';
import { jsonText } from '../render/text.ts';

export type ReassignOptions = {
  readonly pool?: string;
  readonly poolless?: true;
  readonly keepOld?: true;
  readonly finish?: true;
  readonly dryRun?: true;
  readonly json: boolean;
};

/** The most Services that one `lbctl reassign` may name, because the names are sent in the request URL. */
const MAX_SERVICES = 100;

/** Implements `lbctl reassign`. The exit status is a failure if any Service was refused a new VIP or is still waiting for it. */
export async function reassignServices(
  socket: string,
  services: readonly string[],
  options: ReassignOptions,
  io: CliIo,
): Promise<number> {
  const { pool, poolless, keepOld, finish, dryRun, json } = options;
  const modes = [services.length > 0, pool !== undefined, poolless === true].filter((isGiven) => isGiven);
  if (modes.length !== 1)
    throw new LbdError('cli.bad-selection', 'expected one of: names of Services, --pool, --poolless');
  if (services.length > MAX_SERVICES) {
    const message = `expected at most ${MAX_SERVICES} Services, got ${services.length}: use --pool, or reassign them in batches`;
    throw new LbdError('cli.bad-selection', message);
  }
  const query = new URLSearchParams(services.map((name) => ['service', name]));
  if (pool !== undefined) query.set('pool', pool);
  const flags = { poolless, 'keep-old': keepOld, finish, 'dry-run': dryRun };
  for (const [name, isSet] of Object.entries(flags)) if (isSet) query.set(name, '');
  const document = await requestReassign(socket, query);
  if (json) io.out(jsonText(document));
  else io.out(renderReassigned(document, io.colour ? colourPaint : plainPaint));
  const isDone = document.services.every(({ state }) => state !== 'waiting' && state !== 'refused');
  return isDone ? EXIT_OK : EXIT_FAILURE;
}

const TABLE_HEADER = ['SERVICE', 'BEFORE', 'AFTER', 'REASON'];

function renderReassigned({ services, isDryRun }: ReassignDocument, paint: Paint): string {
  if (services.length === 0) return 'No Service has a matching VIP.\n';
  const lines = renderTable(TABLE_HEADER, services.map(cellsOf), paint);
  const footer = isDryRun
    ? ['', 'Nothing was changed. To apply this, run the command without --dry-run.']
    : [];
  return [...lines, ...footer].map((line) => `${line}\n`).join('');
}

function cellsOf({ name, before, after, state, reason = '' }: ReassignedService): readonly Cell[] {
  const hasNoNewVip = state === 'waiting' || state === 'refused';
  const reasonCell: Cell = hasNoNewVip ? { text: reason, style: 'yellow' } : reason;
  return [name, before.join(', ') || '-', after.join(', ') || '-', reasonCell];
}
