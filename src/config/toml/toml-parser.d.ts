/** The toml package's internal parser. Unlike the public `parse()`, it returns a syntax tree with the position of each value. */
declare module 'toml/lib/parser.js' {
  const parser: { parse(text: string): readonly unknown[] };
  export = parser;
}
