/**
 * A standalone in a container, by the package `testcontainers`.
 * @module geminga/testcontainers
 */
import { isIPv6 } from "node:net";
import { GenericContainer, Wait } from "testcontainers";
import { known, text } from "../arguments.js";
import { causeOf, UnavailableError } from "../errors.js";
import { endOfLog, TestServer } from "./server.js";

const PORT = 8650;
const RESOURCES_PATH = "/geminga-resources.yaml";
/** The end of the log that is kept for an error. */
const LOG_CHARACTERS = 20_000;

/** The options of a container. */
export interface ContainerOptions {
  /** Default: the variable `GEMINGA_IMAGE`, or else `geminga` with the version of this package as its tag. */
  image?: string;
  /** Topics, subscriptions and schemas to create first: the text of a file for `geminga apply`. */
  resources?: string;
}

/** Starts the image on a free port, and resolves when it is ready. */
export async function container(options: ContainerOptions = {}): Promise<TestServer> {
  const own = `geminga:${require("geminga/package.json").version}`;
  const { resources, image = process.env.GEMINGA_IMAGE || own } = known("the options", options, ["image", "resources"]);
  let log = "";
  const prepared = new GenericContainer(text("image", image))
    .withExposedPorts(PORT)
    .withWaitStrategy(Wait.forLogMessage("geminga is ready"))
    .withLogConsumer((stream) => {
      stream.on("data", (part) => {
        log = `${log}${part}`.slice(-LOG_CHARACTERS);
      });
    });
  if (resources) {
    prepared.withCopyContentToContainer([{ content: text("resources", resources), target: RESOURCES_PATH, mode: 0o644 }]);
    prepared.withEnvironment({ GEMINGA_APPLY: RESOURCES_PATH });
  }
  const started = await prepared.start().catch((cause) => {
    throw new UnavailableError(`the image ${image} did not start: ${causeOf(cause)}${log && `; ${endOfLog(log)}`}`, { cause });
  });
  const host = started.getHost();
  return new TestServer(`http://${isIPv6(host) ? `[${host}]` : host}:${started.getMappedPort(PORT)}`, () => started.stop());
}
