import { deepEqual, equal, match, ok } from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { useServer } from "./server.js";

const server = useServer();
const checkout = process.env.GEMINGA_CHECKOUT ?? "";
const directory = mkdtempSync(join(tmpdir(), "geminga-"));
after(() => rmSync(directory, { recursive: true }));
const tools = join(__dirname, "../../node_modules");

/** A program that prints `started` gets SIGTERM. Each must end by itself, with the status 0. */
async function run(program: string, ...words: string[]): Promise<string> {
  const running = promisify(execFile)(program, words, { cwd: directory, timeout: 300_000, killSignal: "SIGKILL" });
  running.child.stdout?.once("data", (text: string) => text.startsWith("started") && running.child.kill());
  return (await running).stdout.trim();
}

test("the packed package runs the examples of the manual, from ES modules and CommonJS", async () => {
  const write = (name: string, text: string): string => {
    writeFileSync(join(directory, name), text.replaceAll("http://127.0.0.1:8650", server.url));
    return name;
  };
  write("package.json", "{}");
  const archive = await run(join(checkout, "scripts/sdks/typescript"), "pack", ".");
  const install = (...names: string[]): Promise<string> =>
    run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", ...names);
  await install(archive, "@types/node@26");
  // The optional libraries are not installed, and only the calls that need them miss them.
  const bare = `
    for (const name of ["json", "protobuf", "testing"]) require("geminga/" + name);
    new (require("geminga").Client)("http://127.0.0.1:8650").producer("t", { compression: "lz4" }).catch((e) => console.log(e.message));`;
  match(await run("node", write("bare.cjs", bare)), /INVALID_REQUEST: lz4 needs a package: run npm install lz4-napi/);
  deepEqual(
    readdirSync(join(directory, "node_modules")).filter((name) => /avsc|lz4|testcontainers|zod/.test(name)),
    [],
  );
  const { devDependencies } = JSON.parse(readFileSync(join(__dirname, "../../package.json"), "utf8"));
  await install(...["avsc", "zod"].map((name) => `${name}@${devDependencies[name]}`));

  const pages = [
    ...["typescript", "queues", "requests", "schemas", "transactional-messages"].map((name) => `clients/${name}.md`),
    ...readdirSync(join(checkout, "docs/guides")).map((name) => `guides/${name}`),
  ];
  const manual = pages.map((page) => readFileSync(join(checkout, "docs", page), "utf8")).join("");
  const [first = "", ...others] = [...manual.matchAll(/```ts\n(.*?)```/gs)].map(([, code]) => code ?? "");
  const opening = first.slice(0, first.indexOf("\n", first.indexOf("new Client")));
  const examples = [first, ...others.map((code) => `${opening}\n${code}\nawait client.close();`)];
  ok(others.length >= 7);
  ok(readFileSync(join(directory, "node_modules/geminga/README.md"), "utf8").includes(first), "the README has the first program");
  const common = `${opening}
    import { AdminService } from "geminga/admin/v1/admin";
    client.call(AdminService.deleteTopic, { name: "public/default/none" }).catch(async (error) => {
      console.log(error instanceof (await import("geminga")).RefusedError);
    });`;
  const backlog = `${opening}
    const producer = await client.producer("jobs");
    await Promise.all(Array.from({ length: 100 }, (_, n) => producer.send({ value: String(n) })));
    await client.consumer("jobs", "workers", { start: "earliest", type: "shared" });
    await client.close();`;
  const files = [write("common.cts", common), ...examples.map((code, n) => write(`${n}.mts`, code))];
  // An old target, since the package's types must not make programs raise theirs.
  await run(join(tools, ".bin/tsc"), "--strict", "--module", "nodenext", "--target", "es2022", "--types", "node", ...files);

  equal(await run("node", "common.cjs"), "true");
  await run("node", write("backlog.mjs", backlog));
  for (const [n, code] of examples.entries()) {
    const lines = (await run("node", `${n}.mjs`)).split("\n");
    const behind = (word: string): string[] => lines.flatMap((line) => line.split(word).slice(1)).sort();
    if (code.includes("SIGTERM")) deepEqual(behind("finished"), behind("started"));
    else deepEqual(lines, code.match(/(?<=\/\/ prints ).*/g), code);
  }
});
