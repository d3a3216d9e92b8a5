import type { Ip } from '../../lib/ip.ts';
import type { Nic } from '../host/nic.ts';
import type { IfIndex } from '../types.ts';
import { announcementFrames } from '../wire/frames.ts';
import type { AnnouncementFrame } from './layer2-types.ts';

/** Why a frame is sent: to probe an address, or to announce it. */
type FramePurpose =
  { readonly kind: 'probe'; readonly ip: Ip } | ({ readonly kind: 'announcement' } & AnnouncementFrame);

type Batch = { readonly frames: Uint8Array[]; readonly purposes: FramePurpose[] };

export type UnsentFrames = {
  readonly probes: readonly Ip[];
  readonly announcements: readonly AnnouncementFrame[];
};

/** Batches outgoing frames by NIC, and reports which probes and announcements could not be sent. */
export class FrameBatches {
  readonly #batches = new Map<IfIndex, Batch>();
  readonly #unsentProbes: Ip[] = [];
  readonly #unsentAnnouncements: AnnouncementFrame[] = [];

  probe({ ifIndex }: Pick<Nic, 'ifIndex'>, ip: Ip, frame: Uint8Array): void {
    this.#add(ifIndex, frame, { kind: 'probe', ip });
  }

  /** Queues the ARP or NDP frames that announce `ip`. If `nic` is undefined, the announcement is reported as unsent. */
  announce(nic: Nic | undefined, ip: Ip, form: 'first' | 'second' | 'both' | undefined): void {
    if (nic === undefined) {
      this.#unsentAnnouncements.push({ ip, form: form === 'second' ? 'second' : 'first' });
      return;
    }
    for (const [index, frame] of announcementFrames(nic.mac, ip, form).entries()) {
      const isSecond = form === 'second' || index > 0;
      this.#add(nic.ifIndex, frame, { kind: 'announcement', ip, form: isSecond ? 'second' : 'first' });
    }
  }

  /** Sends all frames. The `send` callback returns the indexes of the frames that it failed to send. */
  send(send: (ifIndex: IfIndex, frames: readonly Uint8Array[]) => readonly number[]): UnsentFrames {
    for (const [ifIndex, { frames, purposes }] of this.#batches) {
      for (const index of send(ifIndex, frames)) {
        const purpose = purposes[index];
        if (purpose?.kind === 'probe') this.#unsentProbes.push(purpose.ip);
        else if (purpose !== undefined)
          this.#unsentAnnouncements.push({ ip: purpose.ip, form: purpose.form });
      }
    }
    return { probes: this.#unsentProbes, announcements: this.#unsentAnnouncements };
  }

  #add(ifIndex: IfIndex, frame: Uint8Array, purpose: FramePurpose): void {
    const batch = this.#batches.get(ifIndex) ?? { frames: [], purposes: [] };
    batch.frames.push(frame);
    batch.purposes.push(purpose);
    this.#batches.set(ifIndex, batch);
  }
}
