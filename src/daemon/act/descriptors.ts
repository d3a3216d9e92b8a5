import type { SocketStore } from '../../iface/io/netfilter/table-socket.ts';

/** systemd's file descriptor store, which keeps connections open when this process exits. */
export type DescriptorStore = {
  /** The descriptors that the previous lbd left there, by name. */
  readonly descriptors: ReadonlyMap<string, number>;
  readonly keep: (name: string, fd: number) => boolean;
  readonly drop: (name: string) => void;
};

export type Descriptors = {
  /** Reserves a name for a socket that owns nftables rules. The names are released: a restart may be an upgrade. */
  readonly socket: (name: string) => SocketStore;
  /** The store without the reserved names. BGP adopts or closes these descriptors when it starts. */
  readonly rest: DescriptorStore;
};

export function divideStore(store: DescriptorStore): Descriptors {
  const rest = new Map(store.descriptors);
  return {
    socket: (name) => {
      rest.delete(name);
      return {
        descriptor: store.descriptors.get(name),
        keep: (fd) => store.keep(name, fd),
        drop: () => store.drop(name),
      };
    },
    rest: { ...store, descriptors: rest },
  };
}
