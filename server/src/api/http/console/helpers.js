// The type of what page.js hands to its modules. This file is for the type checker, and is not served.

/**
 * @typedef {object} Helpers
 * @property {(id: string) => HTMLElement} $
 * @property {<T>(path: string, request?: object, signal?: AbortSignal) => Promise<T>} call
 * @property {(name: string, text?: string, kind?: string) => HTMLElement} element
 * @property {(...cells: (Node | string)[]) => HTMLElement} row
 * @property {(table: string, rows: HTMLElement[]) => void} fill
 * @property {(text: string, action: () => void) => HTMLElement} button
 * @property {(folder: Uint8Array, page: string) => (Node | string)[]} crumbs
 * @property {(page: string, bytes: Uint8Array) => void} visit
 * @property {(number?: Integer) => string} count
 * @property {(number: Integer, noun: string) => string} counted
 * @property {(bytes?: Integer) => string} size
 * @property {(seconds: Integer) => string} timeOf
 * @property {(bytes: Uint8Array) => string} shown
 * @property {(text: string) => Uint8Array} utf8
 * @property {(base64?: string) => Uint8Array} bytesOf
 * @property {(bytes: Uint8Array) => string} base64Of
 */

/** @typedef {number | string} Integer The gateway writes 64 bits as a string, and leaves out 0. */

export {};
