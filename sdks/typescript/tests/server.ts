import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before } from "node:test";

/** Runs a standalone for the tests of a file. They may use its directory. */
export function useServer(): { url: string; directory: string } {
  const server = { url: "", directory: mkdtempSync(join(tmpdir(), "geminga-")) };
  const protocols = ["kafka", "pulsar", "amqp", "rocketmq"];
  const off = protocols.flatMap((protocol) => [`--${protocol}-listen`, "off"]);
  const flags = [
    ...off,
    "--listen",
    "127.0.0.1:0",
    "--health-listen",
    "127.0.0.1:0",
    "--data-dir",
    join(server.directory, "data"),
  ];
  const child = spawn(process.env.GEMINGA_EXECUTABLE ?? "", ["standalone", ...flags], {
    env: {},
    stdio: ["ignore", "pipe", "ignore"],
  });
  const exit = once(child, "exit");
  process.on("exit", () => child.kill("SIGKILL"));
  before(async () => {
    const [line] = await Promise.race([once(child.stdout, "data"), exit]);
    const address = /127\.0\.0\.1:\d+/.exec(`${line}`);
    if (!address) throw new Error(`the server did not start: ${line}`);
    server.url = `http://${address}`;
  });
  after(async () => {
    child.kill("SIGKILL");
    await exit;
    rmSync(server.directory, { recursive: true });
  });
  return server;
}
