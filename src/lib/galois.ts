/** Arithmetic in the Galois field GF(2^16). Elements are 0 to 65,535, and addition is XOR. */

/** The primitive polynomial x^16 + x^12 + x^3 + x + 1. */
const POLYNOMIAL = 0x1_100b;

export function multiply(left: number, right: number): number {
  let product = 0;
  let shifted = left;
  for (let rest = right; rest > 0; rest >>= 1) {
    if ((rest & 1) === 1) product ^= shifted;
    shifted <<= 1;
    if (shifted > 0xffff) shifted ^= POLYNOMIAL;
  }
  return product;
}

/** Divides in GF(2^16). `divisor` must not be 0. */
export function divide(dividend: number, divisor: number): number {
  return multiply(dividend, invert(divisor));
}

/** Returns the multiplicative inverse, which in GF(2^16) is value^(2^16 - 2). */
function invert(value: number): number {
  let inverse = 1;
  let square = multiply(value, value);
  for (let bit = 1; bit < 16; bit++) {
    inverse = multiply(inverse, square);
    square = multiply(square, square);
  }
  return inverse;
}
