import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import type { CliIo } from '../cli-io.ts';
import { fetchBgp } from '../control-client.ts';
import { renderPeers, renderRoutes } from '../render/render-bgp.ts';
import { jsonText } from '../render/text.ts';

export async function showBgp(
  view: 'peers' | 'routes',
  socket: string,
  json: boolean,
  io: CliIo,
): Promise<void> {
  const document = await fetchBgp(socket);
  const paint = io.colour ? colourPaint : plainPaint;
  if (json) io.out(jsonText(document));
  else io.out((view === 'peers' ? renderPeers : renderRoutes)(document, paint, io.terminal?.()?.columns));
}
