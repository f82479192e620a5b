import { promisify } from "node:util";
import { zstdCompress } from "node:zlib";
import { oneOf } from "./arguments.js";
import { causeOf, invalid } from "./errors.js";
import { Codec } from "./gen/geminga/v1/common.js";
import { MessageList, type SendRequest, type SendResponse } from "./gen/geminga/v1/messages.js";

/** The codec of a producer's batches. Consumers need no library for it. */
export type Compression = "lz4" | "zstd";

type Compress = (bytes: Uint8Array) => Promise<Buffer>;

/** Compresses a producer's calls in Node's thread pool, while its broker takes them. */
export class Compressor {
  #isTaken = false;

  private constructor(
    private readonly codec: Codec,
    private readonly compress: Compress,
  ) {}

  static async load(name: Compression): Promise<Compressor> {
    const codec = oneOf("compression", name, { lz4: Codec.LZ4, zstd: Codec.ZSTD });
    if (codec === Codec.ZSTD) return new Compressor(codec, promisify(zstdCompress));
    const lz4 = await import("lz4-napi").catch((error) => {
      throw invalid(`lz4 needs a package: run npm install lz4-napi, or use zstd (${causeOf(error)})`);
    });
    if (!lz4.compressFrame) throw invalid("this lz4-napi writes no frames: run npm install lz4-napi@latest");
    return new Compressor(codec, lz4.compressFrame);
  }

  onResponse({ takesCompressed }: Pick<SendResponse, "takesCompressed">): void {
    this.#isTaken = takesCompressed;
  }

  /** The same call, compressed if that makes it smaller. */
  async pack(request: SendRequest): Promise<SendRequest> {
    if (!this.#isTaken) return request;
    const list = MessageList.encode(request).finish();
    const payload = await this.compress(list);
    if (payload.length >= list.length) return request;
    const compressed = { codec: this.codec, uncompressedSize: list.length, count: request.messages.length, payload };
    return { ...request, messages: [], compressed };
  }
}
