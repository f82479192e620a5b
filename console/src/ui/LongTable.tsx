import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { cells, type Column, Head } from './Table';

const ROW_PX = 36;
const BEYOND = 10;
// Browsers lay out no more than about 17 million pixels; the filter finds the rest.
const ROWS_MAX = 400_000;
// Often enough that rows are there before a wheel reaches them; Safari takes ten changes of the address a second.
const TELL_MS = 150;

type Props<T> = {
  label: string;
  columns: Column<T>[];
  total: number;
  /** The loaded rows, and the index of the first of them. */
  rows: T[];
  skip: number;
  id: (row: T) => string;
  /** The row at the top, and a callback for when scrolling changes it. */
  at: number;
  moved: (at: number) => void;
};

/** A table that renders only the rows that can be seen. */
export function LongTable<T>({ label, columns, total, rows, skip, id, at, moved }: Props<T>) {
  const box = useRef<HTMLDivElement>(null);
  const reported = useRef<number>();
  const timer = useRef(0);
  const [top, setTop] = useState(at);
  const topRow = () => Math.round(box.current!.scrollTop / ROW_PX);

  function scrolled() {
    // The browser sends a scroll event with the next frame, when the table may be gone.
    if (!box.current) return;
    setTop(topRow());
    timer.current ||= window.setTimeout(() => {
      timer.current = 0;
      moved((reported.current = topRow()));
    }, TELL_MS);
  }
  // Jump at once: animated scrolling would fetch all the rows in between.
  function pressed(event: KeyboardEvent) {
    if (event.key !== 'Home' && event.key !== 'End') return;
    event.preventDefault();
    box.current!.focus();
    box.current!.scrollTop = event.key === 'Home' ? 0 : box.current!.scrollHeight;
  }
  useLayoutEffect(() => {
    if (at === reported.current) return;
    reported.current = at;
    box.current!.scrollTop = at * ROW_PX;
    setTop(topRow());
    // A link may name a row that no longer exists.
    if (topRow() !== at) scrolled();
  }, [at]);
  useLayoutEffect(() => () => clearTimeout(timer.current), []);

  const length = Math.min(total, ROWS_MAX);
  const end = Math.min(length, top + Math.ceil(innerHeight / ROW_PX) + BEYOND);
  const first = Math.min(end, Math.max(0, top - BEYOND));
  const space = (key: string, count: number) =>
    count > 0 && (
      <tr key={key} class="space" aria-hidden="true" style={{ height: `${count * ROW_PX}px` }}>
        <td />
      </tr>
    );
  const shown = Array.from({ length: end - first }, (_, n) => {
    const row = rows[first + n - skip];
    return (
      <tr key={row ? id(row) : first + n} aria-rowindex={first + n + 2} style={{ height: `${ROW_PX}px` }}>
        {row ? cells(columns, row) : <td class="quiet">…</td>}
      </tr>
    );
  });
  return (
    <div ref={box} class="table long" role="group" aria-label={label} tabIndex={0} onScroll={scrolled} onKeyDown={pressed}>
      <table aria-label={label} aria-rowcount={length + 1}>
        <Head columns={columns} />
        <tbody>{[space('(before)', first), ...shown, space('(behind)', length - end)]}</tbody>
      </table>
    </div>
  );
}
