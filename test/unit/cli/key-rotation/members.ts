import type { Member } from '../../../../src/cli/key-rotation/host.ts';

/** The live member `h<number>`. */
export function member(number: number, changes: Partial<Member> = {}): Member {
  const name = `h${number}`;
  return {
    name,
    node: name,
    ip: `192.0.2.${number}`,
    isSelf: false,
    isDown: false,
    isForgotten: false,
    ...changes,
  };
}
