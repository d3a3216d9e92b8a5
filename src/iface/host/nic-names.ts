import type { IfIndex } from '../types.ts';
import { type HostView, interfacesInUse } from './nic-selection.ts';

/** Remembers the original name of each NIC that carries VIPs, so that the configuration still matches the NIC after a rename. */
export class NicNames {
  #originalNames: ReadonlyMap<IfIndex, string> = new Map();

  get all(): ReadonlyMap<IfIndex, string> {
    return this.#originalNames;
  }

  /** Records the names of newly selected NICs, and forgets removed NICs, because another NIC may reuse the index. */
  update(host: HostView): void {
    const inUse = interfacesInUse(host).filter(({ up }) => up);
    const namesByIndex = host.nics.flatMap(({ ifIndex }) => {
      const name = this.#originalNames.get(ifIndex) ?? inUse.find((nic) => nic.ifIndex === ifIndex)?.name;
      return name === undefined ? [] : [[ifIndex, name] as const];
    });
    this.#originalNames = new Map(namesByIndex);
  }

  /** Forgets the NICs' former names. Call after a configuration reload, because the new configuration refers to the current names. */
  forget(): void {
    this.#originalNames = new Map();
  }
}
