import { after, before, test } from "node:test";
import { Client, type Producer } from "../src/index.js";
import { standalone, type TestServer } from "../src/testing/index.js";

/** A client of its own with its log, and a new topic. */
export interface Fixture {
  client: Client;
  producer: Producer;
  topic: string;
  log: string[];
}

/** Runs a standalone for the tests of a file. */
export function useServer(): { url: string } {
  const shared = { url: "" };
  let server: TestServer | undefined;
  before(async () => {
    server = await standalone();
    shared.url = server.address;
  });
  after(() => server?.close());
  return shared;
}

export function withTopicOf(server: { url: string }): (name: string, body: (it: Fixture) => Promise<void>) => void {
  let topics = 0;
  return (name, body) =>
    void test(name, { timeout: 120_000 }, async (t) => {
      const log: string[] = [];
      const client = new Client(server.url, { logger: { warn: (line) => log.push(line) } });
      t.after(() => client.close());
      const producer = await client.producer(`t${topics++}`, { memoryBytes: 100_000 });
      await body({ client, producer, topic: producer.topic, log });
    });
}
