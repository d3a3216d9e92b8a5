import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import type { CliIo } from '../cli-io.ts';
import { type AnyVersionStatus, asStatusDocument, fetchStatus } from '../control-client.ts';
import type { RenderOptions } from '../render/render-status.ts';
import { jsonText } from '../render/text.ts';

type ListOptions = { readonly json: boolean; readonly namespace?: string };

export type StatusOptions = ListOptions & {
  /** Show all rows, even those that do not fit the terminal. */
  readonly all: boolean;
  readonly verbose?: boolean;
};

/** Implements `lbctl status`. With `--json` and no namespace, prints the daemon's JSON unchanged, even from another version of lbd. */
export async function showStatus(socket: string, options: StatusOptions, io: CliIo): Promise<void> {
  const { json, namespace } = options;
  const status = await fetchStatusIn(socket, namespace);
  if (json) return io.out(jsonText(status));
  const { renderStatus } = await import('../render/render-status.ts');
  io.out(
    renderStatus(
      asStatusDocument(status),
      io.colour ? colourPaint : plainPaint,
      renderOptionsOf(options, io),
    ),
  );
}

export function renderOptionsOf(
  { all, verbose = false }: Pick<StatusOptions, 'all' | 'verbose'>,
  io: CliIo,
): RenderOptions {
  const size = io.terminal?.();
  // Leave the last line for the shell prompt.
  const viewport = size && (all ? { columns: size.columns } : { columns: size.columns, rows: size.rows - 1 });
  return { ...viewport, verbose };
}

export async function showAddresses(
  socket: string,
  { json, namespace }: ListOptions,
  io: CliIo,
): Promise<void> {
  const document = asStatusDocument(await fetchStatusIn(socket, namespace));
  const { listAddresses, renderAddresses } = await import('../render/render-addresses.ts');
  if (json) return io.out(jsonText(listAddresses(document)));
  io.out(renderAddresses(document, io.colour ? colourPaint : plainPaint, io.terminal?.()?.columns));
}

export async function fetchStatusIn(
  socket: string,
  namespace: string | undefined,
): Promise<AnyVersionStatus> {
  const status = await fetchStatus(socket);
  if (namespace === undefined) return status;
  return (await import('./namespace.ts')).filterStatus(namespace, asStatusDocument(status));
}
