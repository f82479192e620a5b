// Checks of the application's arguments, which may come from untyped JavaScript.
import { isIPv6 } from "node:net";
import { inspect } from "node:util";
import { invalid, RefusedError } from "./errors.js";

/** Node runs a timer with a longer delay at once. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

export function unexpected(name: string, value: unknown, expected: string): RefusedError {
  return invalid(`${name} is ${inspect(value, { depth: -1, maxStringLength: 80 }).slice(0, 100)}: expected ${expected}`);
}

export function integer(name: string, value: number, min: number, max: number = TIMER_MS_MAX): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw unexpected(name, value, `an integer from ${min} to ${max}`);
}

export function millis(name: string, value: number | undefined, max: number = Number.MAX_SAFE_INTEGER): bigint | undefined {
  return value === undefined ? undefined : BigInt(integer(name, value, 0, max));
}

export function oneOf<T>(name: string, value: string, choices: Record<string, T>): T {
  if (Object.hasOwn(choices, value)) return choices[value] as T;
  throw unexpected(name, value, `one of ${Object.keys(choices).join(", ")}`);
}

/** Refuses unknown options, since a misspelt one would silently leave its default in place. */
export function known<T extends object>(name: string, options: T, keys: readonly (keyof T & string)[]): T {
  if (typeof options !== "object" || options === null)
    throw unexpected(name, options, `an object with any of ${keys.join(", ")}`);
  const other = Object.keys(options).find((key) => !(keys as readonly string[]).includes(key));
  if (other !== undefined) throw unexpected(`a key of ${name}`, other, `one of ${keys.join(", ")}`);
  return options;
}

/** A bare name is a topic of `public/default`. The server checks the rest. */
export function fullTopic(topic: string): string {
  if (typeof topic !== "string") throw new RefusedError("INVALID_NAME", "the topic's name must be a string");
  return topic.includes("/") ? topic : `public/default/${topic}`;
}

export function text(name: string, value: string): string {
  if (typeof value === "string") return value;
  throw unexpected(name, value, "a string");
}

export function callable<T>(name: string, value: T): T {
  if (typeof value === "function") return value;
  throw unexpected(name, value, "a function");
}

/** The name of a value among the choices. A value of a newer server has the first name. */
export function nameIn<Name extends string>(choices: Record<Name, number>, value: number | undefined): Name {
  const names = Object.keys(choices) as Name[];
  return names.find((name) => choices[name] === value) ?? (names[0] as Name);
}

/** Takes `host`, `host:port` and URLs, and returns each as `host:port`. */
export function parseServers(servers: string | readonly string[]): { addresses: string[]; isTls: boolean } {
  const parts = String(servers)
    .split(",")
    .map((part) => part.trim())
    .filter(Boolean);
  const isTls = parts.some((part) => part.startsWith("https://"));
  const addresses = parts.map((part) => {
    const pattern = /^(https?:\/\/)?([\w.-]+|\[[\da-fA-F:.]+\])(?::(\d+))?\/?$/;
    const [, scheme, host, port] = pattern.exec(isIPv6(part) ? `[${part}]` : part) ?? [];
    if (!host) throw unexpected("a server's address", part.replace(/[^/]*@/, "...@"), "http://host:port");
    if (isTls && scheme !== "https://") throw invalid("either all server addresses begin with https://, or none");
    return `${host}:${integer("a server's port", Number(port ?? (isTls ? 443 : scheme ? 80 : 8650)), 1, 65_535)}`;
  });
  if (addresses.length === 0) throw unexpected("servers", servers, "http://host:port");
  return { addresses, isTls };
}
