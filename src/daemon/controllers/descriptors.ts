import type { SocketStore } from '../../iface/io/netfilter/table-socket.ts';

/** systemd's file descriptor store, which keeps connections open when this process exits. */
export type DescriptorStore = {
  /** The descriptors that the previous lbd process stored, by name. */
  readonly descriptors: ReadonlyMap<string, number>;
  /** Sends the descriptor to systemd, without confirmation. `VerifiedStore` checks that it arrived. */
  readonly keep: (name: string, fd: number) => void;
  readonly drop: (name: string) => void;
};

export type Descriptors = {
  /** Reserves a name for a socket that owns nftables rules. Never change a name, because a restart may be an upgrade. */
  readonly socket: (name: string) => SocketStore;
  /** The store without the reserved names. BGP adopts or closes these descriptors when it starts. */
  readonly unreserved: DescriptorStore;
};

export function partitionStore(store: DescriptorStore): Descriptors {
  const unreserved = new Map(store.descriptors);
  return {
    socket: (name) => {
      // Older versions use the plain name and other table names (ADR 21). After a downgrade they close this socket, which removes the tables.
      const storedName = `${name}-2`;
      const legacy = store.descriptors.get(name);
      for (const each of [name, storedName]) unreserved.delete(each);
      if (legacy !== undefined) {
        // Drop first, because systemd ignores a descriptor that it already has.
        store.drop(name);
        store.keep(storedName, legacy);
      }
      return {
        descriptor: legacy ?? store.descriptors.get(storedName),
        keep: (fd) => store.keep(storedName, fd),
        drop: () => store.drop(storedName),
      };
    },
    unreserved: { ...store, descriptors: unreserved },
  };
}
