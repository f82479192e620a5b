import { invalid } from '../../api/failure';
import type { Whole } from '../../api/types';

/** Lines of `NAME: VALUE` as the headers of a message. A name that comes again goes to `more_headers`. */
export function headersOf(lines: string): Pick<Whole, 'headers' | 'more_headers'> {
  const first = new Map<string, string>();
  const more = [];
  for (const line of lines.split(/\r?\n/).filter((line) => line.trim())) {
    const at = line.indexOf(':');
    const [name, value] = [line.slice(0, Math.max(at, 0)).trim(), line.slice(at + 1).trim()];
    if (!name) throw invalid(`the line “${line}” is not a header`, 'Write one header per line, as NAME: VALUE.');
    if (first.has(name)) more.push({ name, value });
    else first.set(name, value);
  }
  return { headers: first.size ? Object.fromEntries(first) : undefined, more_headers: more.length ? more : undefined };
}
