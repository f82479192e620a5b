// A standalone in a child process.
import { spawn } from "node:child_process";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { known, text } from "../arguments.js";
import { UnavailableError } from "../errors.js";
import { within } from "../time.js";
import { endOfLog, TestServer } from "./server.js";

const START_MS = 60_000;
/** The server chooses its ports itself, so no other process can take them first. */
const LISTENERS = [
  ...["--listen", "--health-listen"].flatMap((flag) => [flag, "127.0.0.1:0"]),
  ...["kafka", "pulsar", "amqp", "rocketmq"].flatMap((protocol) => [`--${protocol}-listen`, "off"]),
];

/** The options of a standalone. */
export interface StandaloneOptions {
  /** Default: the variable `GEMINGA_EXECUTABLE`, or else `geminga` on the `PATH`. */
  executable?: string;
  /** Topics, subscriptions and schemas to create first: the text of a file for `geminga apply`. */
  resources?: string;
}

/**
 * Starts `geminga standalone` on free loopback ports and a temporary directory, and resolves when it is ready. It serves the SDKs
 * and REST, and inherits no `GEMINGA_` variable. One that is not closed ends when this process exits.
 */
export async function standalone(options: StandaloneOptions = {}): Promise<TestServer> {
  const { resources, executable = process.env.GEMINGA_EXECUTABLE || "geminga" } = known("the options", options, [
    "executable",
    "resources",
  ]);
  if (!text("executable", executable)) throw new UnavailableError("executable is empty: name the geminga executable");
  text("resources", resources ?? "");
  const directory = mkdtempSync(join(tmpdir(), "geminga-"));
  const [logPath, resourcesPath] = [join(directory, "log"), join(directory, "resources.yaml")];
  if (resources) writeFileSync(resourcesPath, resources);
  const words = ["standalone", "-o", "json", "--data-dir", join(directory, "data"), ...LISTENERS];
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("GEMINGA_")));
  // A file, since a pipe that nobody reads would block the server.
  const log = openSync(logPath, "w");
  const child = spawn(executable, resources ? [...words, "--apply", resourcesPath] : words, {
    env,
    stdio: ["ignore", "pipe", log],
  });
  closeSync(log);

  const [ready, ended] = [Promise.withResolvers<string>(), Promise.withResolvers<string>()];
  child.on("error", (error) =>
    ended.resolve(`cannot be started (${error.message}): put geminga on the PATH, or name it in GEMINGA_EXECUTABLE`),
  );
  child.on("exit", (code, signal) => ended.resolve(`has ended (${signal ?? `status ${code}`})`));
  const output = child.stdout as Socket;
  let printed = "";
  output.on("data", (bytes) => {
    printed += bytes;
    const [, address] = /"listen":"([^"]+)"/.exec(printed) ?? [];
    if (address) ready.resolve(address);
  });
  // Its data is thrown away, so it needs no time to drain.
  const discard = (): void => {
    child.kill("SIGKILL");
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  };
  process.setMaxListeners(process.getMaxListeners() && process.getMaxListeners() + 1).on("exit", discard);
  const stop = async (): Promise<void> => {
    child.ref();
    child.kill("SIGKILL");
    await ended.promise;
    process.off("exit", discard).setMaxListeners(process.getMaxListeners() && process.getMaxListeners() - 1);
    discard();
  };

  const started = Promise.race([ready.promise.then(() => undefined), ended.promise]);
  const failure = (await within(START_MS, started)) ? await started : "is not ready after a minute";
  if (failure) {
    const lines = readFileSync(logPath, "utf8");
    await stop();
    throw new UnavailableError(`the standalone ${failure}${lines && `; ${endOfLog(lines)}`}`);
  }
  child.unref();
  output.unref();
  return new TestServer(`http://${await ready.promise}`, stop);
}
