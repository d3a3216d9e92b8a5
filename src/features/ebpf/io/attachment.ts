import { closeSync } from 'node:fs';
import { attachProgram, type EbpfMap, loadProgram, nicOfLink, replaceProgram } from '../../../sys/ebpf.ts';
import { EGRESS_INSTRUCTIONS, INSTRUCTIONS } from '../gate.bpf.ts';

const PROGRAMS = {
  ingress: { name: 'lbd_gate', instructions: INSTRUCTIONS },
  egress: { name: 'lbd_replies', instructions: EGRESS_INSTRUCTIONS },
};

/** The gate's program for one direction, and its tcx links. All methods throw `SystemError`. */
export class Attachment {
  readonly #hook: keyof typeof PROGRAMS;
  #links: number[];
  #program: number | undefined;

  constructor(hook: keyof typeof PROGRAMS, inheritedLinks: readonly number[]) {
    this.#hook = hook;
    this.#links = [...inheritedLinks];
  }

  get links(): readonly number[] {
    return this.#links;
  }

  get nics(): readonly number[] {
    return this.#links.map(nicOfLink).filter((nic) => nic !== 0);
  }

  /** Whether this version's program runs on all of `nics`. */
  covers(nics: readonly number[]): boolean {
    return new Set(nics).isSubsetOf(new Set(this.#program === undefined ? [] : this.nics));
  }

  /** Loads this version's program, puts it into the existing links, and adds the missing links. */
  attach(nics: readonly number[], maps: readonly EbpfMap[]): void {
    const { name, instructions } = PROGRAMS[this.#hook];
    this.#program ??= loadProgram(name, instructions, maps);
    for (const link of this.#links) replaceProgram(link, this.#program);
    for (const nic of new Set(nics).difference(new Set(this.nics)))
      this.#links.push(attachProgram(this.#program, nic, this.#hook, 'first'));
  }

  keepOnly(nics: readonly number[]): void {
    const { kept = [], unwanted = [] } = Object.groupBy(this.#links, (link) =>
      nics.includes(nicOfLink(link)) ? 'kept' : 'unwanted',
    );
    for (const link of unwanted) closeSync(link);
    this.#links = kept;
  }

  /** Closes this process's descriptors. Links that are on the shelf stay attached. */
  close(): void {
    this.keepOnly([]);
    if (this.#program !== undefined) closeSync(this.#program);
    this.#program = undefined;
  }
}
