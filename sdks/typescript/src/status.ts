// Turns a gRPC status into a typed error.
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { type StatusObject, status } from "@grpc/grpc-js";
import { type GemingaError, IndeterminateError, type Reason, RefusedError, tooOld } from "./errors.js";

/** For answers without a reason, which come from gRPC itself or from a proxy. */
const REASON_OF_CODE: Partial<Record<status, Reason>> = {
  [status.OUT_OF_RANGE]: "MESSAGE_TOO_LARGE",
  [status.PERMISSION_DENIED]: "PERMISSION_DENIED",
  [status.UNAUTHENTICATED]: "UNAUTHENTICATED",
  [status.INVALID_ARGUMENT]: "INVALID_REQUEST",
};

export function errorOf({ code, details: text, metadata }: StatusObject): GemingaError {
  const anys = fields(metadata.get("grpc-status-details-bin")[0], 3);
  const detail = (type: string): unknown =>
    fields(
      anys.find((any) => textOf(any, 1).endsWith(`/google.rpc.${type}`)),
      2,
    )[0];
  const info = detail("ErrorInfo");
  const reason = textOf(info, 2) === "geminga.io" ? textOf(info, 1) : REASON_OF_CODE[code];
  if (!reason) return code === status.UNIMPLEMENTED ? tooOld("UNIMPLEMENTED") : new IndeterminateError(`no answer: ${text}`);
  const [delay] = fields(detail("RetryInfo"), 1);
  return new RefusedError(reason, text, {
    retry: delay || code === status.UNAVAILABLE ? "same_sequence" : "never",
    retryAfterMs: Number(fields(delay, 1)[0] ?? 0) * 1e3 + Number(fields(delay, 2)[0] ?? 0) / 1e6,
    details: Object.fromEntries(fields(info, 3).map((entry) => [textOf(entry, 1), textOf(entry, 2)])),
  });
}

function textOf(message: unknown, field: number): string {
  return String(fields(message, field)[0] ?? "");
}

/** The values of one field of an encoded message; none if that is absent or damaged. */
function fields(message: unknown, field: number): (Buffer | number)[] {
  if (!Buffer.isBuffer(message)) return [];
  const values = [];
  try {
    for (const reader = new BinaryReader(message); reader.pos < reader.len;) {
      const [number, type] = reader.tag();
      if (number !== field) reader.skip(type);
      else values.push(type === WireType.Varint ? reader.uint32() : Buffer.from(reader.bytes()));
    }
    return values;
  } catch {
    return [];
  }
}
