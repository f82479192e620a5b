/**
 * Helps to test an application: `received` makes a message without a server, and `standalone` starts a server.
 * @module geminga/testing
 */
export { type Outcome, outcome, type ReceivedOptions, received, replies } from "./received.js";
export type { TestServer } from "./server.js";
export { type StandaloneOptions, standalone } from "./standalone.js";
