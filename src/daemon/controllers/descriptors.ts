import type { SocketStore } from '../../nft/io/table-socket.ts';

/** systemd's file descriptor store, which keeps connections open when this process exits. */
export type DescriptorStore = {
  /** The descriptors that the previous lbd process stored, by name. */
  readonly descriptors: ReadonlyMap<string, number>;
  /** Sends the descriptor to systemd, without confirmation. `VerifiedStore` checks that it arrived. */
  readonly keep: (name: string, fd: number, isOptional?: () => boolean) => void;
  readonly drop: (name: string) => void;
};

export type Descriptors = {
  /**
   * Returns the entry in systemd's store for a socket that owns nftables tables. Never change a `name`: upgrades look it up.
   * While `isOptional` holds, lbd does not warn if systemd cannot store the socket.
   */
  readonly socket: (name: string, isOptional?: () => boolean) => SocketStore;
  /** The remaining stored descriptors, which are BGP sessions. The BGP controller adopts or closes them when it starts. */
  readonly bgpStore: DescriptorStore;
};

/** Divides systemd's descriptor store between the named sockets that own nftables tables, and the BGP sessions. */
export function divideDescriptorStore(store: DescriptorStore): Descriptors {
  const bgpDescriptors = new Map(store.descriptors);
  return {
    socket: (name, isOptional) => {
      // Keep the suffix: in an upgrade, the previous process has stored its sockets under these names.
      const storedName = `${name}-2`;
      bgpDescriptors.delete(storedName);
      return {
        descriptor: store.descriptors.get(storedName),
        keep: (fd) => store.keep(storedName, fd, isOptional),
        drop: () => store.drop(storedName),
      };
    },
    bgpStore: { ...store, descriptors: bgpDescriptors },
  };
}
