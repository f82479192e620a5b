// `avsc` looks for the end of its input only after it has read a value. A few damaged bytes that announce billions of items would
// block the process or use up its memory, so this walks over the value first.
import type { Type } from "avsc";

/** Items may have no bytes, as in an array of nulls. A value may have this many more items than bytes. */
const EMPTY_ITEMS_MAX = 1 << 20;
const SIZES: Partial<Record<string, number>> = { null: 0, boolean: 1, float: 4, double: 8 };

/** The properties of the subclasses of `Type`. */
interface Shape {
  typeName: string;
  size: number;
  fields: { type: Shape }[];
  types: Shape[];
  itemsType: Shape;
  valuesType: Shape;
  underlyingType?: Shape;
}

/** Throws unless the value ends within its bytes. */
export function checkBounds(type: Type, bytes: Buffer): void {
  let [at, items] = [0, 0];
  const skip = (count: number): void => {
    at += count;
    if (!(count >= 0 && at <= bytes.length)) throw new Error("it is truncated, or has an invalid length");
  };
  const long = (): number => {
    let zigzag = 0;
    for (let weight = 1, byte = 128; byte >= 128; weight *= 128) {
      byte = bytes[at] ?? 0;
      skip(weight < 2 ** 70 ? 1 : -1);
      zigzag += (byte & 127) * weight;
    }
    return zigzag % 2 ? -(zigzag + 1) / 2 : zigzag / 2;
  };
  const blocks = (item: Shape, hasKeys: boolean): void => {
    for (let count = long(); count !== 0; count = long()) {
      items += Math.abs(count);
      if (items > bytes.length + EMPTY_ITEMS_MAX) throw new Error("it announces more items than it has");
      // The library jumps over a block with a size if the reader does not want it.
      const end = count < 0 ? long() + at : undefined;
      for (let left = Math.abs(count); left > 0; left--) {
        if (hasKeys) skip(long());
        walk(item);
      }
      if (end !== undefined && end !== at) throw new Error("a block has another size than it announces");
    }
  };
  const walk = (shape: Shape | undefined): void => {
    if (!shape) throw new Error("it has an invalid branch of a union");
    const name = shape.typeName;
    if (shape.underlyingType) walk(shape.underlyingType);
    else if (name === "string" || name === "bytes") skip(long());
    else if (name === "record" || name === "error") for (const field of shape.fields) walk(field.type);
    else if (name === "array") blocks(shape.itemsType, false);
    else if (name === "map") blocks(shape.valuesType, true);
    else if (name === "fixed") skip(shape.size);
    else if (name.startsWith("union")) walk(shape.types[long()]);
    else if (name in SIZES) skip(SIZES[name] ?? 0);
    else long();
  };
  walk(type as unknown as Shape);
}
