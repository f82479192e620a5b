import { deepEqual, equal, ok, rejects, throws } from "node:assert/strict";
import { mkdtempDisposableSync, readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { GenericContainer, type StartedTestContainer } from "testcontainers";
import { Client } from "../src/index.js";
import { container } from "../src/testing/container.js";
import { outcome, received, replies, standalone } from "../src/testing/index.js";

const resources = "kind: Topic\nmetadata: {name: orders}\nspec: {segments: 3}\n";

test("a constructed message records its first settle and its replies", async () => {
  const message = received({ key: "k", value: "ping", headers: { kind: "test" } }, { attempt: 3 });
  deepEqual([message.text(), message.headers.kind, message.attempt, outcome(message)], ["ping", "test", 3, undefined]);
  await message.extend();
  ok(await message.reply({ value: "pong" }));
  await message.release({ delayMs: 5, reason: "later" });
  await message.accept();
  deepEqual(outcome(message), { kind: "released", delayMs: 5, reason: "later" });
  deepEqual(
    replies(message).map((reply) => reply.text()),
    ["pong"],
  );
  throws(() => outcome({} as never), { reason: "INVALID_REQUEST" });
});

test("a standalone has its resources, explains a failed start, and leaves nothing behind", async (t) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "geminga-"));
  t.mock.property(process, "env", { ...process.env, TMPDIR: directory.path, GEMINGA_AUTH_MODE: "on" });
  const server = await standalone({ resources });
  equal((await server.client.admin.describeTopic("orders")).segments, 3);
  await server.close();
  await rejects(standalone({ resources: "kind: Nonsense" }), /has ended.*its log ends with.*Nonsense/s);
  await rejects(standalone({ executable: join(directory.path, "none") }), /cannot be started.*GEMINGA_EXECUTABLE/);
  deepEqual(readdirSync(directory.path), []);
});

// No container runtime is needed: a standalone takes the place of the started container.
test("a container is described to Testcontainers, and its client uses the mapped port", async (t) => {
  await using server = await standalone();
  const [stop, port] = [t.mock.fn(), Number(new URL(server.address).port)];
  const started = { getHost: () => "127.0.0.1", getMappedPort: (inner: number) => (inner === 8650 ? port : 0), stop };
  const start = t.mock.method(GenericContainer.prototype, "start", async () => started as unknown as StartedTestContainer);
  const copy = t.mock.method(GenericContainer.prototype, "withCopyContentToContainer");
  const environment = t.mock.method(GenericContainer.prototype, "withEnvironment");
  const running = await container({ resources });
  ok(running.client instanceof Client);
  deepEqual(await running.client.admin.listTenants(), ["public"]);
  const [file] = copy.mock.calls[0]?.arguments[0] ?? [];
  deepEqual([file?.content, environment.mock.calls[0]?.arguments], [resources, [{ GEMINGA_APPLY: file?.target }]]);
  await running.close();
  equal(stop.mock.callCount(), 1);
  start.mock.mockImplementation(() => Promise.reject(new Error("no runtime")));
  await rejects(container({ image: "geminga:none" }), /the image geminga:none did not start: no runtime/);
});
