/**
 * Persists the subnets of all members, and the NICs that carried VIPs. After a boot, lbd may load cached Services before the NICs
 * have addresses. Without this file, it could mistake another host's layer 2 VIP for a routed VIP.
 */

import * as z from 'zod/mini';
import type { NicChoice } from '../../iface/host/nic-rules.ts';
import type { RememberedSubnet } from '../../iface/routed/known-subnets.ts';
import { formatPrefix, parsePrefix } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { ipSchema, validItems, withConversion } from '../../lib/state-schemas.ts';
import type { Instant } from '../../lib/time.ts';
import { recordText, type StateDocument, StateRecord } from '../../sys/files/state-record.ts';
import { StoredTimes } from '../../sys/files/stored-times.ts';
import { SAVED_FORWARDING, type SavedForwarding } from '../evidence/forwarding-test/saved-forwarding.ts';

export type SavedNetwork = {
  readonly subnets: readonly RememberedSubnet[];
  /** The names of the NICs that carried VIPs. */
  readonly nics: readonly string[];
  /** The NICs that were selected for VIPs because they have the default route. May be absent. */
  readonly chosen?: NicChoice;
  /** The results of the forwarding tests, and whether this host has kube-proxy. */
  readonly forwarding?: SavedForwarding;
  /** The name of lbd's link (kube-lb0), which routing daemons may refer to; undefined until the link has existed. */
  readonly link?: string | undefined;
};

type InstantOf = ReturnType<StoredTimes['reader']>;

/** Far more than lbd ever writes. */
const MAX_FILE_BYTES = 1 << 20;
const MAX_SUBNETS = 4_096;
const MAX_NICS = 256;
const NIC_NAME = /^[^\s/]{1,15}$/;
const EMPTY_STATE: SavedNetwork = { subnets: [], nics: [] };

export type SubnetRecordOptions = {
  readonly directory: string;
  readonly logger: Logger;
  readonly times?: StoredTimes;
};

export class SubnetRecord {
  readonly #stateFile: StateRecord<StateDocument>;
  readonly #times: StoredTimes;
  #savedJson = '';
  #fileText = '';

  constructor({ directory, logger, times = new StoredTimes() }: SubnetRecordOptions) {
    this.#times = times;
    this.#stateFile = new StateRecord({
      directory,
      name: 'subnets',
      maxBytes: MAX_FILE_BYTES,
      read: (document) => document,
      text: () => this.#fileText,
      isWrittenAtOnce: true,
      logger,
    });
  }

  /** The state that the previous run saved; empty if there is no usable file. */
  load(now: Instant): SavedNetwork {
    const document = this.#stateFile.load();
    return document === undefined ? EMPTY_STATE : parse(document, this.#times.reader(document['clock'], now));
  }

  /** Writes `subnets.json` if the state has changed or the wall clock has jumped. */
  save(state: SavedNetwork, now: Instant): void {
    const key = JSON.stringify(state);
    if (key === this.#savedJson && !this.#times.hasClockJumped(now)) return;
    this.#savedJson = key;
    this.#fileText = serialize(state, this.#times.writer(now));
    this.#stateFile.changed();
  }

  /** Finishes any pending write. */
  close(): Promise<void> {
    return this.#stateFile.close();
  }
}

function serialize(
  { subnets, nics, chosen, forwarding, link }: SavedNetwork,
  { clock, toWallClockMs }: ReturnType<StoredTimes['writer']>,
): string {
  const entries = subnets.slice(-MAX_SUBNETS).map(({ subnet, goneAt }) => {
    return [formatPrefix(subnet), goneAt === undefined ? null : toWallClockMs(goneAt)];
  });
  return recordText({ clock, subnets: entries, nics: nics.slice(0, MAX_NICS), chosen, forwarding, link });
}

/** Parses the contents of `subnets.json`, skipping invalid entries. */
function parse(
  { subnets, nics, chosen, forwarding, link }: StateDocument,
  instantOf: InstantOf,
): SavedNetwork {
  const savedForwarding = SAVED_FORWARDING.safeParse(forwarding).data;
  return {
    subnets: validItems(SUBNET_SCHEMA, MAX_SUBNETS, subnets).map(([subnet, wallClockMs]) => ({
      subnet,
      goneAt: typeof wallClockMs === 'number' ? instantOf(wallClockMs) : undefined,
    })),
    nics: nicsOf(nics),
    ...(isObject(chosen) ? { chosen: choiceOf(chosen) } : {}),
    ...(savedForwarding && { forwarding: savedForwarding }),
    ...(typeof link === 'string' && NIC_NAME.test(link) ? { link } : {}),
  };
}

const PREFIX_SCHEMA = withConversion(z.string(), (text) => {
  const parsed = parsePrefix(text);
  return parsed.ok ? parsed.value : undefined;
});
const SUBNET_SCHEMA = z.tuple([PREFIX_SCHEMA], z.unknown());
const NIC_SCHEMA = z.string().check(z.regex(NIC_NAME));

function choiceOf(stored: StateDocument): NicChoice {
  const nodeIps = validItems(ipSchema, MAX_NICS, stored['nodeIps']);
  return { v4: nicsOf(stored['v4']), v6: nicsOf(stored['v6']), ...(nodeIps.length > 0 && { nodeIps }) };
}

function nicsOf(stored: unknown): readonly string[] {
  return validItems(NIC_SCHEMA, MAX_NICS, stored);
}

function isObject(value: unknown): value is StateDocument {
  return typeof value === 'object' && value !== null;
}
