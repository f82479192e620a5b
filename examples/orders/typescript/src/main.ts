import { Client } from "geminga";
import { serve } from "./billing.ts";

const stopping = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stopping.abort());

await using client = new Client(process.env.GEMINGA_SERVER ?? "http://127.0.0.1:8650");
await serve(client, stopping.signal);
