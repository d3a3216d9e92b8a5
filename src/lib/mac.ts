/** A MAC address as text: `02:00:00:00:00:01`. */
export type Mac = string & { readonly __brand: 'Mac' };
