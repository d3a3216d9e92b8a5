import type { ForgetStatus } from '../../daemon/types.ts';
import { parseIp } from '../../lib/ip.ts';
import type { CliIo } from '../cli-io.ts';
import { requestForget } from '../control-client.ts';
import { jsonText, printable } from '../render/text.ts';
import { withBareIp } from './subject.ts';

/** Implements `lbctl forget`. `argument` is the name or an IP of a removed host. */
export async function forgetHost(socket: string, argument: string, json: boolean, io: CliIo): Promise<void> {
  const subject = withBareIp(argument);
  const status = await requestForget(
    socket,
    parseIp(subject) === undefined ? { host: subject } : { address: subject },
  );
  if (json) return io.out(jsonText(status));
  for (const line of linesOf(status)) io.out(`${printable(line)}\n`);
}

function* linesOf({ host, released, reserved, repeatOn }: ForgetStatus): Iterable<string> {
  if (host !== undefined) yield `${host} is removed`;
  if (released.length > 0) yield `Services may use ${released.join(', ')} again`;
  for (const reason of reserved) yield `still reserved: ${reason}`;
  if (repeatOn === 'all') yield 'run this on every host: gossip does not pass it on';
}
