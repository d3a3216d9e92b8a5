/** A model of nf_tables without a kernel. It applies batches, rejects what the kernel would reject, and lists the result as text. */

import assert from 'node:assert/strict';
import * as k from '../../src/nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../src/nft/message.ts';

type Value = Attribute[1];
/** A chain with its rules, or a set with its elements by key. */
type TableObject = { readonly declaration: string; readonly content: Map<string | number, string> };

/** The attributes that hold a register which may be written in two ways: as one of 16 bytes, or as its first 32 bits. */
const REGISTERS: Readonly<Record<string, number>> = {
  payload: k.NFTA_PAYLOAD_DREG,
  nat: k.NFTA_NAT_REG_PROTO_MIN,
};

export class NftModel {
  readonly #tables = new Map<string, Map<string, TableObject>>();

  apply(requests: Iterable<NetfilterRequest>): this {
    for (const request of requests) this.#apply(request);
    return this;
  }

  /** The lines of each chain and set, under a name such as `2 lbd chain prerouting`. The number is the table's family. */
  list(): ReadonlyMap<string, readonly string[]> {
    const objects = [...this.#tables].flatMap(([table, contents]) =>
      [...contents].map(([name, { declaration, content }]) => {
        const lines = [...content.values()];
        return [
          `${table}${name}`,
          [declaration, ...(name.startsWith('set') ? lines.sort() : lines)],
        ] as const;
      }),
    );
    return new Map(objects.sort(([left], [right]) => (left < right ? -1 : 1)));
  }

  #apply({ family, type, attributes }: NetfilterRequest): void {
    const at = (wanted: number) => attributes.find(([each]) => each === wanted)?.[1];
    const id = `${family} ${at(k.NFTA_TABLE_NAME)}`;
    if (type === k.NFT_MSG_NEWTABLE && !this.#tables.has(id)) this.#tables.set(id, new Map());
    const table = this.#tables.get(id) ?? assert.fail(`no table ${id}`);
    const find = (name: string) => table.get(name) ?? assert.fail(`no ${name} in ${id}`);
    const declare = (name: string, declaration: readonly Attribute[]) => {
      assert.ok(!table.has(name), `${name} exists`);
      table.set(name, { declaration: textOf(declaration.slice(2)), content: new Map() });
    };
    const chain = () => find(`chain ${at(k.NFTA_RULE_CHAIN)}`).content;
    const set = () => find(`set ${at(k.NFTA_SET_NAME)}`).content;
    const elements = listOf(at(k.NFTA_SET_ELEM_LIST_ELEMENTS)).map(([, element]) => ({
      key: textOf(listOf(element).slice(0, 1)),
      text: textOf(element),
    }));
    switch (type) {
      case k.NFT_MSG_DELTABLE:
        return void this.#tables.delete(id);
      case k.NFT_MSG_NEWCHAIN:
        return declare(`chain ${at(k.NFTA_CHAIN_NAME)}`, attributes);
      case k.NFT_MSG_DELCHAIN:
        return assert.ok(table.delete(`chain ${at(k.NFTA_CHAIN_NAME)}`));
      case k.NFT_MSG_NEWRULE:
        return void chain().set(
          chain().size,
          ruleText(at(k.NFTA_RULE_EXPRESSIONS), at(k.NFTA_RULE_USERDATA)),
        );
      case k.NFT_MSG_DELRULE:
        return chain().clear();
      case k.NFT_MSG_NEWSET:
        return declare(
          `set ${at(k.NFTA_SET_NAME)}`,
          attributes.filter(([each]) => each !== k.NFTA_SET_ID),
        );
      case k.NFT_MSG_DELSET:
        return assert.ok(table.delete(`set ${at(k.NFTA_SET_NAME)}`));
      case k.NFT_MSG_NEWSETELEM:
        for (const { key, text } of elements) {
          assert.equal(set().get(key) ?? text, text, 'the key has another value');
          set().set(key, text);
        }
        return;
      case k.NFT_MSG_DELSETELEM:
        if (elements.length === 0) set().clear();
        for (const { key } of elements) assert.ok(set().delete(key), `no element ${key}`);
    }
  }
}

function ruleText(expressions: Value | undefined, comment: Value | undefined): string {
  const texts = listOf(expressions).map(([, expression]) => {
    const [name, data] = listOf(expression).map(([, value]) => value);
    const normalised = listOf(data).map(
      ([type, value]): Attribute =>
        type === REGISTERS[String(name)] && typeof value === 'number' && value <= k.NFT_REG_4
          ? [type, 4 + 4 * value]
          : [type, value],
    );
    return `${name}${textOf(normalised)}`;
  });
  return `${texts.join(' ')} ${textOf(comment ?? '')}`;
}

function listOf(value: Value | undefined): readonly Attribute[] {
  return Array.isArray(value) ? value : [];
}

function textOf(value: Value): string {
  if (value instanceof Uint8Array) return `0x${value.toHex()}`;
  if (typeof value !== 'object') return String(typeof value === 'number' ? value >>> 0 : value);
  return `(${value.map(([type, inner]) => `${type}=${textOf(inner)}`).join(' ')})`;
}
