// Sends orders to Geminga, or works on them, with nothing but generated stubs.
import { randomUUID } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { type CallOptions, credentials, Metadata, type ServiceError, status } from "@grpc/grpc-js";
import { DoneRequest, type DoneResponse, type Message, MessagesClient } from "./gen/geminga/v1/messages.js";
import { ReceiveRequest, type ReceiveResponse, SendRequest, type SendResponse } from "./gen/geminga/v1/messages.js";

const topic = "public/default/orders";
const subscription = "billing";
const passing = [status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.RESOURCE_EXHAUSTED];

async function send(stub: MessagesClient): Promise<void> {
  const messages = [1, 2, 3, 4, 5].map((n) => ({ key: Buffer.from(`customer-${n % 2}`), value: Buffer.from(`${n * 100}`) }));
  // With a name and a sequence, a repeated call stores nothing twice.
  const request = SendRequest.create({ topic, messages, producerName: randomUUID(), firstSequence: 1n });
  for (const receipt of (await call<SendResponse>((...how) => stub.send(request, ...how))).receipts) {
    if (receipt.reason) throw new Error(`refused: ${receipt.reason}: ${receipt.message}`);
    console.log(`stored in segment ${receipt.segment}`);
  }
}

async function worker(stub: MessagesClient): Promise<void> {
  // A stop waits for this call, since a cancelled one may leave messages leased.
  const request = ReceiveRequest.create({ topic, subscription, messagesMax: 10, waitMs: 2_000n });
  let isStopping = false;
  for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => (isStopping = true));
  while (!isStopping) {
    const failedKeys = new Set<string>();
    for (const received of (await call<ReceiveResponse>((...how) => stub.receive(request, ...how))).messages) {
      const done = DoneRequest.create({ topic, subscription });
      const key = received.message!.key?.toString("hex");
      // An order must not overtake a failed one of its key. Giving it back ends its lease, and costs no attempt.
      const isSkipped = isStopping || (key !== undefined && failedKeys.has(key));
      try {
        if (isSkipped) {
          done.release.push({ id: received.id, giveBack: true, reason: "" });
        } else {
          await handle(received.message!);
          done.accept.push(received.id);
        }
      } catch (error) {
        console.error(`attempt ${received.attempt} failed: ${error}`);
        done.release.push({ id: received.id, giveBack: false, reason: String(error) });
        if (key !== undefined) failedKeys.add(key);
      }
      for (const outcome of (await call<DoneResponse>((...how) => stub.done(done, ...how))).outcomes) {
        if (!outcome.reason || isSkipped) continue;
        console.error(`may come again: ${outcome.reason}: ${outcome.message}`);
        if (key !== undefined) failedKeys.add(key);
      }
    }
  }
}

/** Your work. It may see a message twice. */
async function handle(message: Message): Promise<void> {
  console.log(`billed ${message.key} ${BigInt(`${message.value}`)}`);
}

type Method<T> = (metadata: Metadata, options: CallOptions, answer: (error: ServiceError | null, response: T) => void) => void;

/** Gives the call a deadline and the token, and repeats it while the server is away or busy. */
async function call<T>(method: Method<T>): Promise<T> {
  const metadata = new Metadata();
  if (process.env.GEMINGA_TOKEN) metadata.set("authorization", `Bearer ${process.env.GEMINGA_TOKEN}`);
  for (;;) {
    const [error, response] = await new Promise<[ServiceError | null, T]>((resolve) =>
      method(metadata, { deadline: Date.now() + 30_000 }, (...answer) => resolve(answer)),
    );
    if (!error) return response;
    if (!passing.includes(error.code)) throw error;
    console.error(`trying again: ${error.message}`);
    await setTimeout(1000);
  }
}

function connect(): MessagesClient {
  const server = new URL(process.env.GEMINGA_SERVER || "http://127.0.0.1:8650");
  const security = server.protocol === "https:" ? credentials.createSsl() : credentials.createInsecure();
  return new MessagesClient(server.host, security, { "grpc.max_receive_message_length": 8 << 20 });
}

const stub = connect();
try {
  if (process.argv[2] === "send") await send(stub);
  else if (process.argv[2] === "worker") await worker(stub);
  else throw new Error("usage: orders.js send|worker");
} finally {
  stub.close();
}
