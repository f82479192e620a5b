// Prints what programs may rely on in the TypeScript SDK, one fact on each line. Its argument is the directory of the built package.
// API Extractor writes its report into the present directory, and each line of that is printed behind the lines that enclose it.
const fs = require("node:fs");
const path = require("node:path");
const { CompilerState, Extractor, ExtractorConfig } = require("@microsoft/api-extractor");

const index = "src/index.d.ts";

/** @type {unknown} */
let compilerState;

/** @type {(entry: string, entries: string[]) => string} */
function report(entry, entries) {
  const here = process.cwd();
  const compilerOptions = { module: "nodenext", lib: ["esnext"], types: ["node"], skipLibCheck: true };
  const config = ExtractorConfig.prepare({
    configObjectFullPath: undefined,
    packageJsonFullPath: path.resolve("package.json"),
    configObject: {
      projectFolder: here,
      mainEntryPointFilePath: path.resolve(entry),
      newlineKind: "lf",
      compiler: { overrideTsconfig: { compilerOptions, files: entries } },
      apiReport: { enabled: true, reportFileName: "report", reportFolder: here, reportTempFolder: here, includeForgottenExports: entry === index },
    },
  });
  compilerState ??= CompilerState.create(config);
  const result = Extractor.invoke(config, {
    compilerState,
    localBuild: true,
    messageCallback: (message) => {
      message.handled = message.logLevel !== "error";
    },
  });
  if (!result.succeeded) throw new Error(`API Extractor cannot read ${entry}`);
  return fs.readFileSync("report.api.md", "utf8");
}

/** @type {(module: string, text: string, generated: boolean) => string[]} */
function facts(module, text, generated) {
  /** @type {string[]} */
  const lines = [];
  /** @type {string[]} */
  const enclosing = [];
  /** @type {Map<string, string[]>} */
  const required = new Map();
  for (const indented of text.split("\n")) {
    // The report numbers equal names, and the numbers depend on their order.
    const line = indented.trim().replace(/,$|(?<=[a-z])_\d+\b/g, "");
    if (/^(\/\/|#|>|```|import |\};?$|$)/.test(line)) continue;
    enclosing.length = Math.trunc(indented.search(/\S/) / 4);
    const owner = [`${module}:`, ...enclosing].join(" ");
    // A union may grow.
    const [, alias, union] = /^((?:export )?type \w+ =) ("\w+"(?: \| "\w+")+);$/.exec(line) ?? [];
    lines.push(...(union ? union.split(" | ").map((member) => `${alias} ${member}`) : [line]).map((fact) => `${owner} ${fact}`));
    // One more required member breaks each literal of the interface. Messages grow by contract.
    if (!generated && /^export interface /.test(line)) required.set(`${owner} ${line}`, []);
    const [, member] = /^(?:readonly )?(\w+)[:(<]/.exec(line) ?? [];
    if (member) required.get(owner)?.push(member);
    enclosing.push(line);
  }
  return [...lines, ...[...required].map(([owner, members]) => `${owner} requires exactly (${members.join(", ")})`)];
}

const built = process.argv[2];
fs.cpSync(path.join(built, "dist/src"), "src", { recursive: true });
fs.copyFileSync(path.join(built, "package.json"), "package.json");
fs.symlinkSync(fs.realpathSync(path.join(built, "node_modules")), "node_modules");
const files = fs.readdirSync("src/gen/geminga", { recursive: true, encoding: "utf8" });
const generated = files.filter((name) => name.endsWith(".d.ts")).map((name) => `src/gen/geminga/${name}`);
const entries = [index, ...generated];
for (const entry of entries) {
  const module = entry.replace(/^src.gen.|\.d\.ts$/g, "").replace("src/index", "geminga");
  console.log(facts(module, report(entry, entries), generated.includes(entry)).join("\n"));
}
// The report shows a class alike whether its value is exported or only its type.
for (const name of Object.keys(require(path.resolve("src/index.js")))) console.log(`geminga: exports the value ${name}`);
