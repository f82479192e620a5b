import { deepEqual, rejects, throws } from "node:assert/strict";
import { test } from "node:test";
import { parseServers } from "../../src/arguments.js";
import { Message } from "../../src/gen/geminga/v1/messages.js";
import { Client } from "../../src/index.js";
import { Content, toWire } from "../../src/message.js";
import { openFrame } from "../../src/work/options.js";

test("addresses get their default ports, and invalid ones are refused", () => {
  deepEqual(parseServers("a, http://b/,::1,[::1]:9").addresses, ["a:8650", "b:80", "[::1]:8650", "[::1]:9"]);
  for (const servers of ["", "a:0", "a:99999", "ftp://a", "https://a,b", "a b", "http://u:secret@a"]) {
    throws(() => parseServers(servers), { message: /^INVALID_REQUEST(?!.*secret)/ });
  }
});

test("invalid credentials are refused at once, without quoting the token", () => {
  const files = ["/no/such/file", "/dev/zero", __filename].flatMap((file) => [{ tokenFile: file }, { tls: { caFile: file } }]);
  for (const options of [{ token: "a secret" }, ...files]) {
    throws(() => new Client("https://127.0.0.1", options), { message: /^UNAUTHENTICATED(?!.*secret)/ });
  }
  throws(() => new Client("127.0.0.1", { tls: { caFile: "ca" } }), /https/);
});

test("an invalid option is named before any call", async () => {
  const client = new Client("127.0.0.1");
  await client.close();
  await rejects(client.producer("t", { messageTimeoutMs: NaN }), /messageTimeoutMs is NaN/);
  await rejects(
    client.worker("t", "s", () => {}, { concurrency: 0 }),
    /concurrency is 0/,
  );
  await rejects(client.consumer("t", "s", { from: "earliest" } as never), /'from': expected one of start/);
  await rejects(client.consumer("t", "s", { type: "shared" }), /start is missing/);
  await rejects(client.consumer("t", "s", { attemptsMax: 1, create: { start: "latest" } }), /attemptsMax and create are both/);
  await rejects(client.consumer("t", "s", { create: { start: "latest", backoffMaxMs: 1, backoffMsMax: 1 } }), /are both set/);
  await rejects(client.consumer("t", "s", { create: { start: "toString" as never } }), /earliest, latest/);
  await rejects(client.consumer("t", "s"), { name: "ClosedError" });
});

test("the former options of a consumer mean the same as the present ones", () => {
  const present = openFrame("t", "s", { name: "a", start: "earliest", type: "shared", backoffMaxMs: 7 });
  const former = openFrame("t", "s", { name: "a", create: { start: "earliest", type: "shared", backoffMsMax: 7 } });
  deepEqual([present.createTopic, present.settings?.retry?.backoffMsMax], [true, 7n]);
  deepEqual({ ...former, instance: present.instance }, present);
});

test("an invalid message is refused", () => {
  const fields = [
    { value: {} },
    { key: 7 },
    { priority: 32 },
    { ttlMs: -1 },
    { deliverAtMs: 1e15 },
    { headers: ["ab"] },
    { ttl: 1 },
  ];
  for (const message of ["text", Buffer.alloc(9), null, {}, ...fields.map((field) => ({ value: "", ...field }))]) {
    throws(() => toWire(message as never), { reason: "INVALID_REQUEST" });
  }
});

test("a message is copied, and keeps headers of any name and value when it is forwarded", () => {
  const pairs: [string, string | Buffer][] = [
    ["__proto__", "p"],
    ["a", "\ufeff1"],
    ["a", "2"],
    ["b", Buffer.of(255)],
    ["b", "3"],
  ];
  const value = Buffer.from("v");
  const wire = toWire(new Content(toWire({ value, headers: pairs })));
  value.fill(0);
  const content = new Content(Message.decode(Message.encode(wire).finish()));
  deepEqual([content.text(), Object.keys(content.headers)], ["v", ["__proto__", "a"]]);
  deepEqual(
    content.rawHeaders,
    pairs.map(([name, bytes]) => [name, Buffer.from(bytes)]),
  );
});
