import type { TestContext } from 'node:test';
import { NetfilterSocket } from '../../src/nft/io/netfilter-socket.ts';

/** Records what `read` returns after each nftables batch that this process sends. */
export function afterEachBatch(t: TestContext, read: () => string): readonly string[] {
  const states: string[] = [];
  const { change } = NetfilterSocket.prototype;
  t.mock.method(
    NetfilterSocket.prototype,
    'change',
    async function (this: NetfilterSocket, ...args: Parameters<typeof change>) {
      const failure = await change.apply(this, args);
      states.push(read());
      return failure;
    },
  );
  return states;
}
